//! Dispatches a request to an HTTP service: `cmtp-spec/spec/26-http.md`.

use std::sync::Arc;
use std::time::Duration;

use cmtp_base::text::format_duration;
use cmtp_codec::Fqmn;
use cmtp_policy::User;
use cmtp_spec::Status;

use crate::pipeline::admit;
use crate::pipeline::admitted::Admitted;
use crate::pipeline::dispatch::await_reply;
use crate::pipeline::exchange::Exchange;
use crate::pipeline::fault::Fault;
use crate::pipeline::resolve::Targets;
use crate::pipeline::stream::is_open_ended;
use crate::refusal::{Refusal, deadline_exceeded};
use crate::services::handler::Handler;
use crate::services::iam::access::{as_reading, check_not_removed};
use crate::services::routes::Route;
use crate::services::upstream::http::{HttpService, Readings, ReplyExtras, Source};
use crate::storage::writes::Claimed;

impl Exchange<'_, '_> {
    /// Calls `http`, the service of `route`, and responds with its reply.
    pub(super) async fn proxy(
        &mut self,
        targets: Targets<'_>,
        route: &Route,
        http: &Arc<HttpService>,
        mut claimed: Option<Claimed>,
    ) -> Result<(), Fault> {
        let (admitted, target) = (targets.admitted, targets.last());
        let (origin, now) = (self.response.origin, self.response.now());
        let user = targets.user.map(Arc::as_ref);
        if let Some(user) = user {
            let decision = admitted.policy_caller.policies.decide_user(user, target);
            self.response.set_user_policies(&decision);
        }
        let prepared = route.service.check_fields(target, origin).and_then(|()| {
            let address = self.credentials.peer.is_none().then_some(self.credentials.address);
            let source = Source { user: user.map(User::id), address };
            let (mut request, readings) = http.prepare(target, origin, self.secrets, source)?;
            request.name_user(admitted.policy_caller.user());
            self.authorize(admitted, target, http, &readings)?;
            user.map_or(Ok(()), |user| check_not_removed(&self.pipeline.iam.sessions, user))?;
            user.map_or(Ok(()), |user| self.live.issuers.check_naming(user))?;
            // [DOR-5] A node MUST evaluate the user, for the target and for each reading.
            user.map_or(Ok(()), |user| admitted.access().check_user(user, target, &readings))?;
            // [NAT-6] A deadline is the earlier of the route's time and the origin's `not-after`.
            let time_left = route.timeout.min(admit::time_left(origin, now)?);
            // [HTP-28] `grpc-timeout` can only shorten it.
            let time_left = time_left.min(request.time_left().unwrap_or(time_left));
            Ok((request, readings, time_left))
        });
        let (request, readings, time_left) = match prepared {
            Ok(prepared) => prepared,
            Err(refusal) => return self.reject_undispatched(admitted, refusal).await,
        };
        let subject = http.subject(&request);
        self.response.append_dispatch(&subject, now, time_left, http.bus_auth)?;
        let is_cancellable =
            target.is_write() && http.api().is_some_and(|api| !api.finishes_writes);
        let stop = is_cancellable.then(|| self.response.outlet.stop_signal());
        let traffic = &self.pipeline.traffic;
        let is_repeatable = http.is_api() && !target.is_write() && request.is_repeatable();
        let mut in_flight = traffic.http_call().filter(|_| !is_repeatable);
        self.record_intent(claimed.as_mut()).await?;
        let (call, mut extras) = (self.call(targets, &subject, time_left), ReplyExtras::default());
        let calling = http.call(request, &call, &mut self.share.response, &mut extras);
        let replying = await_reply(&self.response.outlet, &call, calling);
        let reply = match stop {
            // [HTP-37] STOP closes the request to the service. A reset does not, because its sender
            // may ask for the outcome again.
            Some(stop) => {
                stop.run_until_received(replying).await.unwrap_or_else(|| Ok(Err(cancelled())))?
            }
            None => tokio::select! {
                biased;
                reply = replying => reply?,
                // [QUI-31] The caller repeats it after the start.
                () = traffic.ending_long_reads(), if is_repeatable => return Err(Fault::Interrupted),
            },
        };
        in_flight = in_flight.or_else(|| traffic.http_call());
        in_flight.take_if(|_| reply.as_ref().is_ok_and(is_open_ended));
        if let Some(max) =
            http.api().and_then(|api| api.journal_body_max).filter(|_| !target.is_write())
        {
            self.response.withhold_bodies_above(max);
        }
        let reply = reply.map_err(|refusal| name_time_limit(refusal, route.timeout, time_left));
        self.response.set_extras(extras);
        let targets = Targets { readings: Some(&readings), ..targets };
        self.forward_reply(targets, route, claimed, reply).await
    }

    /// [HTP-17] Authorizes every target that the service might take the path for.
    fn authorize(
        &self,
        admitted: &Admitted,
        target: &Fqmn,
        http: &Arc<HttpService>,
        readings: &Readings,
    ) -> Result<(), Refusal> {
        admitted.access().check_readings(target, readings)?;
        for reading in &readings.required {
            let service = self.live.routes.find(reading).map(|route| &route.service);
            if !matches!(service, Some(Handler::Http(other)) if Arc::ptr_eq(other, http)) {
                return Err(as_reading(reading, "that target has another route"));
            }
        }
        Ok(())
    }
}

fn cancelled() -> Refusal {
    Refusal::new(CLIENT_CLOSED_REQUEST, "the client left before the service responded")
}

/// Adds to a missed deadline whether it was the route's or the caller's.
fn name_time_limit(mut refusal: Refusal, timeout: Duration, time_left: Duration) -> Refusal {
    if refusal == deadline_exceeded() {
        let limit = format_duration(timeout);
        refusal.detail += &match time_left < timeout {
            true => format!(": the caller's own deadline passed; the route allows {limit}"),
            false => format!(": the route's timeout-ms allows {limit}"),
        };
    }
    refusal
}

/// The status that nginx logs, and that gRPC's `CANCELLED` maps to.
const CLIENT_CLOSED_REQUEST: Status = Status(499);
