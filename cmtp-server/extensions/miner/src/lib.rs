//! The miner, which sends the requests in a file, pipe or channel, and publishes the outcome of each.
//!
//! It is a client of a running node, and uses the client's core but no crate of the server. It never
//! reads the node's keys or journal, and gets its tokens from a [`Connect`] function.
//!
//! Start from [`Queue`] and [`Options`].

mod access;
mod cursor;
mod drain;
mod events;
mod order;
mod outcome;
mod parse;
mod records;
mod report;
mod rotation;
mod saved_position;
mod send;
mod source;
mod tail;

use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
use cmtp_base::program::{Shutdown, StopSignal};
use cmtp_codec::Scope;
use tokio::sync::mpsc;

use crate::access::Access;
pub use crate::access::Connect;
use crate::drain::Drain;
use crate::outcome::{Miner, Outcomes};
use crate::report::Report;
pub use crate::report::{Counts, Note, Summary};
use crate::saved_position::SavedPosition;
use crate::send::Sender;
use crate::source::{Plan, Source};

/// A source of requests, and the channel for their outcomes.
pub struct Queue {
    source: Source,
    outcomes: Outcomes,
}

/// The settings of a run.
pub struct Options {
    /// The node's data directory, which is passed to `connect`.
    pub data: PathBuf,
    /// The source of channels to the node.
    pub connect: Connect,
    /// The directory of the saved positions.
    pub positions: PathBuf,
    /// The file that exists if a restore has lost the positions.
    pub lost_marker: PathBuf,
    /// The rights of the requests.
    pub lines_scope: Scope,
    /// The miner's own rights: to read [`Queue::read_targets`], and to write [`Queue::write_target`].
    pub own_scope: Scope,
    /// Whether a write without a body may delete its key.
    pub allows_deletes: bool,
    /// Maximum number of requests in flight, at least 1.
    pub concurrency: usize,
    /// Time to wait for the response to a read.
    pub timeout: Duration,
    /// Whether to wait for more input at the end of a file or named pipe.
    pub follow: bool,
    /// The line or event to start at instead of the saved position, counted from 1.
    pub from: Option<u64>,
    /// Whether a last line without a line ending is known to be whole.
    pub is_complete: bool,
    /// Whether requests to one target stay in order if one of them is a write.
    pub is_ordered: bool,
    /// Whether to copy response bodies into the outcomes.
    pub keeps_bodies: bool,
    /// The receiver of warnings and progress lines.
    pub note: Note,
}

/// The way that a run ended. It is exhaustive, because each case needs an exit code.
#[derive(Clone, Copy, Debug)]
pub enum Ending {
    /// The miner reached the end of the queue.
    Finished(Summary),
    /// A signal stopped the miner.
    Stopped(StopSignal),
}

impl Queue {
    /// Resolves `queue`, which is `-`, a channel or a path, and the channel named `outcomes`.
    ///
    /// # Errors
    /// If a name is invalid, the file can't be opened, or both name the same channel.
    pub fn find(queue: &str, outcomes: &str) -> anyhow::Result<Self> {
        let outcomes = Outcomes::on(outcomes)?;
        let source = Source::find(queue)?;
        if let Source::Events(channel) = &source {
            ensure!(
                *channel != outcomes.followed,
                "the outcomes would be read as requests; choose another channel with --outcomes"
            );
        }
        Ok(Self { source, outcomes })
    }

    /// Returns the targets of the channels that the miner reads.
    pub fn read_targets(&self) -> Vec<String> {
        let mut targets = vec![self.outcomes.followed.target().to_owned()];
        if let Source::Events(channel) = &self.source {
            targets.push(channel.target().to_owned());
        }
        targets
    }

    /// Returns the target that the miner publishes the outcomes to.
    pub fn write_target(&self) -> String {
        self.outcomes.published.target().to_owned()
    }

    /// Sends the requests until the queue ends or a stop signal arrives.
    ///
    /// Once reading has begun, `summarize` gets the totals at the end, even if the run fails.
    ///
    /// # Errors
    /// If the queue, its saved position or the node is unusable, or `summarize` fails.
    pub async fn mine(
        self,
        options: Options,
        summarize: impl FnOnce(Summary) -> anyhow::Result<()>,
    ) -> anyhow::Result<Ending> {
        let Self { source, outcomes } = self;
        let name = source.name();
        let mut shutdown = Shutdown::listen()?;
        let saved = SavedPosition::open(&options.positions, &source.saved_names())?;
        let lost = &options.lost_marker;
        ensure!(
            options.from.is_some() || !saved.is_saved() || saved.last().is_some() || !lost.exists(),
            "a restore from an archive has lost any position in {name}; pass --from with the line after the last \
             outcome, or 1 for a new queue. Once all queues are resumed, delete {}",
            lost.display()
        );
        let access = Arc::new(options.access(&options.own_scope)?);
        let lines = Rc::new(Sender {
            access: options.access(&options.lines_scope)?,
            timeout: options.timeout,
            keeps_bodies: options.keeps_bodies,
            allows_deletes: options.allows_deletes,
        });
        let miner = Miner::begin(Arc::clone(&access), Rc::clone(&lines), outcomes, &name, &saved);
        let result = match shutdown.or(miner).await {
            Ok(Ok(miner)) => {
                let (sender, inputs) = mpsc::channel(1);
                let size = if options.follow { None } else { source.size() };
                let mut report = Report::new(size, options.note);
                source.read(options.plan(&saved), Arc::clone(&access), sender);
                let drain = Drain::new(miner, saved, options.concurrency, options.is_ordered);
                let result = drain.run(inputs, &mut report, &mut shutdown).await;
                let summary = report.finish();
                match (result, summarize(summary)) {
                    (Err(error), _) | (_, Err(error)) => Err(error),
                    (Ok(Some(signal)), Ok(())) => Ok(Ending::Stopped(signal)),
                    (Ok(None), Ok(())) => Ok(Ending::Finished(summary)),
                }
            }
            Ok(Err(error)) => Err(error),
            Err(signal) => Ok(Ending::Stopped(signal)),
        };
        let close = async { tokio::join!(lines.close(), async { access.channel().close().await }) };
        let _node_is_gone = tokio::time::timeout(CLOSE_TIMEOUT, close).await;
        result
    }
}

impl Options {
    fn access(&self, scope: &Scope) -> anyhow::Result<Access> {
        Access::new(self.connect, &self.data, scope.clone())
    }

    fn plan(&self, saved: &SavedPosition) -> Plan {
        Plan {
            unfinished: saved.unfinished(),
            last: saved.last(),
            from: self.from,
            follow: self.follow,
            is_complete: self.is_complete,
        }
    }
}

/// Time allowed for the node to confirm that a connection is closed.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);
