//! An epoch: the period in which one leader decides all writes.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::clock::micros;
use crate::cluster::consensus::Consensus;
use crate::cluster::election::Role;
use crate::cluster::entry::{Command, Proposal};

/// The right to append to the journal. Clones share it.
///
/// Raft's term is not a sufficient fence, because a leader that went silent may resume in the same
/// term. An epoch ends when its member stops leading, or when the outcome of a proposal is unknown.
#[derive(Clone)]
pub struct Epoch {
    pub(super) consensus: Arc<Consensus>,
    number: u64,
    ended: CancellationToken,
    /// The wall clock minus the uptime when the clock was last found right, in microseconds.
    clock_offset: Arc<AtomicU64>,
}

/// The reason why a proposal is not known to be in the journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// It was never given to Raft.
    #[error("this member no longer leads the cluster")]
    NotLeader,
    /// Another leader may still commit it.
    #[error("this member stopped leading before it knew the outcome")]
    Unknown,
}

impl Consensus {
    /// [CLU-6] Waits until this member leads, and starts an epoch. The journal then has every entry
    /// that was ever committed.
    pub async fn lead(self: &Arc<Self>) -> Epoch {
        loop {
            // `self` owns the sender, so the channel cannot close.
            drop(self.role().wait_for(|role| *role == Role::Leader).await);
            if let Some(tenure) = self.election.tenure()
                && let Some(Ok(begin)) =
                    tenure.run_until_cancelled(self.raft.commit(Command::Begin)).await
            {
                let ended = tenure.child_token();
                let clock_offset = Arc::new(self.clock_offset().into());
                return Epoch {
                    consensus: Arc::clone(self),
                    number: begin.index,
                    ended,
                    clock_offset,
                };
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn clock_offset(&self) -> u64 {
        self.platform().journal.health().time.wrapping_sub(micros(self.platform().clock.now()))
    }
}

impl Epoch {
    /// Returns the epoch's number, which is greater than that of every earlier one.
    pub const fn number(&self) -> u64 {
        self.number
    }

    pub const fn consensus(&self) -> &Arc<Consensus> {
        &self.consensus
    }

    pub fn end(&self) {
        self.ended.cancel();
    }

    pub fn has_ended(&self) -> bool {
        self.ended.is_cancelled()
    }

    pub async fn ended(&self) {
        self.ended.cancelled().await;
    }

    /// [CLU-11] Whether this member may send to clients: no later epoch can have started, and its clock
    /// has not jumped to a wrong time.
    pub fn has_lease(&self) -> bool {
        !self.has_ended() && self.consensus.has_lease() && !self.has_clock_failed()
    }

    /// [CLU-23] The rejection of a token waits for no commit. This runs for each datagram, so it
    /// compares the members' clocks only after a jump.
    fn has_clock_failed(&self) -> bool {
        let offset = self.consensus.clock_offset();
        if offset.abs_diff(self.clock_offset.load(Ordering::Relaxed)) < micros(CLOCK_JUMP) {
            return false;
        }
        let has_failed = self.required_successor().is_some();
        if !has_failed {
            self.clock_offset.store(offset, Ordering::Relaxed);
        }
        has_failed
    }

    /// Commits `count` journal entries at index `first`, and waits until this member has applied
    /// them. Any error ends the epoch.
    pub(crate) async fn propose(
        &self,
        first: u64,
        count: u64,
        body: Bytes,
    ) -> Result<(), ProposeError> {
        // [CLU-23] One entry with a time in the future would misdate all later ones.
        if self.required_successor().is_some() {
            self.end();
        }
        let proposal = Proposal { epoch: self.number, first, count, body };
        let applied = self.commit(self.consensus.raft.commit(Command::Propose(proposal))).await?;
        if !applied.is_journalled {
            self.end();
            return Err(ProposeError::Unknown);
        }
        Ok(())
    }

    /// Waits for a Raft operation for as long as the epoch lasts. Any error ends the epoch.
    pub(super) async fn commit<T>(
        &self,
        operation: impl Future<Output = io::Result<T>>,
    ) -> Result<T, ProposeError> {
        if self.has_ended() {
            return Err(ProposeError::NotLeader);
        }
        // [CLU-13] Even an error that names another leader does not mean that nothing happened.
        let Some(Ok(result)) = self.ended.run_until_cancelled(operation).await else {
            self.end();
            return Err(ProposeError::Unknown);
        };
        Ok(result)
    }

    /// [CLU-21] Whether this member and a majority have `bytes` of free disk space.
    pub(crate) fn has_room(&self, bytes: u64) -> bool {
        let (consensus, contacts) = (&self.consensus, self.consensus.contacts.all());
        // A member that has not reported yet gets the benefit of the doubt.
        let has_room = |id| contacts.get(&id).is_none_or(|it| it.report.health.room >= bytes);
        consensus.platform().journal.health().room >= bytes
            && consensus.raft.view().roster.has_majority(has_room)
    }
}

const CLOCK_JUMP: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
