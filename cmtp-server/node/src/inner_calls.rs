//! The entrance for inner calls, which services on NATS make: `cmtp-spec/spec/43-inner-calls.md`.
//!
//! `request.rs` converts a message to a request of the listener's key, which the pipeline takes through the
//! usual steps. `response.rs` collects the layers, and converts them to a reply. The pipeline's `parents.rs`
//! has the secrets and the limits.

mod request;
mod response;

use std::net::Ipv6Addr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_nats::{Message, PublishErrorKind, Subject};
use cmtp_client_core::in_process::{CutCause, ErrorLog, LocalRequest, Sender, UncheckedCaller};
use cmtp_client_core::{PreparedRequest, Request};
use cmtp_codec::http::{ApiName, DoorUser};
use cmtp_server_core::config::{Config, called_api, has_inner_calls};
use cmtp_server_core::pipeline::Pipeline;
use cmtp_server_core::pipeline::in_node::{Session, Unsealed, Users};
use cmtp_server_core::pipeline::live::LiveConfig;
use cmtp_server_core::pipeline::parents::Child;
use cmtp_server_core::upstream::nats::Bus;
use cmtp_server_core::upstream::nats::link::{NatsLink, may_answer};
use cmtp_server_store::clock;
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::{JournalMode, Status, binding};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::inner_calls::request::{CallSubject, convert};
use crate::inner_calls::response::{Collector, NatsReply};

/// The task that takes inner calls, from the first configuration with `calls` until the node is dropped.
#[derive(Default)]
pub(crate) struct InnerCalls(OnceLock<AbortOnDropHandle<()>>);

struct Entrance {
    pipeline: Arc<Pipeline>,
    link: Arc<NatsLink>,
    users: Users,
    session: Mutex<Option<Arc<Session>>>,
    warnings: ErrorLog,
}

/// An inner call that its parent may make.
struct AdmittedCall {
    child: Child,
    live: Arc<LiveConfig>,
    api: ApiName,
    user: DoorUser,
    request: Request,
}

impl InnerCalls {
    /// Subscribes if `config` has `calls`. Call this before `config` takes effect.
    pub(crate) fn start_if_needed(
        &self,
        config: &Config,
        pipeline: &Arc<Pipeline>,
        bus: Option<&Bus>,
    ) {
        let Some(bus) = bus.filter(|_| has_inner_calls(config)) else { return };
        self.0.get_or_init(|| {
            let (sender, requests) = mpsc::channel(QUEUE);
            let entrance = Arc::new(Entrance {
                pipeline: Arc::clone(pipeline),
                link: bus.listen(pipeline.parents.prefix().to_owned(), sender),
                users: Users::default(),
                session: Mutex::default(),
                warnings: ErrorLog::new(|line| tracing::warn!("{line}")),
            });
            AbortOnDropHandle::new(tokio::spawn(entrance.serve(requests)))
        });
    }
}

impl Entrance {
    /// [INR-20] Takes calls, also during a stop, until the journal takes no more entries.
    async fn serve(self: Arc<Self>, mut requests: mpsc::Receiver<Message>) {
        let serving = async {
            while let Some(mut message) = requests.recv().await {
                // [INR-12] [NAT-60]
                let Some(to) = message.reply.take().filter(|it| may_answer(it)) else {
                    self.warnings.log(|| NO_REPLY_SUBJECT.to_owned());
                    continue;
                };
                match self.admit(&message) {
                    // [JRN-2] A started exchange runs to its end.
                    Ok(call) => drop(tokio::spawn(Arc::clone(&self).answer(call, to))),
                    Err(status) => self.publish(to, NatsReply::rejection(status)).await,
                }
            }
        };
        tokio::select! {
            () = serving => {}
            () = self.pipeline.traffic.being_cut() => {}
        }
    }

    /// Makes the checks that precede the pipeline's. A rejected call is neither sent nor journalled.
    fn admit(&self, message: &Message) -> Result<AdmittedCall, Status> {
        let parents = &self.pipeline.parents;
        // Any NATS client can cause these two, so they are not logged.
        let subject = CallSubject::parse(&message.subject, parents.prefix());
        let subject = subject.ok_or(Status::FORBIDDEN)?;
        let child = parents.child(subject.parent, subject.secret).ok_or(Status::FORBIDDEN)?;
        self.admit_child(child, &subject, message).map_err(|Refusal { status, detail, .. }| {
            let CallSubject { parent, api, path, .. } = &subject;
            self.warnings
                .log(|| format!("rejected an inner call of {parent} to {api}{path}: {detail}"));
            status
        })
    }

    fn admit_child(
        &self,
        child: Child,
        subject: &CallSubject<'_>,
        message: &Message,
    ) -> Result<AdmittedCall, Refusal> {
        let live = self.pipeline.live();
        // [INR-13] The list applies whatever the policies permit.
        let api = called_api(&live.config, subject.parent, subject.api, &subject.path);
        let api =
            api.ok_or_else(|| Refusal::forbidden("the route's `calls` does not list this path"))?;
        let user = DoorUser::of(binding::SERVICE_SOURCE, subject.parent);
        let (request, is_write) = convert(message, &live, api, &subject.path, &user)?;
        let child = child.admit(is_write)?;
        let api = api.clone();
        Ok(AdmittedCall { child, live, api, user, request })
    }

    /// Returns a session that the policies admit as a door of `api`. After a rotation of the keys, that is
    /// the earlier one until the listener's new policy is in force.
    fn session(&self, api: &ApiName) -> Option<Arc<Session>> {
        let pipeline = &*self.pipeline;
        let is_usable = |it: &Session| it.is_fresh(pipeline) && it.is_enrolled(pipeline, api);
        let mut slot = self.session.lock();
        if !slot.as_deref().is_some_and(is_usable) {
            *slot = Some(Arc::new(Session::open(pipeline, &self.users).ok().filter(is_usable)?));
        }
        slot.clone()
    }

    async fn answer(self: Arc<Self>, call: AdmittedCall, to: Subject) {
        let reply = self.send(call).await.unwrap_or_else(NatsReply::rejection);
        self.publish(to, reply).await;
    }

    /// [INR-15] Builds the origin, whose `not-after` is the parent's deadline, and executes it.
    async fn send(&self, call: AdmittedCall) -> Result<NatsReply, Status> {
        let AdmittedCall { child, live, api, user, request } = call;
        let Some(session) = self.session(&api) else {
            self.warnings.log(|| NO_SESSION.to_owned());
            return Err(Status::UNAVAILABLE);
        };
        let now = clock::now();
        let time_left = child.deadline().checked_sub(now).ok_or(Status::FORBIDDEN)?;
        let request = request.journal(JournalMode::WAL).valid_for(Duration::from_micros(time_left));
        let prepared = request.prepare(&session.identity, self.pipeline.iam.keys.did(), now);
        let prepared = prepared.map_err(|_too_large| Status::FIELDS_TOO_LARGE)?;
        Ok(self.execute(&prepared, child, &live, &session, user).await)
    }

    /// Takes a request through the pipeline, to its end.
    async fn execute(
        &self,
        prepared: &PreparedRequest,
        child: Child,
        live: &LiveConfig,
        session: &Session,
        user: DoorUser,
    ) -> NatsReply {
        let sender = Sender {
            user: Arc::new(user),
            address: Ipv6Addr::UNSPECIFIED.into(),
            unchecked: UncheckedCaller::default(),
            span: None,
            wants_frames: false,
        };
        let (parts, received) = mpsc::channel(1);
        let stop = CancellationToken::new();
        let collector = Collector {
            id: prepared.message_id(),
            is_write: prepared.is_write(),
            body_max: live.body_max,
            deadline: child.deadline(),
            parent_ended: child.parent_ended(),
            stop: stop.clone(),
        };
        let request = LocalRequest::new(prepared, sender, parts, stop, CutCause::default());
        // The request has the sender of the parts, so dropping it ends the collection.
        let responding = async move {
            session.respond(&self.pipeline, live, &self.users, &request, Some(child)).await
        };
        match tokio::join!(responding, collector.collect(received)) {
            (Err(Unsealed::Rejected(refusal)), _) => NatsReply::rejection(refusal.status),
            (_, reply) => reply,
        }
    }

    /// Publishes `reply`. It is lost if NATS is down.
    async fn publish(&self, to: Subject, reply: NatsReply) {
        let Some(client) = self.link.client().await else { return };
        let NatsReply { headers, payload, if_too_large } = reply;
        if let Err(error) = client.publish_with_headers(to.clone(), headers, payload).await
            && error.kind() == PublishErrorKind::MaxPayloadExceeded
            && let Some(error) = if_too_large
        {
            self.warnings.log(|| TOO_LARGE.to_owned());
            let _lost = client.publish_with_headers(to, error.headers, error.payload).await;
        }
    }
}

/// Requests that wait for their first checks. The subscription queues further ones.
const QUEUE: usize = 64;
const NO_REPLY_SUBJECT: &str = "dropped an inner call without a reply subject that the node may answer; \
    send it as a request, from an inbox that begins with _";
const NO_SESSION: &str =
    "rejected an inner call, because the node has no policies, or is replacing its keys";
const TOO_LARGE: &str = "the response to an inner call exceeds the NATS payload limit, so its service got 502; \
    raise max_payload";
