//! Duplex calls, whose input is journalled and passed on while the service responds:
//! `cmtp-spec/spec/35-duplex.md`.

mod credit;
mod flow;

use cmtp_client::door::InputReceiver;
use cmtp_spec::{Status, Step};
use futures::future::BoxFuture;
use tokio::time::{Instant, sleep_until};

use crate::pipeline::authorize::Targets;
use crate::pipeline::dispatch::{CLIENT_CLOSED_REQUEST, Job, cancelled};
use crate::pipeline::duplex::credit::Credits;
use crate::pipeline::duplex::flow::Flow;
use crate::pipeline::exchange::Exchange;
use crate::pipeline::fault::Fault;
use crate::pipeline::stops::StopSignal;
use crate::pipeline::stream::{
    DENIED, GONE, NO_TOKEN, OVER_QUOTA, STOPPED, STOPPING, SegmentSource, StreamEnd, StreamedWrite,
    TOO_LONG, is_open_ended,
};
use crate::refusal::{Refusal, deadline_exceeded};
use crate::services::input::{DuplexKind, DuplexSettings, Input};
use crate::services::plan::{Context, OnStop, Outcome, Work};
use crate::services::service::Call;
use crate::storage::writes::Claimed;

/// The end of the time before a response.
enum Head {
    Arrived(Box<Outcome>),
    Cut(StreamEnd),
}

impl<'a> Exchange<'a, '_> {
    /// Runs a dispatched duplex call, and seals it.
    pub(super) async fn run_duplex(
        &mut self,
        targets: &Targets<'_>,
        mut job: Job<'a>,
        work: Result<Box<dyn Work + '_>, Refusal>,
        claimed: Option<Claimed>,
        (settings, inlet): (DuplexSettings, &InputReceiver),
    ) -> Result<(), Fault> {
        let _open = self.pipeline.metrics.open_duplex_call();
        let stop = job.stop.take().unwrap_or_else(|| self.response.outlet.stop_signal());
        // [LIM-12] Most of the time, such a call waits for one side or the other.
        let waiting = self.response.outlet.start_waiting(self.share);
        let credits = Credits::new(&self.pipeline.budget, self.share.body.account());
        let (feed, input) = Input::new();
        let mut flow = Flow::new(settings, inlet, feed, credits);
        let is_wanted = if stop.is_received() { Err(cancelled()) } else { flow.check_unsent() };
        let work = match waiting.and(is_wanted).and(work) {
            Ok(work) => work,
            Err(refusal) => {
                return self
                    .seal(targets, &job, Err(refusal.without_effect()).into(), claimed)
                    .await;
            }
        };
        // A stopping node does not wait for a conversation, which may never end.
        let is_conversation = settings.kind != DuplexKind::Upload;
        job.in_flight.take_if(|_| is_conversation);
        let keys = &self.pipeline.iam.keys;
        let mut outcome =
            match self.await_head(targets, &job, (work, input), &mut flow, &stop).await? {
                Head::Arrived(outcome) => *outcome,
                Head::Cut(end) => Err(rejection(end.stated(keys, &mut self.response).await)).into(),
            };
        let segments = outcome.reply.as_mut().ok().and_then(|reply| {
            let is_endless = is_open_ended(reply);
            Some((reply.segments.take()?, is_endless))
        });
        let (reply, (segments, is_endless)) = match (outcome.reply, segments) {
            (Ok(reply), Some(segments)) => (reply, segments),
            (reply, _) => {
                // [DUP-14] A write with an input layer MUST NOT have `no-effect`.
                let has_input = flow.has_input();
                let reply =
                    reply.map_err(|it| Refusal { no_effect: it.no_effect && !has_input, ..it });
                drop(flow);
                return self.seal(targets, &job, Outcome { reply, ..outcome }, claimed).await;
            }
        };
        job.in_flight.take_if(|_| is_endless);
        self.response.set_outcome(outcome.extras.secrets, None);
        self.response.append_reply(Step::SERVE, reply).await?;
        let mut source = SegmentSource::new(segments);
        let mut cut = self.cut(targets, &stop, is_conversation || is_endless);
        let mut end = flow.pass(&mut self.response, Some(&mut source), &mut cut).await?;
        let end = loop {
            if let Some(end) = end {
                break end;
            }
            if source.is_drained() {
                self.share.response.clear();
            }
            tokio::select! {
                biased;
                end = &mut cut => break end,
                () = source.fill() => {}
                () = flow.ready() => {}
            }
            end = flow.pass(&mut self.response, Some(&mut source), &mut cut).await?;
        };
        // [DUP-8] The service learns of the end before anything waits for the journal.
        drop((flow, source));
        let write = claimed.map(|claimed| StreamedWrite::new(claimed, job.time));
        let end = end.stated(keys, &mut self.response).await;
        end.finish(outcome.extras.trailers, write, &mut self.response).await
    }

    /// Runs the work and passes its input, until the service responds.
    async fn await_head(
        &mut self,
        targets: &Targets<'_>,
        job: &Job<'_>,
        (work, input): (Box<dyn Work + '_>, Input),
        flow: &mut Flow<'_>,
        stop: &StopSignal<'_>,
    ) -> Result<Head, Fault> {
        let is_write = targets.last().is_write();
        let subject = job.handling.dispatch.as_ref().map_or("", |(subject, _)| subject);
        let call = &Call { subject, ..self.call(targets, job.time_left) };
        let mut cut = self.cut(targets, stop, flow.kind() != DuplexKind::Upload);
        let rights = &|| targets.rights();
        let mut running = work.run(Context {
            call,
            budget: &mut self.share.response,
            rights,
            order: &self.pipeline.order,
            time: job.time,
            input: Some(input),
        });
        let started = Instant::now();
        let deadline = match flow.kind() {
            DuplexKind::WebSocket => Some(started + job.time_left),
            _ => job.handling.time_max.and_then(|time| started.checked_add(time)),
        };
        let arrived = |outcome| Ok(Head::Arrived(Box::new(outcome)));
        let late = || arrived(Err(job.explain(deadline_exceeded(), targets)).into());
        while !flow.is_complete() {
            tokio::select! {
                biased;
                end = &mut cut => return Ok(Head::Cut(end)),
                outcome = &mut running => return arrived(outcome?),
                () = sleep_until(deadline.unwrap_or(started)), if deadline.is_some() => return late(),
                () = flow.ready() => {}
            }
            match flow.pass(&mut self.response, None, &mut cut).await? {
                // [JRN-2] A whole write keeps its outcome, even if its caller has left.
                Some(StreamEnd::Cut(GONE)) if flow.is_complete() && is_write => {}
                Some(end) => return Ok(Head::Cut(end)),
                None => {}
            }
        }
        // The service has the whole request, so this is a call like any other from here on.
        let timeout = Instant::now() + job.route.timeout;
        let deadline = deadline.map_or(timeout, |deadline| deadline.min(timeout));
        let is_cancellable = !is_write || job.handling.on_stop == OnStop::Cancel;
        tokio::select! {
            biased;
            outcome = running => arrived(outcome?),
            () = sleep_until(deadline) => late(),
            () = stop.received(), if is_cancellable => Ok(Head::Cut(StreamEnd::Cut(STOPPED))),
            () = self.response.outlet.stopped(), if !is_write => Ok(Head::Cut(StreamEnd::Cut(GONE))),
        }
    }

    /// Returns a future that ends once the call must be cut.
    fn cut<'c>(
        &self,
        targets: &Targets<'_>,
        stop: &'c StopSignal<'_>,
        is_endless: bool,
    ) -> BoxFuture<'c, StreamEnd>
    where
        'a: 'c,
    {
        let (pipeline, rights) = (self.pipeline, targets.rights());
        let (gone, target) = (self.response.outlet.stopped(), targets.last().clone());
        let route_lost = async move {
            let mut live = pipeline.live.subscribe();
            let _never_closed = live
                .wait_for(|it| !it.routes.find(&target).is_some_and(|it| it.takes_duplex))
                .await;
        };
        Box::pin(async move {
            tokio::select! {
                biased;
                () = gone => StreamEnd::Cut(GONE),
                // [QUI-30] [HTP-37] The input is incomplete, so no route could finish the write.
                () = stop.received() => StreamEnd::Cut(STOPPED),
                // [POL-12] [QUI-26] Both directions end with the caller's rights.
                why = rights.lapsed() => why.into(),
                () = pipeline.traffic.ending_streams(is_endless) => StreamEnd::Cut(STOPPING),
                () = route_lost => StreamEnd::Cut(ROUTE_LOST),
            }
        })
    }
}

/// [DUP-8] Returns the error of a call that is cut before its serve layer.
fn rejection(end: StreamEnd) -> Refusal {
    match end {
        StreamEnd::Cut(why) => {
            let status = match why {
                GONE | STOPPED => CLIENT_CLOSED_REQUEST,
                DENIED | NO_TOKEN => Status::FORBIDDEN,
                OVER_QUOTA => Status(429),
                TOO_LONG => Status::BODY_TOO_LARGE,
                _ => Status::UNAVAILABLE,
            };
            Refusal::new(status, why)
        }
        StreamEnd::Failed(refusal) | StreamEnd::Rejected(refusal) => refusal,
        StreamEnd::Complete => Refusal::internal("the call ended without a response"),
    }
}

const ROUTE_LOST: &str = "the route was removed, or takes no duplex calls any more";
