//! The miner's main loop.

use std::rc::Rc;
use std::time::Duration;

use anyhow::Context;
use cmtp_base::program::{Shutdown, StopSignal};
use cmtp_codec::display::count;
use futures::StreamExt;
use futures::future::LocalBoxFuture;
use futures::stream::FuturesUnordered;
use tokio::sync::mpsc;

use crate::order::{Claim, Schedule};
use crate::outcome::{Miner, Outcome};
use crate::records::Record;
use crate::report::Report;
use crate::saved_position::{SavedPosition, StartedSpan};
use crate::source::{Input, QueuePosition};

/// A loop that processes every record of a source.
pub(super) struct Drain {
    miner: Miner,
    saved: SavedPosition,
    concurrency: usize,
    is_ordered: bool,
    schedule: Schedule<Job>,
    in_flight: FuturesUnordered<LocalBoxFuture<'static, Finished>>,
    /// The gap that is being published. Input waits for it, so that the position does not pass an
    /// unreported gap.
    gap: FuturesUnordered<LocalBoxFuture<'static, anyhow::Result<()>>>,
}

struct Job {
    record: Record,
    started: Rc<StartedSpan>,
}

struct Finished {
    span: QueuePosition,
    position: QueuePosition,
    claim: Option<Claim>,
    outcome: anyhow::Result<Outcome>,
}

impl Drain {
    pub(super) fn new(
        miner: Miner,
        saved: SavedPosition,
        concurrency: usize,
        is_ordered: bool,
    ) -> Self {
        let (in_flight, gap) = (FuturesUnordered::new(), FuturesUnordered::new());
        Self { miner, saved, concurrency, is_ordered, schedule: Schedule::new(), in_flight, gap }
    }

    /// Runs until the source ends or a signal arrives, and saves the position. Returns the signal.
    pub(super) async fn run(
        mut self,
        mut inputs: mpsc::Receiver<anyhow::Result<Input>>,
        report: &mut Report,
        shutdown: &mut Shutdown,
    ) -> anyhow::Result<Option<StopSignal>> {
        // If the source fails, the records that it has delivered are finished first.
        let mut result = None;
        // The input that waits for a backup, and whether that was said.
        let mut waiting = None;
        let mut has_noted = false;
        let mut ticks = tokio::time::interval(TICK);
        while result.is_none() || !self.in_flight.is_empty() {
            let is_open = result.is_none() && waiting.is_none();
            let wants_input = is_open && self.gap.is_empty() && self.schedule.wants_more();
            tokio::select! {
                Some(finished) = self.in_flight.next() => self.finish(finished, report)?,
                Some(published) = self.gap.next() => published?,
                input = inputs.recv(), if wants_input => match input {
                    Some(Ok(input)) => waiting = Some(input),
                    Some(Err(error)) => result = Some(Err(error)),
                    None => result = Some(Ok(None)),
                },
                signal = shutdown.recv() => {
                    return self.stop(report, shutdown).await.map(|()| Some(signal));
                }
                _ = ticks.tick() => {
                    report.show();
                    self.saved.save_if_done()?;
                }
            }
            if let Some(input) = waiting.take() {
                if let Ok(_lock) = self.saved.exclude_backup() {
                    has_noted = false;
                    self.take(input, report)?;
                } else {
                    waiting = Some(input);
                    if !std::mem::replace(&mut has_noted, true) {
                        report.note("waiting for a backup to finish");
                    }
                }
            }
            self.start_jobs();
        }
        self.saved.save()?;
        result.unwrap_or(Ok(None))
    }

    fn take(&mut self, input: Input, report: &mut Report) -> anyhow::Result<()> {
        let last_event = self.miner.last_event();
        let (started, records) = match input {
            Input::Fresh(records, span) => {
                (self.saved.begin(*span, &records, last_event)?, records)
            }
            Input::Resumed(mut records, from) => {
                (self.saved.resume(from, &mut records, last_event)?, records)
            }
            Input::Gap(gap) => {
                report.warn(&gap);
                let miner = self.miner.clone();
                self.gap.push(Box::pin(async move { miner.report_gap(&gap).await }));
                return Ok(());
            }
            Input::Unfinished(warning) => {
                report.warn(&warning);
                return Ok(());
            }
        };
        let started = Rc::new(started);
        for record in records {
            let command = record.command.as_ref().ok();
            if let Some(doubt) = command.and_then(|command| command.doubt) {
                report.doubt(record.position, doubt);
            }
            let claim =
                command.filter(|_| self.is_ordered).map(|command| Claim::of(&command.target));
            self.schedule.push(claim, Job { record, started: Rc::clone(&started) });
        }
        Ok(())
    }

    fn start_jobs(&mut self) {
        while self.in_flight.len() < self.concurrency
            && let Some((claim, Job { record, started })) = self.schedule.pop()
        {
            let (miner, position) = (self.miner.clone(), record.position);
            self.in_flight.push(Box::pin(async move {
                let outcome = miner.mine(record, &started).await;
                Finished { span: started.from, position, claim, outcome }
            }));
        }
    }

    fn finish(&mut self, finished: Finished, report: &mut Report) -> anyhow::Result<()> {
        let Finished { span, position, claim, outcome } = finished;
        let line = position.line + 1;
        let outcome = outcome
            .with_context(|| format!("stopped at line {line}; the next run resumes there"))?;
        report.count(position, &outcome);
        self.saved.finish(span, position);
        claim.into_iter().for_each(|claim| self.schedule.finish(claim));
        Ok(())
    }

    /// Waits for the requests in flight, for up to [`GRACE`] or until another signal arrives.
    async fn stop(mut self, report: &mut Report, shutdown: &mut Shutdown) -> anyhow::Result<()> {
        let deadline = tokio::time::Instant::now() + GRACE;
        while let Ok(Ok(Some(finished))) =
            shutdown.or(tokio::time::timeout_at(deadline, self.in_flight.next())).await
        {
            self.finish(finished, report)?;
        }
        match self.in_flight.len() {
            0 => self.saved.pause(),
            left => report.note(format_args!(
                "{} no outcome yet",
                count(left, "request in flight has", "requests in flight have")
            )),
        }
        if let (false, Some((_, job))) = (self.saved.is_saved(), self.schedule.pop()) {
            let line = job.record.position.line + 1;
            report.warn(&format!(
                "line {line} is the first that was read from the pipe and not sent"
            ));
        }
        self.saved.save()
    }
}

const TICK: Duration = Duration::from_millis(500);
/// Time that a stop waits for requests in flight. It is below the stop timeouts of systemd and
/// Kubernetes.
const GRACE: Duration = Duration::from_secs(20);
