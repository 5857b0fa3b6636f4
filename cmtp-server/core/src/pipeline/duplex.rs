//! Duplex calls, whose input is journalled and passed on while the service responds:
//! `cmtp-spec/spec/35-duplex.md`.

mod credit;
mod flow;

use cmtp_client_core::in_process::InputReceiver;
use cmtp_server_store::refusal::{Refusal, deadline_exceeded};
use cmtp_server_store::writes::Claimed;
use cmtp_spec::{Status, Step};
use futures::future::BoxFuture;
use tokio::time::{Instant, sleep, sleep_until};

use crate::pipeline::authorize::Targets;
use crate::pipeline::dispatch::{CLIENT_CLOSED_REQUEST, Job, cancelled};
use crate::pipeline::duplex::credit::Credits;
use crate::pipeline::duplex::flow::Flow;
use crate::pipeline::exchange::Exchange;
use crate::pipeline::fault::Fault;
use crate::pipeline::record;
use crate::pipeline::stops::StopSignal;
use crate::pipeline::stream::{
    DENIED, GONE, NO_TOKEN, OVER_QUOTA, STOPPED, STOPPING, SegmentSource, StreamEnd, StreamedWrite,
    TOO_LONG, is_open_ended,
};
use crate::service::Call;
use crate::service::input::{DuplexKind, DuplexSettings, Input};
use crate::service::plan::{Context, OnStop, Outcome, Work};

/// The end of the time before a response.
enum Head {
    Arrived(Box<Outcome>),
    Cut(StreamEnd),
}

/// Runs a dispatched duplex call, and seals it.
pub(super) async fn run_duplex<'a>(
    exchange: &mut Exchange<'a, '_>,
    targets: &Targets<'_>,
    mut job: Job<'a>,
    work: Result<Box<dyn Work + '_>, Refusal>,
    claimed: Option<Claimed>,
    settings: DuplexSettings,
    inlet: &InputReceiver,
) -> Result<(), Fault> {
    let _open = exchange.pipeline.metrics.open_duplex_call();
    let stop = job.stop.take().unwrap_or_else(|| exchange.response.outlet.stop_signal());
    // [LIM-12] Most of the time, such a call waits for one side or the other.
    let waiting = exchange.response.outlet.start_waiting(exchange.share);
    let credits = Credits::new(&exchange.pipeline.budget, exchange.share.body.account());
    let (feed, input) = Input::new();
    let mut flow = Flow::new(settings, inlet, feed, credits);
    let is_wanted = if stop.is_received() { Err(cancelled()) } else { flow.check_unsent() };
    let work = match waiting.and(is_wanted).and(work) {
        Ok(work) => work,
        Err(refusal) => {
            return exchange
                .seal(targets, &job, Err(refusal.without_effect()).into(), claimed)
                .await;
        }
    };
    // A stopping node does not wait for a conversation, which may never end.
    job.in_flight.take_if(|_| settings.kind != DuplexKind::Upload);
    let keys = &exchange.pipeline.iam.keys;
    let mut outcome =
        match await_head(exchange, targets, &job, work, input, &mut flow, &stop).await? {
            Head::Arrived(outcome) => *outcome,
            Head::Cut(end) => Err(rejection(end.stated(keys, &mut exchange.response).await)).into(),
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
            let reply = reply.map_err(|it| Refusal { no_effect: it.no_effect && !has_input, ..it });
            drop(flow);
            return exchange.seal(targets, &job, Outcome { reply, ..outcome }, claimed).await;
        }
    };
    job.in_flight.take_if(|_| is_endless);
    exchange.response.set_outcome(outcome.extras.secrets, None);
    exchange.response.append_reply(Step::SERVE, reply).await?;
    let mut source = SegmentSource::new(segments);
    let mut cut = until_cut(exchange, targets, &stop, settings.kind, is_endless);
    let mut end = flow.pass(&mut exchange.response, Some(&mut source), &mut cut).await?;
    let end = loop {
        if let Some(end) = end {
            break end;
        }
        if source.is_drained() {
            exchange.share.response.clear();
        }
        tokio::select! {
            biased;
            end = &mut cut => break end,
            () = source.fill() => {}
            () = flow.ready() => {}
        }
        end = flow.pass(&mut exchange.response, Some(&mut source), &mut cut).await?;
    };
    // [DUP-8] The service learns of the end before anything waits for the journal.
    drop((flow, source));
    let write = claimed.map(|claimed| StreamedWrite::new(claimed, job.time));
    let end = end.stated(keys, &mut exchange.response).await;
    end.finish(outcome.extras.trailers, write, &mut exchange.response).await
}

/// Runs the work and passes its input, until the service responds.
async fn await_head(
    exchange: &mut Exchange<'_, '_>,
    targets: &Targets<'_>,
    job: &Job<'_>,
    work: Box<dyn Work + '_>,
    input: Input,
    flow: &mut Flow<'_>,
    stop: &StopSignal<'_>,
) -> Result<Head, Fault> {
    let is_write = targets.last().is_write();
    let span = record::span(exchange);
    let subject = job.handling.dispatch.as_ref().map_or("", |(subject, _)| subject);
    let time_left = match job.time_left_to_send(targets) {
        Ok(time_left) => time_left,
        Err(refusal) => return Ok(Head::Arrived(Box::new(Err(refusal).into()))),
    };
    let call = &Call { subject, ..exchange.call(targets, time_left) };
    let mut cut = until_cut(exchange, targets, stop, flow.kind(), false);
    let rights = &|| targets.rights();
    let mut running = work.run(Context {
        call,
        budget: &mut exchange.share.response,
        rights,
        order: &exchange.pipeline.order,
        tasks: &exchange.pipeline.tasks,
        time: job.time,
        is_callers_deadline: job.is_callers_deadline(),
        input: Some(input),
        span,
        via: None,
    });
    let started = Instant::now();
    let deadline = match flow.kind() {
        DuplexKind::WebSocket => Some(started + time_left),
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
        match flow.pass(&mut exchange.response, None, &mut cut).await? {
            // [JRN-2] A whole write keeps its outcome, even if its caller has left.
            Some(StreamEnd::Cut(GONE)) if flow.is_complete() && is_write => {}
            Some(end) => return Ok(Head::Cut(end)),
            None => {}
        }
    }
    // The journal has the whole request, so this is a call like any other from here on.
    let timeout = async {
        flow.delivered().await;
        sleep(job.route.timeout).await;
    };
    let is_cancellable = !is_write || job.handling.on_stop == OnStop::Cancel;
    tokio::select! {
        biased;
        // The next leader ends the write's entry, so a write that still waits must never be sent.
        () = exchange.pipeline.traffic.being_cut(), if is_write => Ok(Head::Cut(StreamEnd::Cut(STOPPING))),
        outcome = running => arrived(outcome?),
        () = timeout => late(),
        () = sleep_until(deadline.unwrap_or(started)), if deadline.is_some() => late(),
        () = stop.received(), if is_cancellable => Ok(Head::Cut(StreamEnd::Cut(STOPPED))),
        // [JRN-23] A read has no intent, so it must end before the node does.
        end = cut, if !is_write => Ok(Head::Cut(end)),
    }
}

/// Returns a future that ends once the call must be cut.
fn until_cut<'c>(
    exchange: &Exchange<'c, '_>,
    targets: &Targets<'_>,
    stop: &'c StopSignal<'_>,
    kind: DuplexKind,
    is_endless: bool,
) -> BoxFuture<'c, StreamEnd> {
    let pipeline = exchange.pipeline;
    let rights = targets.rights();
    let gone = exchange.response.outlet.stopped();
    let target = targets.last().clone();
    let route_lost = async move {
        let mut live = pipeline.live.subscribe();
        let _never_closed = live
            .wait_for(|it| !it.routes.find(&target).is_some_and(|it| it.duplex.contains(&kind)))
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
            () = pipeline.traffic.stopping(), if kind != DuplexKind::Upload => StreamEnd::Cut(STOPPING),
            () = pipeline.traffic.ending_streams(is_endless) => StreamEnd::Cut(STOPPING),
            () = route_lost => StreamEnd::Cut(ROUTE_LOST),
        }
    })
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

const ROUTE_LOST: &str = "the route was removed, or takes no duplex calls of this kind any more";
