//! The pipeline's interface to services: each returns a [`Plan`] for a request, and the pipeline
//! authorizes, journals and runs it.

mod sequenced;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use cmtp_client_core::in_process::TraceParent;
use cmtp_codec::http::Secrets;
use cmtp_codec::{Field, Fqmn, Layer, Pattern};
use cmtp_policy::{Decision, Policies, Readings};
use cmtp_server_store::journal::JournalError;
use cmtp_server_store::refusal::Refusal;
use cmtp_server_store::share::pool::Portion;
use cmtp_server_store::task_creators::TaskCreators;
use cmtp_spec::{BusAuth, Step};
use tokio::sync::oneshot;

use crate::access::issuers::Issuers;
use crate::access::recheck::CallerRights;
use crate::service::configured_names::ConfiguredNames;
use crate::service::input::{DuplexSettings, Input};
use crate::service::order::{BatchSlot, Command, Order};
use crate::service::{BoxFuture, Call, Reply};

/// A service that can be routed to.
pub trait Planner: Send + Sync {
    /// Checks a request and decides how it runs, without any effect. An error is a rejection in the
    /// dispatch layer.
    fn plan(&self, request: &PlanRequest<'_>) -> Result<Plan<'_>, Refusal>;

    /// [HTP-44] Makes those checks of [`Self::plan`] that need no body, before a large one is read.
    fn check_head(&self, _head: &Head<'_>) -> Result<CheckedHead, Refusal> {
        Ok(CheckedHead::default())
    }

    /// Returns the targets through which this API reaches announced subjects.
    fn discover(&self, _announced: &Announced) -> Vec<Discovered> {
        Vec::new()
    }
}

impl<P: Planner> Planner for Arc<P> {
    fn plan(&self, request: &PlanRequest<'_>) -> Result<Plan<'_>, Refusal> {
        P::plan(self, request)
    }

    fn check_head(&self, head: &Head<'_>) -> Result<CheckedHead, Refusal> {
        P::check_head(self, head)
    }

    fn discover(&self, announced: &Announced) -> Vec<Discovered> {
        P::discover(self, announced)
    }
}

/// The description of each subject that NATS services announce: one line of untrusted, printable text.
pub type Announced = BTreeMap<String, String>;

/// The target or pattern of an announced subject.
pub struct Discovered {
    pub(crate) pattern: Pattern,
    pub(crate) is_write: bool,
    pub(crate) about: String,
}

/// A request whose body has not been read.
pub struct Head<'a> {
    pub target: &'a Fqmn,
    pub origin: &'a Layer,
    /// A lower bound for the body's length, in bytes.
    pub length: u64,
}

/// The conditions under which the body of a request is read.
#[derive(Default)]
pub struct CheckedHead {
    /// As in [`Needs`].
    pub readings: Option<Readings>,
    /// The route's limit for the body, in bytes.
    pub upload_max: Option<u64>,
}

/// A check of a whole body, which runs after the request is authorized and before it is dispatched.
pub struct BodyCheck {
    /// The maximum number of bytes that the check processes.
    pub bytes: usize,
    pub run: Box<dyn FnOnce() -> Result<(), Refusal> + Send + Sync>,
}

/// A service, as a route holds it.
pub struct Endpoint<P: ?Sized = dyn Planner> {
    pub(crate) role: Role,
    /// A one-sentence description for the list of targets.
    pub(crate) about: String,
    pub(crate) planner: P,
}

/// What the node must know about a service before it plans a request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Plain,
    /// Has idempotent writes: revocations, erasures and the operator's changes to the team.
    Repeatable,
    /// Reports to the operator, including journal failures, and so does not wait for the journal.
    Operator,
    /// Receives all layers and responds with its own.
    Layered,
    /// An API, which a shared door may call.
    Api,
    /// State, which accepts any key.
    State,
    /// Names, events or contracts.
    Stored,
}

/// An admitted request, as a [`Planner`] gets it.
pub struct PlanRequest<'a> {
    /// The call. Its `subject` is still empty, and its `time_left` is the route's timeout.
    pub call: &'a Call<'a>,
    pub secrets: &'a Secrets,
    /// The id of a shared door's user.
    pub door_user: Option<&'a str>,
    /// The groups of that user, or else of the caller. [MSH-11] Those that a peer vouches for do not count.
    pub(crate) groups: Option<&'a BTreeSet<String>>,
    /// The decision of `policies` on that user.
    pub user_decision: Option<&'a Decision>,
    pub policies: &'a Policies,
    /// The account with which the caller logged in.
    pub login_user: Option<&'a str>,
    /// The address of the caller's connection, unless a peer has forwarded the request.
    pub address: Option<IpAddr>,
    /// Whether the caller is the node's own HTTPS listener.
    pub is_in_node: bool,
    /// The address of that listener's client. It is in no layer.
    pub(crate) listener_client: Option<IpAddr>,
    /// For an inner call: the user or DID of its outer call.
    pub outer_caller: Option<&'a str>,
    pub names: &'a ConfiguredNames,
    pub issuers: &'a Issuers,
    /// [STT-12] Whether the request may create this key of State.
    pub may_create: &'a dyn Fn(&Fqmn) -> bool,
}

/// How one request runs.
pub struct Plan<'a> {
    pub needs: Needs,
    pub handling: Handling,
    /// An error is a rejection in the layer that would carry the reply.
    pub work: Result<Box<dyn Work + 'a>, Refusal>,
}

/// What the pipeline does around the work. The default suits a service inside the node.
#[derive(Default)]
pub struct Handling {
    /// The subject and the transport for the dispatch layer, if the service is outside the node.
    pub dispatch: Option<(String, BusAuth)>,
    /// [NAT-34] The subject of a call to an API on NATS, whose `dispatch` has the method and the path.
    pub nats_subject: Option<String>,
    /// The caller's own time limit, if it is not in `not-after`.
    pub time_max: Option<Duration>,
    pub bodies: Bodies,
    /// [HTP-52] Whether the response may have secret headers as fields.
    pub has_secret_fields: bool,
    pub body_check: Option<BodyCheck>,
    /// Whether the work needs [`Context::via`].
    pub makes_inner_calls: bool,
    pub on_stop: OnStop,
    /// Whether a read is finished and journalled even if its caller leaves.
    pub outlives_caller: bool,
    /// Whether the work does nothing but wait for time to pass.
    pub only_waits: bool,
    /// [EVT-4] Whether a stream's first layer is sealed even if no data has arrived yet.
    pub seals_head: bool,
    /// Whether an empty chunk means that a stream can have no more until someone writes. The seal then does not wait.
    pub marks_pauses: bool,
    /// [HTP-22] Whether the response to a write may be a stream.
    pub streams_writes: bool,
    /// Whether a stream may be read ahead of its caller, so that its segments share commits.
    pub reads_ahead: bool,
    /// The step whose layer carries the reply, if that is not `serve`.
    pub step: Option<Step>,
    /// The detail of a missed deadline, if the service knows the likely cause.
    pub if_late: Option<&'static str>,
    /// Set if the work takes input after the origin.
    pub duplex: Option<DuplexSettings>,
}

/// The further targets that the caller must be authorized for, as long as the request lasts.
#[derive(Default)]
pub struct Needs {
    /// The other targets that an HTTP service might take the path for.
    pub readings: Option<Readings>,
    /// The keys of a batch.
    pub keys: Vec<Fqmn>,
    /// A second target, and the action that needs it, as the subject of an error message.
    pub implied: Option<(Fqmn, &'static str)>,
}

/// What the journal keeps of the response's bodies.
#[derive(Clone, Copy, Default)]
pub enum Bodies {
    #[default]
    Whole,
    /// [STT-9] Only hashes, because the journal has the data already.
    Hashes,
    /// Only hashes, also of the request's body.
    AllHashes,
    /// [HTP-42] Only hashes, once the bodies exceed this many bytes.
    HashesAbove(u64),
}

/// What happens to unfinished work when the node stops, or the caller sends STOP.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum OnStop {
    /// The work gets the short time that every request has.
    #[default]
    Drain,
    /// The node keeps serving reads until the work is done.
    Finish,
    /// As `Finish`, but [HTP-37] STOP cancels the work.
    Cancel,
    /// [QUI-31] The node interrupts the work, and the caller repeats it after the start.
    Repeat,
}

/// The part of a request that may have an effect or take time.
pub trait Work: Send {
    fn run<'a>(self: Box<Self>, context: Context<'a, '_>) -> Running<'a>
    where
        Self: 'a;
}

/// Work in progress. The pipeline drops it at the deadline.
pub type Running<'a> = BoxFuture<'a, Result<Outcome, JournalError>>;

/// The inputs and resources of running [`Work`].
pub struct Context<'a, 'p> {
    pub call: &'a Call<'a>,
    /// The memory that the response is charged to.
    pub budget: &'a mut Portion<'p>,
    /// Captures the caller's authorization, for work that checks further targets or checks again.
    pub rights: &'a (dyn Fn() -> CallerRights + Sync),
    pub order: &'a Order,
    pub tasks: &'a Arc<TaskCreators>,
    /// The time of the request's last layer, in microseconds since 1970.
    pub time: u64,
    /// Whether the caller has chosen an earlier deadline than the route's.
    pub is_callers_deadline: bool,
    /// Set for a duplex call.
    pub input: Option<Input>,
    /// The request's server span, if spans are on.
    pub span: Option<TraceParent>,
    /// [INR-11] The header `cmtp-via`, if the service may make inner calls. It is secret.
    pub via: Option<&'a str>,
}

/// The result of work.
pub struct Outcome {
    pub reply: Result<Reply, Refusal>,
    pub extras: Extras,
}

/// The parts of an outcome that do not fit in a [`Reply`].
#[derive(Default)]
pub struct Extras {
    /// [HTP-13] The secret headers, also those of an error.
    pub secrets: Secrets,
    /// [HTP-26] The fields for the last segment of a stream that the service completes.
    pub trailers: Option<oneshot::Receiver<Vec<Field>>>,
    /// For a write that the sequencer has decided: its slot in the batch, and the decision's time.
    pub(crate) decided: Option<(BatchSlot, u64)>,
}

/// A service whose reads have no side effects. A reference to it is the work of a read.
pub trait Reader: Sync {
    fn read(
        &self,
        context: &mut Context<'_, '_>,
    ) -> impl Future<Output = Result<Reply, Refusal>> + Send;
}

impl Endpoint {
    pub fn of(planner: impl Planner + 'static, role: Role, about: &str) -> Arc<Self> {
        Arc::new(Endpoint { role, about: about.to_owned(), planner })
    }
}

impl<'a> Plan<'a> {
    /// Returns the plan for work that needs no further target.
    pub fn new(work: impl Work + 'a, handling: Handling) -> Self {
        Self { needs: Needs::default(), handling, work: Ok(Box::new(work)) }
    }

    /// Returns the plan for a read of data that is in the journal.
    pub fn stored(reader: &'a impl Reader) -> Self {
        Self::new(reader, Handling { bodies: Bodies::Hashes, ..Handling::default() })
    }

    /// Returns the plan for a write that the sequencer decides.
    pub fn sequenced(command: Result<Box<dyn Command>, Refusal>) -> Self {
        let keys = command.as_ref().map(|it| it.targets().to_vec()).unwrap_or_default();
        let if_late = Some("the node has too many queued writes");
        Self {
            needs: Needs { keys, ..Needs::default() },
            handling: Handling { if_late, ..Handling::default() },
            work: command.map(|command| Box::new(command) as Box<dyn Work>),
        }
    }
}

impl<R: Reader> Work for &R {
    fn run<'a>(self: Box<Self>, mut context: Context<'a, '_>) -> Running<'a>
    where
        Self: 'a,
    {
        let reader: &'a R = *self;
        Box::pin(async move {
            loop {
                let reply = match reader.read(&mut context).await {
                    Ok(reply) => reply,
                    Err(refusal) => return Ok(Err(refusal).into()),
                };
                // [LIM-10] A read that had to wait for memory is repeated.
                if let Some(reply) = context.budget.keep(reply.size(), reply).await {
                    return Ok(Ok(reply).into());
                }
            }
        })
    }
}

impl From<Result<Reply, Refusal>> for Outcome {
    fn from(reply: Result<Reply, Refusal>) -> Self {
        Self { reply, extras: Extras::default() }
    }
}
