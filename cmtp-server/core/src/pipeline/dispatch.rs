//! The plan, dispatch and run steps: `cmtp-spec/spec/07-processes.md`.

use std::time::Duration;

use cmtp_base::text::format_duration;
use cmtp_codec::Field;
use cmtp_codec::input::is_duplex;
use cmtp_policy::User;
use cmtp_server_store::clock::{self, in_time};
use cmtp_server_store::refusal::{CallEnd, Refusal, deadline_exceeded};
use cmtp_server_store::share::offload::Offload;
use cmtp_server_store::writes::Claimed;
use cmtp_spec::{EntryFlags, EntryType, JournalMode, Status, Step, binding};
use tokio::time::{Instant, sleep};
use tokio_util::task::task_tracker::TaskTrackerToken;

use crate::access::local_caller::check_local_caller;
use crate::config::Withheld;
use crate::pipeline::admit;
use crate::pipeline::authorize::Targets;
use crate::pipeline::derived::Derived;
use crate::pipeline::directory::{is_named_state_key, no_route, with_suggestion};
use crate::pipeline::door_user::{check_source, read_user};
use crate::pipeline::exchange::{Exchange, RETRY_AFTER};
use crate::pipeline::fault::Fault;
use crate::pipeline::outlet::Outlet;
use crate::pipeline::parents::Child;
use crate::pipeline::record;
use crate::pipeline::stops::StopSignal;
use crate::pipeline::stream::{STOPPING, is_open_ended};
use crate::routes::Route;
use crate::service::plan::{
    BodyCheck, Context, Handling, OnStop, Outcome, Plan, PlanRequest, Role, Work,
};
use crate::service::{Call, Dispatched};

/// An authorized request on its way to the service.
pub(super) struct Job<'a> {
    pub(super) route: &'a Route,
    pub(super) handling: Handling,
    /// The time of the dispatch, in microseconds since 1970.
    pub(super) time: u64,
    /// The time from the dispatch to the deadline.
    pub(super) time_left: Duration,
    started: Instant,
    /// The request's layers, for a layered service.
    layers: Option<Box<Dispatched>>,
    pub(super) stop: Option<StopSignal<'a>>,
    /// Makes a stopping node wait for this request.
    pub(super) in_flight: Option<TaskTrackerToken>,
}

impl<'a> Exchange<'a, '_> {
    /// Finds the route, and asks its service for a plan. Adds a door's user to `targets`.
    pub(super) fn plan(
        &mut self,
        targets: &mut Targets<'_>,
        derived: &Derived,
    ) -> Result<(&'a Route, Plan<'a>), Refusal> {
        let live = self.live;
        let origin = self.response.origin;
        let admitted = targets.admitted;
        let target = targets.last();
        let missing =
            || with_suggestion(no_route(target), live, targets.iam, &admitted.token, target);
        // `derived` is for the requested target, and does not apply once a name was resolved.
        let derived = if targets.resolved.is_empty() { Some(derived) } else { None };
        let known = derived.and_then(|it| live.routes.numbered(it.route?));
        let route = known.or_else(|| live.routes.find_for(target, origin)).ok_or_else(missing)?;
        if admitted.token.peer().is_some() {
            route.check_forwarded()?;
        }
        if !targets.iam.policies.local_apis.is_empty() {
            check_local_caller(admitted.access(), target, || self.credentials.is_local())?;
        }
        live.routes.check_misrouted(route, target, origin, |other| targets.permits(other))?;
        let named = derived.and_then(|it| it.user.as_ref());
        let role = route.service.role;
        let user = read_user(self.credentials, admitted, &targets.resolved, role, origin, named)?;
        if let Some(user) = &user {
            check_source(user, self.credentials, live)?;
        }
        let decide = |user| match derived.and_then(|it| it.decision.clone()) {
            Some(decision) => decision,
            None => admitted.policy_caller.policies.decide_user(user, target),
        };
        targets.decision = user.as_deref().map(decide);
        targets.user = user.map(|user| targets.iam.sessions.user_calls.add(user));
        if admitted.is_door {
            self.credentials.mark_door(admitted.caller, targets.iam);
        }
        self.response.set_journal_mode(route.journal);
        targets.authorizer().check_user()?;
        let plan = route.service.planner.plan(&PlanRequest {
            call: &self.call(targets, route.timeout),
            secrets: self.secrets,
            door_user: targets.user().map(User::id),
            groups: targets.user().map(User::groups).or(admitted.policy_caller.own_groups()),
            user_decision: targets.decision.as_deref(),
            policies: admitted.policy_caller.policies.policies(),
            login_user: admitted.policy_caller.user(),
            address: self.credentials.peer.is_none().then_some(self.credentials.address),
            is_in_node: self.credentials.is_in_node,
            listener_client: self.listener_client,
            outer_caller: self.credentials.child.as_ref().map(Child::outer_caller),
            names: live.names.configured(),
            issuers: &live.issuers,
            may_create: &|key| live.routes.may_create(key, origin),
        })?;
        // [DUP-1] Any other service would execute the call without its input.
        if is_duplex(origin) && plan.handling.duplex.zip(self.input).is_none() {
            return Err(Refusal::bad_request("only an API of this node takes http-input"));
        }
        // [DUP-7] All entries of a duplex call have the mode `wal`.
        if plan.handling.duplex.is_some() {
            self.response.set_journal_mode(JournalMode::WAL);
        }
        Ok((route, plan))
    }

    /// [HTP-19] Runs the check of a body, on another thread if it is large.
    pub(super) async fn check_body(
        &self,
        BodyCheck { bytes, run }: BodyCheck,
    ) -> Result<(), Refusal> {
        if !Offload::is_for(bytes) {
            return run();
        }
        let checked = Box::pin(self.credentials.account.offload.run_apart(bytes, run)).await;
        checked.map_err(|error| Refusal::internal(format!("cannot check the body: {error}")))?
    }

    /// Sets the deadline, and starts to watch for what may end the work early.
    pub(super) fn job(
        &mut self,
        route: &'a Route,
        mut handling: Handling,
    ) -> Result<Job<'a>, Refusal> {
        // An HTTP client would not repeat an interrupted read.
        if self.credentials.is_in_node && handling.on_stop == OnStop::Repeat {
            handling.on_stop = OnStop::Finish;
        }
        let time = self.response.now();
        // [NAT-6] A deadline is the earlier of the route's time and the origin's `not-after`.
        let time_left = route.timeout.min(admit::time_left(self.response.origin, time)?);
        let time_left = time_left.min(handling.time_max.unwrap_or(time_left));
        if handling.dispatch.is_some() {
            self.share.enter_route(&route.name)?;
        }
        let stop = (handling.on_stop == OnStop::Cancel).then(|| self.response.outlet.stop_signal());
        let is_awaited = matches!(handling.on_stop, OnStop::Finish | OnStop::Cancel);
        let in_flight = is_awaited.then(|| self.pipeline.traffic.http_call()).flatten();
        let started = Instant::now();
        Ok(Job { route, handling, time, time_left, started, layers: None, stop, in_flight })
    }

    /// Appends the dispatch layer if the service is outside the node, and journals a write's intent.
    pub(super) async fn dispatch(
        &mut self,
        targets: &Targets<'_>,
        job: &mut Job<'_>,
        write: Option<&mut Claimed>,
    ) -> Result<(), Fault> {
        self.response.keep_bodies(job.handling.bodies);
        self.response
            .withhold(Withheld { secrets: job.handling.has_secret_fields, ..Withheld::default() });
        let Some((subject, bus_auth)) = &job.handling.dispatch else { return Ok(()) };
        self.response.start_masking().await?;
        let nats_subject = job.handling.nats_subject.take();
        let nats_subject = nats_subject.and_then(|it| Field::new(binding::NATS_SUBJECT, it).ok());
        let literals = targets.user_policies().into_iter().chain(nats_subject);
        self.response.append_dispatch(subject, job.time, job.time_left, *bus_auth, literals)?;
        job.layers =
            job.route.has_role(Role::Layered).then(|| Box::new(self.response.dispatched()));
        match write {
            // [JRN-2] A node MUST NOT dispatch a write before its intent is journalled.
            Some(claimed) => Box::pin(self.response.record_intent(claimed)).await?,
            None => self.begin_read()?,
        }
        if !job.handling.makes_inner_calls {
            return Ok(());
        }
        let caller = match targets.user() {
            Some(user) => user.id().to_owned(),
            None => targets.admitted.caller.to_string(),
        };
        let deadline = job.time.saturating_add(clock::micros(job.time_left));
        let span = record::span(self);
        self.response.open_parent(&self.pipeline.parents, targets.last(), caller, deadline, span)
    }

    /// [JRN-23] Notes that a read leaves the node. Fails if the journal could not take its entry.
    pub(super) fn begin_read(&mut self) -> Result<(), Fault> {
        if let Some(shortage) = self.response.shortage() {
            return Err(shortage.into());
        }
        self.has_dispatched = true;
        Ok(())
    }

    /// Runs the work until it has an outcome, or until the deadline.
    pub(super) async fn run(
        &mut self,
        targets: &Targets<'_>,
        job: &mut Job<'_>,
        work: Result<Box<dyn Work + '_>, Refusal>,
    ) -> Result<Outcome, Fault> {
        let span = record::span(self);
        let outlet = &self.response.outlet;
        let traffic = &self.pipeline.traffic;
        let waiting =
            if job.handling.only_waits { outlet.start_waiting(self.share) } else { Ok(()) };
        // The caller may have stopped a write while its intent was journalled.
        let is_stopped = job.stop.as_ref().is_some_and(StopSignal::is_received);
        let work = match waiting.and(if is_stopped { Err(cancelled()) } else { work }) {
            Ok(work) => work,
            Err(refusal) => return Ok(Err(refusal).into()),
        };
        let is_sent_write = targets.last().is_write() && job.handling.dispatch.is_some();
        let time_left = match job.time_left_to_send(targets) {
            Ok(time_left) => time_left,
            Err(refusal) => return Ok(Err(refusal).into()),
        };
        let call = &Call {
            subject: job.handling.dispatch.as_ref().map_or("", |(subject, _)| subject),
            dispatched: job.layers.as_deref(),
            ..self.call(targets, time_left)
        };
        let rights = &|| targets.rights();
        let running = work.run(Context {
            call,
            budget: &mut self.share.response,
            rights,
            order: &self.pipeline.order,
            tasks: &self.pipeline.tasks,
            time: job.time,
            is_callers_deadline: job.is_callers_deadline(),
            input: None,
            span,
            via: self.response.parent.as_ref().map(|it| it.via.as_str()),
        });
        let stop = job.stop.take();
        let on_stop = job.handling.on_stop;
        let is_cancellable = !call.target.is_write() && !job.handling.outlives_caller;
        // [JRN-23] A read that a service has received gets an entry, however it ends.
        let is_sent_read = is_cancellable && job.handling.dispatch.is_some();
        let result = tokio::select! {
            biased;
            // The next leader ends the write's entry, so a write that still waits must never be sent.
            () = traffic.being_cut(), if is_sent_write => return Ok(Err(stopping()).into()),
            // An in-process service usually replies at once.
            result = in_time(|| Instant::now() + call.time_left, || running) => Some(result),
            // The caller has left. [JRN-2] That cancels a read, but a write keeps its outcome,
            // because the sender of a reset may ask for it again.
            () = async { outlet.stopped().await }, if is_cancellable => {
                return if is_sent_read { Ok(Err(abandoned(outlet, targets)).into()) } else { Err(Fault::Gone) };
            }
            Some(()) = async { stop?.received().await; Some(()) } => {
                return Ok(Err(if is_sent_read { abandoned(outlet, targets) } else { cancelled() }).into());
            }
            () = traffic.ending_long_reads(), if on_stop == OnStop::Repeat => None,
            () = traffic.ending_streams(false), if is_sent_read => {
                return Ok(Err(stopping()).into());
            }
            refusal = until_withdrawn(targets), if is_sent_read && job.route.has_role(Role::Api) => {
                return Ok(Err(refusal).into());
            }
        };
        let Some(result) = result else { return Box::pin(self.interrupt()).await };
        // [NAT-5] No reply by the deadline is 504.
        let Outcome { reply, extras } =
            result.unwrap_or_else(|_elapsed| Ok(Err(deadline_exceeded()).into()))?;
        if on_stop != OnStop::Drain {
            // A stopping node waits for a download, also of a repeatable read, but not for a stream
            // that may never end.
            job.in_flight = job.in_flight.take().or_else(|| traffic.http_call());
            job.in_flight.take_if(|_| reply.as_ref().is_ok_and(is_open_ended));
        }
        Ok(Outcome { reply: reply.map_err(|refusal| job.explain(refusal, targets)), extras })
    }

    /// [QUI-31] Journals a read that a stop has interrupted. It gets no response, so that its caller
    /// repeats it after the restart.
    async fn interrupt(&mut self) -> Result<Outcome, Fault> {
        if let Some(parent) = &self.response.parent {
            parent.end().await;
        }
        self.response.reject(Step::SERVE, &Refusal::unavailable(STOPPING))?;
        self.response.finish(EntryType::REFUSAL, EntryFlags(0)).await?;
        Err(Fault::Interrupted)
    }

    /// Returns the request as a service sees it.
    pub(super) fn call<'c>(&self, targets: &'c Targets<'_>, time_left: Duration) -> Call<'c>
    where
        'a: 'c,
    {
        Call {
            caller: targets.admitted.caller,
            token_id: targets.admitted.token.id(),
            target: targets.last(),
            origin: self.response.origin,
            origin_hash: self.response.origin_hash(),
            subject: "",
            time_left,
            dispatched: None,
        }
    }
}

impl Job<'_> {
    /// Returns the time from now to the deadline. Every call passes this check just before it is sent.
    pub(super) fn time_left_to_send(&self, targets: &Targets<'_>) -> Result<Duration, Refusal> {
        if !targets.last().is_write() || self.handling.dispatch.is_none() {
            return Ok(self.time_left);
        }
        // [NAT-40] The wait for the intent counts, and a write is never sent after its deadline.
        let time_left = self.time_left.saturating_sub(self.started.elapsed());
        if time_left.is_zero() {
            return Err(CallEnd::Undelivered.refusal(SLOW_INTENT, true));
        }
        Ok(time_left)
    }

    pub(super) fn is_callers_deadline(&self) -> bool {
        self.time_left < self.route.timeout
    }

    /// Adds the likely cause to a missed deadline, and a similar target to a missing key.
    pub(super) fn explain(&self, mut refusal: Refusal, targets: &Targets<'_>) -> Refusal {
        let Targets { live, iam, admitted, .. } = targets;
        let target = targets.last();
        if refusal.status == Status::NOT_FOUND
            && !target.is_write()
            && is_named_state_key(live, target)
        {
            return with_suggestion(refusal, live, iam, &admitted.token, target);
        }
        if refusal != deadline_exceeded() {
            return refusal;
        }
        if let Some(detail) = self.handling.if_late {
            refusal.detail = detail.to_owned();
        } else if self.handling.dispatch.is_some() {
            let limit = format_duration(self.route.timeout);
            refusal.detail += &match self.is_callers_deadline() {
                true => format!(": the caller's own deadline passed; the route allows {limit}"),
                false => format!(": the route's timeout-ms allows {limit}"),
            };
        }
        refusal
    }
}

/// [POL-12] Waits until the caller of a read that has been waiting for a while loses its rights.
async fn until_withdrawn(targets: &Targets<'_>) -> Refusal {
    sleep(RECHECK_AFTER).await;
    Box::pin(async { targets.rights().withdrawn().await }).await
}

/// Returns the error for a read whose caller no longer waits. A proof must not blame a door's user for
/// a call that the door has ended.
fn abandoned(outlet: &Outlet<'_>, targets: &Targets<'_>) -> Refusal {
    match outlet.in_node().map(|request| request.cut_cause.get()) {
        Some(Some(cause)) => Refusal::forbidden(cause),
        None if targets.user.is_some() => Refusal::new(CLIENT_CLOSED_REQUEST, ENDED_BY_DOOR),
        Some(None) | None => cancelled(),
    }
}

/// Returns the error for a read that the node's stop has cut.
pub(super) fn stopping() -> Refusal {
    Refusal::unavailable(STOPPING).after(RETRY_AFTER)
}

pub(super) fn cancelled() -> Refusal {
    Refusal::new(CLIENT_CLOSED_REQUEST, "the client left before the service responded")
}

const SLOW_INTENT: &str = "the deadline passed while the node waited for its journal";
const ENDED_BY_DOOR: &str = "the door ended the call before the service responded, because its client left or the user's credential ended";
/// The wait before a read starts to watch its caller's rights. Most reads end sooner, which saves copying them.
pub(super) const RECHECK_AFTER: Duration = Duration::from_millis(250);
/// The status that nginx logs, and that gRPC's `CANCELLED` maps to.
pub(super) const CLIENT_CLOSED_REQUEST: Status = Status(499);
