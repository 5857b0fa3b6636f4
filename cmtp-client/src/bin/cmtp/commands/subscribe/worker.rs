//! `cmtp sub --group`: processes the events of a group.

mod job;

use std::collections::{HashSet, VecDeque};
use std::mem;
use std::time::Duration;

use anyhow::anyhow;
use clap::Args;
use cmtp_client::program::Shutdown;
use cmtp_client::{Delivery, Event, Group, Member};
use futures::future::{LocalBoxFuture, OptionFuture};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};

use crate::channels::{check_group_write, print_event};
use crate::output;
use crate::rejection::failed;
use crate::remote::Stopped;
use crate::terminal::{printable, say};

/// The options for processing a group's events.
#[derive(Args)]
pub(crate) struct WorkerArgs {
    /// Run this shell command for each event, with the event on standard input and its number in
    /// CMTP_EVENT.
    #[arg(long, value_name = "COMMAND", requires = "group")]
    run: Option<String>,
    /// Number of events to process at once, 1 to 1000.
    #[arg(long, value_name = "NUMBER", requires = "group", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=1000))]
    concurrency: u16,
    /// Make an event a dead letter after this many tries. A try that kills the member counts too.
    #[arg(long, value_name = "NUMBER", requires = "run", default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..))]
    tries: u64,
}

/// The options of `cmtp sub` that a [`Worker`] needs.
#[derive(Clone, Copy)]
pub(crate) struct WorkerConfig<'a> {
    pub(crate) args: &'a WorkerArgs,
    /// Number of events after which the worker exits.
    pub(crate) count: Option<u64>,
    pub(crate) json: bool,
}

/// A member of a group. An event moves from `queued` through `jobs` and `finished` to `report`.
pub(crate) struct Worker<'a> {
    args: &'a WorkerArgs,
    json: bool,
    group: Group,
    queued: VecDeque<Event>,
    /// Dropping a job kills its processes.
    jobs: FuturesUnordered<LocalBoxFuture<'a, Result<Finished, Stopped>>>,
    finished: Vec<Finished>,
    /// The writes in flight. They run beside the stream, which must be read to notice that claims
    /// are lost.
    report: Option<LocalBoxFuture<'static, Result<(), Stopped>>>,
    member: Member,
    /// The events that are not yet in a report. After a seek the node delivers them again.
    unreported: HashSet<u64>,
    /// Whether the most recently started job must run alone.
    is_isolated: bool,
    /// Number of events that `--count` still allows.
    left: Option<u64>,
    /// The reason that the member accepts no more events.
    stop: Option<Stopped>,
}

/// An event that was processed.
struct Finished {
    sequence: u64,
    verdict: Verdict,
}

enum Verdict {
    Done,
    Failed { tries: u64, reason: String },
    Dead(String),
}

impl<'a> Worker<'a> {
    pub(crate) fn join(group: Group, config: WorkerConfig<'a>) -> Self {
        let WorkerConfig { args, count, json } = config;
        if args.run.is_some() {
            job::reserve_files(args.concurrency);
        }
        Self {
            args,
            json,
            member: group.join(args.concurrency),
            group,
            queued: VecDeque::new(),
            jobs: FuturesUnordered::new(),
            finished: Vec::new(),
            report: None,
            unreported: HashSet::new(),
            is_isolated: false,
            left: count,
            stop: None,
        }
    }

    /// Processes events until `--count` is reached or the member is stopped.
    ///
    /// Running jobs are finished and reported first.
    pub(crate) async fn run(mut self, shutdown: &mut Shutdown) -> Result<(), Stopped> {
        loop {
            self.start_queued();
            let accepts_more = self.accepts_more();
            // Events that have arrived together are acknowledged together.
            if self.report.is_none()
                && !self.finished.is_empty()
                && !(accepts_more && self.member.is_at_hand())
            {
                self.finished.iter().for_each(|it| _ = self.unreported.remove(&it.sequence));
                let finished = mem::take(&mut self.finished);
                self.report = Some(report(self.group.clone(), finished).boxed_local());
                continue;
            }
            if !accepts_more && self.is_idle() {
                return match self.stop {
                    Some(failure) => Err(failure),
                    None => Ok(()),
                };
            }
            // Joining again before a report has arrived would fetch its events a second time.
            let may_read = self.member.is_joined() || self.report.is_none();
            let reads = !self.jobs.is_empty() || accepts_more && may_read;
            tokio::select! {
                biased;
                signal = shutdown.recv() => {
                    if matches!(self.stop, Some(Stopped::Signal(_))) {
                        self.kill_jobs(&format!("{signal} came as a second signal"));
                        return Err(signal.into());
                    }
                    if !self.jobs.is_empty() {
                        say!("cmtp: {signal}: waiting for running jobs; a second signal kills them");
                    }
                    self.stop = Some(signal.into());
                }
                delivery = self.member.next(), if reads => self.receive(delivery?),
                Some(finished) = self.jobs.next() => self.finish(finished?).await,
                Some(reported) = OptionFuture::from(self.report.as_mut()) => {
                    self.report = None;
                    reported?;
                }
            }
        }
    }

    fn accepts_more(&self) -> bool {
        self.stop.is_none() && self.left != Some(0)
    }

    fn is_idle(&self) -> bool {
        self.jobs.is_empty() && self.finished.is_empty() && self.report.is_none()
    }

    fn receive(&mut self, delivery: Delivery) {
        match delivery {
            Delivery::Event(event) => {
                if self.unreported.insert(event.sequence()) {
                    self.queued.push_back(event);
                }
            }
            Delivery::ClaimsLost(cause) => {
                self.kill_jobs(&printable(&cause));
                self.queued.clear();
                // Handing an event back now would end another member's claim.
                self.finished.retain(|it| matches!(it.verdict, Verdict::Done));
                self.unreported = self.finished.iter().map(|it| it.sequence).collect();
            }
        }
    }

    /// [GRP-12] A job must not outlive its claim.
    fn kill_jobs(&mut self, cause: &str) {
        let killed = mem::take(&mut self.jobs).len() as u64;
        self.left = self.left.map(|left| left + killed);
        match killed {
            0 => {}
            1 => say!("cmtp: killed 1 job, whose event stays in the group: {cause}"),
            _ => say!("cmtp: killed {killed} jobs, whose events stay in the group: {cause}"),
        }
    }

    fn start_queued(&mut self) {
        while self.accepts_more()
            && let Some(event) = self.queued.pop_front()
        {
            let verdict = match &self.args.run {
                None => match self.print(&event) {
                    Ok(()) => Some(Verdict::Done),
                    Err(error) => return self.stop = Some(error.into()),
                },
                Some(_) if event.is_erased() => Some(Verdict::Done),
                Some(_) if self.args.is_fatal(&event) => Some(Verdict::Dead(FATAL.to_owned())),
                Some(_) if !self.can_start(&event) => return self.queued.push_front(event),
                Some(command) => {
                    self.start_job(command, &event);
                    None
                }
            };
            let sequence = event.sequence();
            self.finished.extend(verdict.map(|verdict| Finished { sequence, verdict }));
            self.left = self.left.map(|left| left - 1);
        }
    }

    fn print(&self, event: &Event) -> anyhow::Result<()> {
        if print_event(event, self.json)? { Ok(()) } else { Err(output_closed(event.sequence())) }
    }

    fn can_start(&self, event: &Event) -> bool {
        match self.args.is_suspect(event) {
            true => self.is_idle(),
            false if self.is_isolated => self.jobs.is_empty(),
            false => self.jobs.len() < self.args.concurrency.into(),
        }
    }

    fn start_job(&mut self, command: &'a str, event: &Event) {
        self.is_isolated = self.args.is_suspect(event);
        let announce = self.is_isolated.then(|| self.group.clone());
        let (sequence, tries) = (event.sequence(), event.tries());
        let input = if self.json { format!("{}\n", event.json()).into() } else { event.data() };
        let job = async move {
            if let Some(group) = announce {
                group.start(&[sequence]).await.map_err(|error| Stopped::Failed(failed(error)))?;
            }
            let failure = job::run(command, sequence, input).await?;
            let verdict = failure.map_or(Verdict::Done, |reason| Verdict::Failed { tries, reason });
            Ok(Finished { sequence, verdict })
        };
        self.jobs.push(job.boxed_local());
    }

    async fn finish(&mut self, Finished { sequence, verdict }: Finished) {
        let verdict = match verdict {
            // Every later job would fail in the same way, and fill the dead letters.
            Verdict::Failed { .. } if output::is_closed().await => {
                self.stop.get_or_insert_with(|| output_closed(sequence).into());
                return;
            }
            // A service manager may have sent its stop signal to the job too, so a member that
            // stops buries nothing.
            Verdict::Failed { tries, reason }
                if tries >= self.args.tries && self.stop.is_none() =>
            {
                Verdict::Dead(reason)
            }
            verdict => verdict,
        };
        self.finished.push(Finished { sequence, verdict });
    }
}

impl WorkerArgs {
    /// Whether this is the last try of an event that may have killed a member.
    ///
    /// A lost delivery proves little: the member may have died of another event, or never started
    /// this one. So the last try runs alone, after the node has been told.
    fn is_suspect(&self, event: &Event) -> bool {
        event.lost() > 0 && event.tries().saturating_add(event.lost()) >= self.tries
    }

    /// [GRP-8] Whether that last try was lost too.
    fn is_fatal(&self, event: &Event) -> bool {
        event.json()["abandoned"] == true && event.tries().saturating_add(event.lost()) > self.tries
    }
}

/// Reports the results of events to the node.
async fn report(group: Group, finished: Vec<Finished>) -> Result<(), Stopped> {
    let done = finished.iter().filter(|it| matches!(it.verdict, Verdict::Done));
    for done in done.map(|it| it.sequence).collect::<Vec<_>>().chunks(EVENTS_MAX) {
        check_group_write(&group, group.ack(done).await)?;
    }
    for Finished { sequence, verdict } in finished {
        match verdict {
            Verdict::Done => {}
            Verdict::Failed { tries, .. } => {
                check_group_write(&group, group.nack(&[sequence], pause(tries)).await)?;
            }
            Verdict::Dead(reason) => {
                say!("event {sequence} is a dead letter: {reason}");
                check_group_write(&group, group.bury(&[sequence], &reason).await)?;
            }
        }
    }
    Ok(())
}

fn output_closed(event: u64) -> anyhow::Error {
    anyhow!(
        "standard output is closed because its reader has exited; event {event} stays in the group"
    )
}

/// Returns the exponential backoff before the next try.
fn pause(tries: u64) -> Duration {
    let seconds = 1_u64 << tries.saturating_sub(1).min(8);
    Duration::from_secs(seconds)
}

/// The reason of a dead letter whose job never ended.
const FATAL: &str = "its member was killed or disconnected while the job ran";
/// Maximum number of events in one write.
const EVENTS_MAX: usize = 1000;
