//! openraft's view of the journal and the mark.

use std::io;
use std::sync::Arc;

use openraft::storage::RaftStateMachine;
use openraft::{
    Entry, LogId, RaftSnapshotBuilder, Snapshot, SnapshotMeta, StorageIOError, StoredMembership,
};
use tokio::time::Instant;

use crate::cluster::history::Differs;
use crate::cluster::mark::Mark;
use crate::cluster::raft::RaftStorage;
use crate::cluster::raft::convert::{self, Location, Types};
use crate::cluster::raft::log_store::Stored;
use crate::cluster::roster::MemberId;

#[derive(Clone)]
pub(super) struct StateMachine(pub(super) Arc<RaftStorage>);

impl RaftStorage {
    /// [CLU-7] Applies a committed entry. Returns whether it added entries to the journal.
    fn apply(&self, entry: Entry<Types>) -> io::Result<bool> {
        let (position, payload) = convert::payload(entry);
        let mut mark = self.applied.lock().clone();
        let proposal = mark.apply(position, payload);
        mark.check_level(self.level)?;
        if let Some(proposal) = &proposal {
            *self.timing.applying.lock() = Some(Instant::now());
            let applied = self.platform.journal.apply(proposal);
            *self.timing.applying.lock() = None;
            // [CLU-2] A majority has committed the proposal, so the journal is the one that is wrong.
            applied.map_err(|error| match Differs::of(&error) {
                Some(differs) => self.diverge(&differs.with_majority()),
                None => error,
            })?;
        }
        *self.applied.lock() = mark;
        Ok(proposal.is_some())
    }

    /// Saves `mark`, unless a later one was saved in the meantime.
    fn save(&self, mark: &Mark) -> io::Result<()> {
        // After a restart, the Raft log must restore whatever the journal has lost.
        self.platform.journal.sync()?;
        let file = self.mark_file.lock();
        if self.saved.borrow().applied <= mark.applied {
            file.save(mark)?;
            self.saved.send_replace(mark.clone());
        }
        Ok(())
    }
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotBuilder = Self;

    async fn applied_state(
        &mut self,
    ) -> Stored<(Option<LogId<MemberId>>, StoredMembership<MemberId, Location>)> {
        Ok(self.0.applied(|mark| (mark.applied.map(Into::into), convert::membership(mark))))
    }

    async fn apply<I: IntoIterator<Item = Entry<Types>> + Send>(
        &mut self,
        entries: I,
    ) -> Stored<Vec<bool>> {
        let entries: Vec<_> = entries.into_iter().collect();
        let applying = self.0.blocking(|it| entries.into_iter().map(|one| it.apply(one)).collect());
        applying.await.map_err(|error| {
            // openraft would bury the cause in its own words.
            self.0.fail(error.to_string());
            StorageIOError::write_state_machine(&error).into()
        })
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn begin_receiving_snapshot(&mut self) -> Stored<Box<Mark>> {
        Ok(Box::default())
    }

    async fn install_snapshot(
        &mut self,
        _meta: &SnapshotMeta<MemberId, Location>,
        mark: Box<Mark>,
    ) -> Stored<()> {
        let installing = self.0.blocking(move |storage| {
            mark.check_level(storage.level)?;
            storage.save(&mark)?;
            *storage.applied.lock() = *mark;
            Ok(())
        });
        installing.await.map_err(|error| {
            self.0.fail(format!("cannot install the leader's snapshot: {error}"));
            StorageIOError::write_state_machine(&error).into()
        })
    }

    async fn get_current_snapshot(&mut self) -> Stored<Option<Snapshot<Types>>> {
        let saved = self.0.saved.borrow().clone();
        Ok(saved.applied.is_some().then(|| convert::snapshot(saved)))
    }
}

impl RaftSnapshotBuilder<Types> for StateMachine {
    async fn build_snapshot(&mut self) -> Stored<Snapshot<Types>> {
        let mark = self.0.applied(Mark::clone);
        let saved = self.0.blocking(move |storage| storage.save(&mark).map(|()| mark)).await;
        saved.map(convert::snapshot).map_err(|it| StorageIOError::write_state_machine(&it).into())
    }
}
