//! openraft's view of the log.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;
use std::time::Duration;

use openraft::storage::{LogFlushed, RaftLogStorage};
use openraft::{Entry, LogId, LogState, RaftLogReader, StorageError, StorageIOError};
use tokio::time::{Instant, sleep};

use crate::cluster::entry::{LogPosition, Vote};
use crate::cluster::raft::RaftStorage;
use crate::cluster::raft::convert::{self, Types};
use crate::cluster::roster::MemberId;
use crate::files::is_full;

pub(super) type Stored<T> = Result<T, StorageError<MemberId>>;

#[derive(Clone)]
pub(super) struct LogStore {
    pub(super) id: MemberId,
    pub(super) storage: Arc<RaftStorage>,
    /// Whether a purge waits until the saved mark covers it. openraft's storage tests save none.
    pub(super) awaits_mark: bool,
}

impl LogStore {
    async fn read(&self, indexes: Range<u64>, bytes: u64) -> Stored<Vec<Entry<Types>>> {
        let records = match self.storage.log.read_recent(indexes.clone(), bytes) {
            Some(records) => Ok(records),
            None => self.storage.blocking(move |storage| storage.log.read(indexes, bytes)).await,
        };
        let entries = records.and_then(|all| all.into_iter().map(convert::decode).collect());
        entries.map_err(|error: io::Error| StorageIOError::read_logs(&error).into())
    }

    /// [CLU-21] Runs `job`, and repeats it for as long as the disk has no space for a new file.
    ///
    /// Any error would stop openraft, and another program can fill the disk after it was measured.
    async fn write(
        &self,
        job: impl FnOnce(&RaftStorage) -> io::Result<()> + Clone + Send + 'static,
    ) -> Stored<()> {
        *self.storage.timing.writing.lock() = Some(Instant::now());
        let mut written = self.storage.blocking(job.clone()).await;
        if written.as_ref().is_err_and(is_full) {
            tracing::warn!("the disk is full; this member waits for space to extend its Raft log");
        }
        while written.as_ref().is_err_and(is_full) {
            sleep(SPACE_POLL).await;
            written = self.storage.blocking(job.clone()).await;
        }
        *self.storage.timing.writing.lock() = None;
        written.map_err(|error| StorageIOError::write_logs(&error).into())
    }
}

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: R,
    ) -> Stored<Vec<Entry<Types>>> {
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(before) => before.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(last) => last.saturating_add(1),
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        self.read(start..end, u64::MAX).await
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Stored<Vec<Entry<Types>>> {
        let entries = self.read(start..end, APPEND_BYTES).await?;
        // The start may have been purged in the meantime.
        let is_complete = entries.first().is_some_and(|entry| entry.log_id.index == start);
        Ok(if is_complete { entries } else { Vec::new() })
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Stored<LogState<Types>> {
        let (purged, last) = (self.storage.log.purged(), self.storage.log.last());
        Ok(LogState {
            last_purged_log_id: purged.map(Into::into),
            last_log_id: last.map(Into::into),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &openraft::Vote<MemberId>) -> Stored<()> {
        let vote = (*vote).into();
        self.write(move |storage| storage.log.save_vote(vote)).await
    }

    async fn read_vote(&mut self) -> Stored<Option<openraft::Vote<MemberId>>> {
        // [CLU-32] openraft would resume as the leader, but this disk may be an older or a damaged
        // copy. It would then reuse positions that the followers have for other entries.
        let unelected =
            |vote: Vote| Vote { is_granted: vote.is_granted && vote.member != self.id, ..vote };
        Ok(self.storage.log.vote().map(unelected).map(Into::into))
    }

    async fn append<I>(&mut self, entries: I, flushed: LogFlushed<Types>) -> Stored<()>
    where
        I: IntoIterator<Item = Entry<Types>> + Send,
    {
        let entries: Vec<_> = entries.into_iter().collect();
        let started = Instant::now();
        self.write(|storage| {
            storage.log.append(entries.into_iter().map(convert::encode).collect())
        })
        .await?;
        self.storage.timing.appended(started.elapsed());
        flushed.log_io_completed(Ok(()));
        Ok(())
    }

    async fn truncate(&mut self, from: LogId<MemberId>) -> Stored<()> {
        self.write(move |storage| storage.log.truncate(from.index)).await
    }

    async fn purge(&mut self, through: LogId<MemberId>) -> Stored<()> {
        let through = LogPosition::from(through);
        if self.awaits_mark {
            // After it has received a snapshot, openraft purges without waiting for the install.
            let mut saved = self.storage.saved.subscribe();
            let mut failure = self.storage.failure.subscribe();
            tokio::select! {
                _never_closed = saved.wait_for(|mark| mark.applied >= Some(through)) => {}
                // openraft reads the error of the install only after this returns.
                _never_closed = failure.wait_for(Option::is_some) => {
                    let error = io::Error::other("the member has failed");
                    return Err(StorageIOError::write_logs(&error).into());
                }
            }
        }
        self.write(move |storage| storage.log.purge(through)).await
    }
}

/// Size at which an append request takes no further entry, in bytes.
const APPEND_BYTES: u64 = 1 << 20;
const SPACE_POLL: Duration = Duration::from_millis(200);
