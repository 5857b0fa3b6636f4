//! Writes the summaries and their filters before a search needs them, and replaces those that are lost or erased.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::time::{Duration, Instant};

use cmtp_server_gateway::in_process::InProcess;
use cmtp_server_node::summaries::{Refreshed, Summaries, forget_unused_parts};
use tokio::time::sleep;

use crate::pace::{JobTime, Pace};
use crate::worker;

/// The progress in one journal.
#[derive(Default)]
struct Upkeep {
    pass: Option<Pass>,
    /// The provisional filters, by their first entry.
    retries: BTreeMap<u64, Retry>,
    jobs: Jobs,
}

#[derive(Default)]
struct Jobs {
    pace: Pace,
    /// The first entries of the ranges that it has warned of.
    failed: BTreeSet<u64>,
}

/// One pass over the journal's ranges, which follows its end.
struct Pass {
    next: u64,
    /// The time that it has spent on ranges that got no new filter.
    idle_work: Duration,
    /// The time at which it first reached the end.
    ended: Option<Instant>,
    /// The count of erasures and of missing filters at its start.
    losses: u64,
}

#[derive(Clone, Copy)]
struct Retry {
    due: Instant,
    delay: Duration,
}

/// Follows the journal while `node` has a console. Never returns.
pub async fn keep_summaries(node: &InProcess) {
    let mut upkeep = Upkeep::default();
    loop {
        forget_unused_parts();
        let current = node.current().ok().filter(|it| it.live.config.console.is_some());
        let summaries = current.map(|current| {
            Summaries::new(
                &current.live.config.data,
                current.node.pipeline().ledger.journal.follow(),
            )
        });
        if summaries.is_none() {
            upkeep = Upkeep::default();
        }
        let wait = upkeep.step(summaries).await;
        if !wait.is_zero() {
            sleep(wait).await;
        }
    }
}

impl Upkeep {
    /// Works on one range, if there is one. Returns the time until the next step.
    async fn step(&mut self, summaries: Option<Summaries>) -> Duration {
        let Some(summaries) = summaries else { return INTERVAL };
        let started = Instant::now();
        let pause = self.jobs.pace.pause(summaries.journal.durable(), started);
        if !pause.is_zero() {
            return pause.min(INTERVAL);
        }
        let losses = summaries.journal.filter_keys().losses();
        let new = Pass { next: 0, idle_work: Duration::ZERO, ended: None, losses };
        let pass = self.pass.get_or_insert(new);
        pass.next = pass.next.max(summaries.journal.base().index);
        if let Some(range) = summaries.stored_range(pass.next) {
            pass.next = range.end;
            let first = range.start;
            let refreshed = self.jobs.run(summaries, range, Summaries::refresh).await;
            if !refreshed.is_new {
                pass.idle_work += started.elapsed();
            }
            if refreshed.is_provisional {
                self.retries.entry(first).or_insert(Retry::after(FIRST_RETRY));
            }
            return Duration::ZERO;
        }
        let mut rest = pass.idle_work * REST_FACTOR;
        // Only a pass notices that someone has deleted the files, or that the disk has room again.
        if pass.losses == losses {
            rest = (rest * REST_FACTOR).max(QUIET_REST_MIN);
        }
        if pass.ended.get_or_insert(started).elapsed() >= rest.min(REST_MAX) {
            self.pass = None;
        }
        let due = self.retries.extract_if(.., |_, it| it.due <= started).next();
        let Some((first, retry)) = due else { return INTERVAL };
        if let Some(range) = summaries.stored_range(first)
            && self.jobs.run(summaries, range, Summaries::rebuild).await.is_provisional
        {
            self.retries.insert(first, Retry::after(retry.delay * RETRY_FACTOR));
        }
        Duration::ZERO
    }
}

impl Retry {
    fn after(delay: Duration) -> Self {
        Self { due: Instant::now() + delay, delay }
    }
}

impl Jobs {
    async fn run(
        &mut self,
        summaries: Summaries,
        range: Range<u64>,
        job: fn(&Summaries, Range<u64>) -> io::Result<Refreshed>,
    ) -> Refreshed {
        let first = range.start;
        let timed = move || JobTime::of(|| job(&summaries, range));
        let Ok((result, time)) = worker::run_for_node(timed).await else {
            return Refreshed::default();
        };
        self.pace.record(time, Instant::now());
        if let Err(error) = &result
            && self.failed.insert(first)
        {
            tracing::warn!(%error, first, "can't summarize a part of the journal for the console");
        }
        result.unwrap_or_default()
    }
}

const INTERVAL: Duration = Duration::from_secs(1);
/// Retention destroys keys all the time, so checking the other filters takes at most a tenth of it.
const REST_FACTOR: u32 = 10;
const QUIET_REST_MIN: Duration = Duration::from_secs(10);
const REST_MAX: Duration = Duration::from_secs(3600);
/// Most calls end before the first retry, and most streams before the second.
const FIRST_RETRY: Duration = Duration::from_secs(10);
const RETRY_FACTOR: u32 = 6;
