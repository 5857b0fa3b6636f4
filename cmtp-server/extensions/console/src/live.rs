//! `GET /API/calls?live=true`: new calls as lines of JSON, each when it begins and again when it ends.

use std::time::Duration;

use axum::http::header;
use axum::response::{IntoResponse, Response};
use cmtp_client_door::Problem;
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::cursor::Cursor;
use crate::fleet::Fleet;
use crate::lookup::CallLookup;
use crate::selection::{Found, Listed, Unsearched};
use crate::stream::{self, Sink};
use crate::tails::{POLL_INTERVAL, Tails};
use crate::worker;

/// The calls that may still be sent in the current second, and those that were left out.
struct Allowance {
    renewed: Instant,
    left: usize,
    omitted: u64,
}

/// Sends the calls after `cursor`, or from now on, until `stop` or for five minutes.
pub(super) async fn follow(
    lookup: &CallLookup,
    cursor: Option<Cursor>,
    stop: CancellationToken,
) -> Result<Response, Problem> {
    let own = lookup.clone();
    let tails = worker::run(lookup, move || Tails::open(&own, cursor)).await??;
    let body = stream::body(lookup, async move |lookup, sink| {
        stop.run_until_cancelled(send(tails, &lookup, &sink)).await.unwrap_or(Ok(()))
    });
    // The second header keeps nginx from buffering.
    let headers =
        [(header::CONTENT_TYPE.as_str(), "application/x-ndjson"), ("x-accel-buffering", "no")];
    Ok((headers, body).into_response())
}

async fn send(mut tails: Tails, lookup: &CallLookup, sink: &Sink) -> Result<(), Problem> {
    let deadline = Instant::now() + DURATION;
    let mut allowance = Allowance { renewed: Instant::now(), left: CALLS_PER_SECOND, omitted: 0 };
    let mut marked = None::<Instant>;
    let mut unsearched = 0;
    loop {
        let step = move || Ok::<_, Problem>((tails.step()?, tails.cursor()?, tails));
        let (found, cursor, stepped) = worker::run(lookup, step).await??;
        tails = stepped;
        let mut lines = allowance.lines(lookup, &found);
        // The next request follows the new roster.
        let is_over =
            Instant::now() >= deadline || lookup.fleet.as_ref().is_some_and(Fleet::has_changed);
        unsearched += found.skipped.unsearched;
        let is_due = !found.calls.is_empty()
            || unsearched > 0
            || marked.is_none_or(|it| it.elapsed() > HEARTBEAT);
        // A new request from this cursor misses no call.
        let can_resume = tails.can_resume();
        if can_resume && (is_due || is_over) {
            let omitted = std::mem::take(&mut allowance.omitted);
            let mut mark = json!({ "cursor": cursor.to_string(), "omitted": omitted });
            if lookup.selection.unsearched == Unsearched::Counted {
                mark["unsearched_count"] = json!(std::mem::take(&mut unsearched));
            }
            if lookup.fleet.is_some() {
                mark["missing_nodes"] = json!(tails.missing);
            }
            lines += &format!("{mark}\n");
            marked = Some(Instant::now());
        }
        sink.send(lines).await?;
        if is_over && can_resume {
            return Ok(());
        }
        if let Some(next) = tails.own_end() {
            let patience = if lookup.fleet.is_some() { POLL_INTERVAL } else { HEARTBEAT };
            let mut journal = lookup.summaries.journal.clone();
            if timeout(patience, journal.beyond(next)).await == Ok(None) {
                return Ok(());
            }
            // Most calls then have ended, and are sent once.
            sleep(PAUSE).await;
        }
    }
}

impl Allowance {
    fn lines(&mut self, lookup: &CallLookup, found: &Found) -> String {
        if self.renewed.elapsed() >= Duration::from_secs(1) {
            self.renewed = Instant::now();
            self.left = CALLS_PER_SECOND;
        }
        let (sent, omitted) = found.calls.split_at(self.left.min(found.calls.len()));
        self.left -= sent.len();
        self.omitted += omitted.len() as u64;
        let line = |call: &Listed| {
            let kind = if call.unsearched.is_some() { "unsearched" } else { "call" };
            format!("{}\n", json!({ kind: call.json(lookup) }))
        };
        sent.iter().map(line).collect()
    }
}

/// The journal then has an entry for each five minutes in which a viewer has watched.
const DURATION: Duration = Duration::from_secs(300);
const CALLS_PER_SECOND: usize = 100;
const PAUSE: Duration = Duration::from_millis(100);
/// Less than the idle timeouts of load balancers.
const HEARTBEAT: Duration = Duration::from_secs(10);
