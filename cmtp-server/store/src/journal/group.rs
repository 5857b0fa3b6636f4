//! Groups of batches that become one commit.

use std::sync::mpsc::Receiver;

use cmtp_codec::journal::Commit;
use cmtp_codec::{PublicKey, Receipt};
use cmtp_spec::JournalMode;

use crate::index::Row;
use crate::journal::JournalError;
use crate::journal::messages::{
    Completion, JournalBatch, PendingRecord, Submission, Watermark, WriterCommand,
};

/// The batches that were waiting at one moment, sorted by how they must be committed.
#[derive(Default)]
pub(super) struct Group {
    /// Commits that the batcher has signed ahead.
    pub(super) signed: Vec<Commit>,
    pub(super) unsynced: Submissions,
    pub(super) durable: Submissions,
    /// Separate, so that a full disk does not reject urgent entries with the others.
    pub(super) urgent: Submissions,
    pub(super) commands: Vec<WriterCommand>,
    /// The time and the watermark of the last batch.
    pub(super) time: u64,
    pub(super) watermark: Watermark,
}

/// Submissions for one commit, by batch.
#[derive(Default)]
pub(super) struct Submissions(Vec<Vec<Submission>>);

/// The content of a commit.
pub(super) struct Records {
    pub(super) records: Vec<PendingRecord>,
    /// Index changes, each with the position of its record.
    pub(super) rows: Vec<(u64, Row)>,
}

impl Group {
    /// Takes `first` and the batches queued after it, up to a size limit.
    pub(super) fn gather(first: JournalBatch, incoming: &Receiver<JournalBatch>) -> Self {
        let mut group = Self::default();
        let mut entries = 0;
        let mut bytes = 0;
        let mut next = Some(first);
        while let Some(batch) = next {
            (group.time, group.watermark) = (batch.time, batch.watermark);
            // Count the entries signed ahead too, so that they cannot keep delaying a sync.
            if let Some(commit) = batch.signed {
                (entries, bytes) = (entries + commit.pieces.len(), bytes + commit.size());
                group.signed.push(commit);
            }
            bytes += batch.submissions.iter().map(|it| it.hidden.size()).sum::<usize>();
            let (unsynced, synced): (Vec<_>, Vec<_>) =
                batch.submissions.into_iter().partition(|it| it.mode != JournalMode::WAL);
            let (urgent, durable): (Vec<_>, Vec<_>) =
                synced.into_iter().partition(|it| it.is_urgent);
            entries += unsynced.len() + durable.len();
            group.unsynced.push(unsynced);
            group.durable.push(durable);
            group.urgent.push(urgent);
            // Later submissions are sealed with the new key.
            let is_last = matches!(batch.command, Some(WriterCommand::ChangeKeys(_)));
            group.commands.extend(batch.command);
            let has_capacity = entries < COMMIT_ENTRIES && bytes < COMMIT_BYTES && !is_last;
            next = if has_capacity { incoming.try_recv().ok() } else { None };
        }
        group
    }
}

impl Submissions {
    fn push(&mut self, submissions: Vec<Submission>) {
        if !submissions.is_empty() {
            self.0.push(submissions);
        }
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns these submissions followed by `later`.
    pub(super) fn then(mut self, later: Self) -> Self {
        self.0.extend(later.0);
        self
    }

    /// Passes the submissions to `commit`, and returns their results. `commit` returns the index of
    /// the first entry and all receipts.
    ///
    /// [NKY-5] A commit's R0 and the seals under it use the same key, so submissions that were not
    /// sealed with `key` are rejected.
    pub(super) fn commit(
        self,
        key: PublicKey,
        commit: impl FnOnce(Records) -> Result<(u64, Vec<Receipt>), JournalError>,
    ) -> Vec<Completion> {
        let count = self.0.iter().map(Vec::len).sum();
        let mut completions = Vec::with_capacity(count);
        let mut records = Vec::with_capacity(count);
        let mut waiting = Vec::with_capacity(count);
        let mut changes = Vec::new();
        let is_outdated = |it: &Submission| it.sealed_by.is_some_and(|sealed_by| sealed_by != key);
        for batch in self.0 {
            let is_torn = batch.iter().any(|it| it.is_atomic && is_outdated(it));
            for submission in batch {
                let is_rejected = is_outdated(&submission) || is_torn && submission.is_atomic;
                let Submission { entry, begin, hidden, reply, rows, is_atomic, .. } = submission;
                if is_rejected {
                    let result = Err(JournalError::OtherKey);
                    completions.push(Completion { reply, result, is_atomic });
                    continue;
                }
                changes.extend(rows.into_iter().map(|row| (records.len() as u64, row)));
                records.push(PendingRecord { entry, begin, hidden });
                waiting.push((reply, is_atomic));
            }
        }
        if records.is_empty() {
            return completions;
        }
        let mut results = commit(Records { records, rows: changes }).map(|(first, receipts)| {
            (first..).zip(receipts).map(|(index, receipt)| (receipt, Some(index)))
        });
        for (reply, is_atomic) in waiting {
            let result = match &mut results {
                Ok(recorded) => recorded.next().ok_or(JournalError::Failed),
                Err(error) => Err(*error),
            };
            completions.push(Completion { reply, result, is_atomic });
        }
        completions
    }
}

/// Entry count at which a commit accepts no further batch. A batch has at most one entry per
/// request in flight, up to 4,096, so an audit path has at most 13 hashes.
const COMMIT_ENTRIES: usize = 1024;
/// Size in bytes at which a commit accepts no further batch. Bounds the write buffer.
const COMMIT_BYTES: usize = 32 << 20;
