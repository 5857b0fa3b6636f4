//! Messages between the batcher, the writer and the signer.

use std::sync::Arc;

use cmtp_codec::journal::{Commit, Hidden};
use cmtp_codec::{Entry, PublicKey};
use cmtp_spec::JournalMode;
use tokio::sync::oneshot;

use crate::index::Row;
use crate::journal::{JournalError, SubmitResult};
use crate::node_keys::NodeKeys;

/// A piece to journal, and the channel for its result.
pub(crate) struct Submission {
    pub(crate) mode: JournalMode,
    pub(crate) is_urgent: bool,
    /// The entry without its time, which the commit sets.
    pub(crate) entry: Entry,
    /// The key in the seal hash F, if F includes one.
    pub(crate) sealed_by: Option<PublicKey>,
    /// Index of the message's first entry, or `None` if this is the first.
    pub(crate) begin: Option<u64>,
    pub(crate) hidden: Hidden,
    /// The earliest time that the entry may get.
    pub(crate) not_before: u64,
    /// Whether the submitter needs the entry's index.
    pub(crate) needs_index: bool,
    /// Whether it is journalled all-or-nothing with the other atomic submissions of its batch. Each
    /// of them depends on those before it.
    pub(crate) is_atomic: bool,
    /// Index changes to apply once the entry is durable.
    pub(crate) rows: Vec<Row>,
    pub(crate) reply: oneshot::Sender<SubmitResult>,
}

impl Submission {
    /// Returns an upper bound on its size in the WAL, in bytes.
    pub(crate) fn size(&self) -> usize {
        COMMIT_OVERHEAD + Entry::LENGTH + self.hidden.size()
    }
}

/// A group of submissions sent to the writer together.
pub(crate) struct JournalBatch {
    /// A commit that the batcher has already signed. It is written first.
    pub(crate) signed: Option<Commit>,
    pub(crate) submissions: Vec<Submission>,
    pub(crate) command: Option<WriterCommand>,
    /// [JRN-8] Time at which the batch was sent. Never earlier than that of a previous batch.
    pub(crate) time: u64,
    /// The batcher's counters, including this batch.
    pub(crate) watermark: Watermark,
}

/// A position in the stream of batches, counted since the journal was opened.
#[derive(Clone, Copy, Default)]
pub(crate) struct Watermark {
    /// Bytes sent to the writer.
    pub(crate) bytes: u64,
    /// Number of changes of the signing keys or the transparency log.
    pub(crate) epoch: u64,
}

/// An action for the writer to take after all earlier submissions.
pub(crate) enum WriterCommand {
    Move(MoveRequest),
    ChangeKeys(KeyChange),
}

/// A switch to other signing keys. The journal records it before the keys sign anything else.
pub(crate) struct KeyChange {
    /// The new keys, or `None` to continue with the current ones.
    pub(crate) keys: Option<Arc<NodeKeys>>,
    pub(crate) notes: Vec<PendingRecord>,
    /// If set, the notes are committed immediately, not with the next commit, and the result is
    /// sent here.
    pub(crate) noted: Option<oneshot::Sender<Result<(), JournalError>>>,
}

/// A record before its commit gives it an index and a time.
#[derive(Clone)]
pub(crate) struct PendingRecord {
    pub(crate) entry: Entry,
    /// Index of the message's first entry, or `None` if this is the first.
    pub(crate) begin: Option<u64>,
    pub(crate) hidden: Hidden,
}

/// A request to move the WAL file that holds `entry` to a segment, and to report completion.
pub(crate) struct MoveRequest {
    pub(crate) entry: u64,
    pub(crate) moved: oneshot::Sender<()>,
}

/// The result of a submission, and the channel to send it to.
pub(crate) struct Completion {
    pub(crate) reply: oneshot::Sender<SubmitResult>,
    pub(crate) result: SubmitResult,
    /// Whether its submitter waits for further results of the same commit.
    pub(crate) is_atomic: bool,
}

impl Completion {
    pub(crate) fn send(self) {
        // If the submitter is gone, the entry is still in the journal.
        let _gone = self.reply.send(self.result);
    }
}

/// Upper bound on the bytes that a one-entry commit needs besides its entry, keys and content.
const COMMIT_OVERHEAD: usize = 256;
