//! The adapter for openraft. No other module names that crate, and none of its types reaches a file
//! or the network.
//!
//! openraft only replicates here. Elections are triggered by `election`, because openraft has no
//! pre-vote, its leaders never step down, and its heartbeats queue behind data.

mod convert;
mod log_store;
mod network;
mod progress;
mod state_machine;
#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests;
mod timing;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, VoteRequest};
use openraft::{ChangeMembers, Config, RaftMetrics, ServerState, SnapshotPolicy};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::cluster::entry::{Command, LogPosition, LogRecord, Vote};
use crate::cluster::history::{REPLACE, check_not_diverged};
use crate::cluster::log::RaftLog;
use crate::cluster::mark::Mark;
use crate::cluster::message::{Append, Appended, Ballot};
use crate::cluster::platform::Platform;
use crate::cluster::raft::convert::{Location, Types};
use crate::cluster::raft::log_store::LogStore;
use crate::cluster::raft::network::Network;
use crate::cluster::raft::progress::Progress;
pub(super) use crate::cluster::raft::progress::TransferKind;
use crate::cluster::raft::state_machine::StateMachine;
use crate::cluster::raft::timing::Timing;
use crate::cluster::roster::{MemberId, Peer, Roster};
use crate::cluster::slots::{self, Slots};

/// A running Raft instance.
pub(super) struct Raft {
    raft: openraft::Raft<Types>,
    metrics: watch::Receiver<RaftMetrics<MemberId, Location>>,
    storage: Arc<RaftStorage>,
}

/// A member's Raft files, and the state that the parts of the adapter share.
pub(super) struct RaftStorage {
    pub(super) platform: Platform,
    pub(super) log: RaftLog,
    /// The highest format level that the member supports.
    level: u32,
    mark_file: Mutex<Slots<Mark>>,
    applied: Mutex<Mark>,
    saved: watch::Sender<Mark>,
    pub(super) timing: Timing,
    pub(super) progress: Progress,
    is_silent: AtomicBool,
    catch_up: Mutex<CatchUp>,
    /// The reason why the member must stop, apart from openraft's own errors.
    failure: watch::Sender<Option<String>>,
}

/// [CLU-33] A member's way from its start to the point where its disk is known to be current.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CatchUp {
    /// It has not heard from a leader that has committed an entry.
    Started,
    /// It may have acknowledged entries up to this one before its start.
    Until(LogPosition),
    Done,
}

/// The state of Raft at one moment.
pub(super) struct RaftView {
    pub(super) vote: Vote,
    pub(super) is_leader: bool,
    /// The newest roster in the log, committed or not.
    pub(super) roster: Roster,
    pub(super) roster_index: Option<u64>,
}

/// A change of the roster.
pub(super) enum RosterChange {
    AddLearner(Peer),
    /// Makes learners vote. Also finishes a change that an earlier leader began.
    Promote(BTreeSet<MemberId>),
    RemoveVoter(MemberId),
    RemoveLearner(MemberId),
    /// Replaces a member's address. openraft then restarts the replication to every member.
    SetAddress(Peer),
}

/// The result of a command that was committed and applied.
pub(super) struct Applied {
    pub(super) index: u64,
    /// Whether it added entries to the journal.
    pub(super) is_journalled: bool,
}

/// Returns the mark in a member's Raft directory, if one was ever saved. The member may be running.
pub fn saved_mark(directory: &Path) -> io::Result<Option<Mark>> {
    slots::read(directory, MARK)
}

impl RaftStorage {
    /// Opens or creates the files. `initial` is the mark to start from if none was saved. Blocks on
    /// the disk.
    pub(super) fn open(
        platform: Platform,
        file_bytes: u64,
        level: u32,
        initial: Mark,
    ) -> io::Result<Self> {
        check_not_diverged(&*platform.disk)?;
        let log = RaftLog::open(Arc::clone(&platform.disk), file_bytes)?;
        let (mark_file, mark) = Slots::open(&*platform.disk, MARK)?;
        let mark = match mark {
            Some(mark) => mark,
            None => mark_file.save(&initial).map(|()| initial)?,
        };
        mark.check_level(level)?;
        let entries = platform.journal.health().entries;
        if entries < mark.next {
            return Err(io::Error::other(format!(
                "the journal has {entries} entries, but had {} earlier; {REPLACE}",
                mark.next
            )));
        }
        Ok(Self {
            platform,
            log,
            level,
            mark_file: Mutex::new(mark_file),
            applied: Mutex::new(mark.clone()),
            saved: watch::Sender::new(mark),
            timing: Timing::default(),
            progress: Progress::default(),
            is_silent: AtomicBool::new(false),
            catch_up: Mutex::new(CatchUp::Started),
            failure: watch::Sender::new(None),
        })
    }

    /// Reads from the state after the last applied entry.
    pub(super) fn applied<T>(&self, read: impl FnOnce(&Mark) -> T) -> T {
        read(&self.applied.lock())
    }

    /// Stops or resumes sending entries and heartbeats.
    pub(super) fn set_silent(&self, is_silent: bool) {
        self.is_silent.store(is_silent, Ordering::Relaxed);
    }

    /// Whether the member may still lack entries that it acknowledged before its start.
    pub(super) fn is_catching_up(&self) -> bool {
        *self.catch_up.lock() != CatchUp::Done
    }

    pub(super) fn set_caught_up(&self) {
        *self.catch_up.lock() = CatchUp::Done;
    }

    /// Records that the log equals that of the sender of `append` up to `through`.
    fn advance(&self, append: &Append, through: Option<LogPosition>) {
        let mut catch_up = self.catch_up.lock();
        // A new leader knows what is committed only once it has committed an entry itself.
        let committed = append.committed.filter(|it| append.vote.made(*it));
        if let (CatchUp::Started, Some(committed)) = (*catch_up, committed) {
            *catch_up = CatchUp::Until(committed);
        }
        if matches!(*catch_up, CatchUp::Until(end) if through >= Some(end)) {
            *catch_up = CatchUp::Done;
        }
    }

    /// Stops the member. The first reason is the one that is reported.
    pub(super) fn fail(&self, reason: String) {
        self.failure.send_if_modified(|first| first.is_none() && first.replace(reason).is_none());
    }

    pub(super) fn has_failed(&self) -> bool {
        self.failure.borrow().is_some()
    }

    /// Runs `job`, which may block on the disk.
    pub(super) async fn blocking<T: Send + 'static>(
        self: &Arc<Self>,
        job: impl FnOnce(&Self) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let storage = Arc::clone(self);
        self.platform.blocking(move || job(&storage)).await
    }
}

impl Raft {
    /// Starts Raft on the current runtime.
    pub(super) async fn start(id: MemberId, storage: Arc<RaftStorage>) -> io::Result<Self> {
        let config = Config {
            enable_elect: false,
            heartbeat_interval: HEARTBEAT_MS,
            // Without elections, these only bound a vote request and a follower's lease.
            election_timeout_min: LEASE_MS - HEARTBEAT_MS,
            election_timeout_max: LEASE_MS,
            snapshot_policy: SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: u64::MAX / 2,
            ..Config::default()
        };
        let config = Arc::new(config.validate().map_err(io::Error::other)?);
        let network = Network(Arc::clone(&storage));
        let log = LogStore { id, storage: Arc::clone(&storage), awaits_mark: true };
        let machine = StateMachine(Arc::clone(&storage));
        let raft = openraft::Raft::new(id, config, network, log, machine).await;
        let raft = raft.map_err(io::Error::other)?;
        Ok(Self { metrics: raft.metrics(), raft, storage })
    }

    /// Makes `first` the only member of a new cluster.
    pub(super) async fn found(&self, first: Peer) -> io::Result<()> {
        self.raft.initialize(BTreeMap::from([Location::of(first)])).await.map_err(io::Error::other)
    }

    pub(super) const fn storage(&self) -> &Arc<RaftStorage> {
        &self.storage
    }

    pub(super) fn view(&self) -> RaftView {
        let metrics = self.metrics.borrow();
        RaftView {
            vote: metrics.vote.into(),
            is_leader: metrics.state == ServerState::Leader,
            roster: metrics.membership_config.membership().into(),
            roster_index: metrics.membership_config.log_id().map(|it| it.index),
        }
    }

    /// Returns a future that waits until the vote, the role or the roster changes.
    pub(super) fn changed(&self) -> impl Future<Output = ()> + use<> {
        let mut metrics = self.raft.server_metrics();
        metrics.mark_unchanged();
        async move {
            if metrics.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Waits until Raft has stopped, and returns the reason.
    pub(super) async fn stopped(&self) -> String {
        let mut metrics = self.metrics.clone();
        // Metrics change with every entry, so do not wake up for them.
        loop {
            let failure = metrics.borrow_and_update().running_state.clone().err();
            match self.storage.failure.borrow().clone().or(failure.map(|it| it.to_string())) {
                Some(failure) => return failure,
                None if metrics.has_changed().is_err() => return "Raft has stopped".to_owned(),
                None => {}
            }
            sleep(FAILURE_POLL).await;
        }
    }

    /// Commits and applies a command.
    ///
    /// After any error the command may still be committed later. The call may also never return.
    pub(super) async fn commit(&self, command: Command) -> io::Result<Applied> {
        let written = self.raft.client_write(command).await.map_err(io::Error::other)?;
        Ok(Applied { index: written.log_id.index, is_journalled: written.data })
    }

    /// Commits a change of the roster, with the same caveats as [`Self::commit`].
    pub(super) async fn change(&self, change: RosterChange) -> io::Result<()> {
        let change = match change {
            RosterChange::AddLearner(peer) => ChangeMembers::AddNodes([Location::of(peer)].into()),
            RosterChange::Promote(ids) => ChangeMembers::AddVoterIds(ids),
            RosterChange::RemoveVoter(id) => ChangeMembers::RemoveVoters([id].into()),
            RosterChange::RemoveLearner(id) => ChangeMembers::RemoveNodes([id].into()),
            RosterChange::SetAddress(peer) => ChangeMembers::SetNodes([Location::of(peer)].into()),
        };
        self.raft.change_membership(change, false).await.map(drop).map_err(io::Error::other)
    }

    pub(super) async fn elect(&self) -> io::Result<()> {
        self.raft.trigger().elect().await.map_err(io::Error::other)
    }

    /// Starts saving the current mark, if it has changed.
    pub(super) async fn save_mark(&self) -> io::Result<()> {
        if self.storage.applied(|mark| mark.applied) > self.storage.saved.borrow().applied {
            self.raft.trigger().snapshot().await.map_err(io::Error::other)?;
        }
        Ok(())
    }

    /// Removes all applied entries from the log, and overwrites them.
    pub(super) async fn purge(&self) -> io::Result<()> {
        let mut metrics = self.metrics.clone();
        let through = self.storage.applied(|mark| mark.applied);
        // openraft ignores either request while it is not ready for it.
        while let Some(through) = through.filter(|it| self.storage.log.purged() < Some(*it)) {
            let saved = metrics.borrow_and_update().snapshot.map(LogPosition::from);
            let requested = match saved >= Some(through) {
                true => self.raft.trigger().purge_log(through.index).await,
                false => self.raft.trigger().snapshot().await,
            };
            requested.map_err(io::Error::other)?;
            sleep(PURGE_POLL).await;
        }
        self.storage.blocking(|storage| storage.log.scrub()).await
    }

    /// Appends `records`, which came in a message of `bytes` bytes.
    pub(super) async fn append(
        &self,
        append: Append,
        mut records: Vec<LogRecord>,
        bytes: u64,
    ) -> io::Result<Appended> {
        if !records.is_empty() && !self.accepts(&append, bytes) {
            // The request still delivers the commit index. The delay slows the leader's retries.
            records.clear();
            sleep(Duration::from_millis(HEARTBEAT_MS)).await;
        }
        let last = records.last().map(|record| record.position).or(append.previous);
        let request = AppendEntriesRequest {
            vote: append.vote.into(),
            prev_log_id: append.previous.map(Into::into),
            leader_commit: append.committed.map(Into::into),
            entries: records.into_iter().map(convert::decode).collect::<io::Result<_>>()?,
        };
        let appended = match self.raft.append_entries(request).await.map_err(io::Error::other)? {
            AppendEntriesResponse::Success => Appended::Through(last),
            AppendEntriesResponse::PartialSuccess(last) => Appended::Through(last.map(Into::into)),
            AppendEntriesResponse::Conflict => Appended::Conflict,
            AppendEntriesResponse::HigherVote(vote) => Appended::HigherVote(vote.into()),
        };
        if let Appended::Through(through) = appended {
            self.storage.advance(&append, through);
        }
        Ok(appended)
    }

    /// Whether the member can take `bytes` more. openraft does not even vote while it waits for
    /// disk space, and it loads all committed entries that are not applied into memory.
    fn accepts(&self, append: &Append, bytes: u64) -> bool {
        let RaftStorage { log, platform, .. } = &*self.storage;
        let next = |position: Option<LogPosition>| position.map_or(0, |it| it.index + 1);
        let committed = next(append.committed).min(next(append.previous));
        let backlog = log.bytes(next(self.storage.applied(|mark| mark.applied))..committed);
        backlog < BACKLOG_MAX && log.space_for(bytes) <= platform.journal.health().room
    }

    pub(super) async fn vote(&self, vote: Vote, last: Option<LogPosition>) -> io::Result<Ballot> {
        let request = VoteRequest::new(vote.into(), last.map(Into::into));
        let response = self.raft.vote(request).await.map_err(io::Error::other)?;
        let (vote, last) = (response.vote.into(), response.last_log_id.map(Into::into));
        Ok(Ballot { vote, is_granted: response.vote_granted, last })
    }

    /// Continues from a leader's mark, which the journal must cover. Returns the member's vote.
    pub(super) async fn install(&self, vote: Vote, mark: Mark) -> io::Result<Vote> {
        let installed = self.raft.install_full_snapshot(vote.into(), convert::snapshot(mark)).await;
        Ok(installed.map_err(io::Error::other)?.vote.into())
    }

    pub(super) async fn stop(&self) {
        // Raft may have failed already, or be stuck on the disk.
        let _stopped = timeout(STOP_TIMEOUT, self.raft.shutdown()).await;
    }
}

/// Name of the file with the saved mark.
pub const MARK: &str = "applied";
/// Interval of heartbeats. openraft also abandons an append request after this time.
const HEARTBEAT_MS: u64 = 100;
/// Time after an append for which a member rejects vote requests.
pub(super) const LEASE_MS: u64 = 1_000;
/// Size of the committed entries that a follower may have left to apply, in bytes.
const BACKLOG_MAX: u64 = 32 << 20;
const PURGE_POLL: Duration = Duration::from_millis(20);
const FAILURE_POLL: Duration = Duration::from_millis(100);
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
