//! A batch of decided writes, which the journal stores in one commit.

use cmtp_server_store::index::Row;
use cmtp_server_store::journal::{Draft, Journal, JournalError, Recorded};
use tokio::sync::{mpsc, oneshot};

use crate::service::order::view::PendingRows;
use crate::service::order::{BatchSlot, Command};

/// A message from a slot to its batch.
pub(crate) enum SlotMessage {
    Response(Box<Draft>, oneshot::Sender<Result<Recorded, JournalError>>),
    GivenUp,
}

/// Decided writes, in sequence order.
pub(crate) struct CommitBatch {
    writes: Vec<BatchedWrite>,
    changes: PendingRows,
    sender: mpsc::UnboundedSender<(usize, SlotMessage)>,
    receiver: mpsc::UnboundedReceiver<(usize, SlotMessage)>,
}

struct BatchedWrite {
    command: Box<dyn Command>,
    rows: Vec<Row>,
    message: Option<SlotMessage>,
}

impl BatchedWrite {
    /// Returns the command's note. A rejected write has no rows, and so no note.
    fn note(&self) -> Option<&Draft> {
        self.command.note().filter(|_| !self.rows.is_empty())
    }
}

impl Default for CommitBatch {
    fn default() -> Self {
        let (sender, receiver) = mpsc::unbounded_channel();
        Self { writes: Vec::new(), changes: PendingRows::new(), sender, receiver }
    }
}

impl CommitBatch {
    pub(crate) const fn len(&self) -> usize {
        self.writes.len()
    }

    /// Returns the rows that the batch changes so far.
    pub(crate) const fn changes(&self) -> &PendingRows {
        &self.changes
    }

    /// Adds a decided write and returns its slot.
    pub(crate) fn add(&mut self, command: Box<dyn Command>, rows: Vec<Row>) -> BatchSlot {
        self.changes.extend(rows.iter().map(|row| (row.key.clone(), row.value.clone())));
        let write = BatchedWrite { command, rows, message: None };
        // [JRN-21] Rows take disk space too.
        let rows: usize = write.rows.iter().map(Row::size).sum();
        let extra_bytes = write.note().map_or(0, Draft::size) + rows;
        let slot = BatchSlot { number: self.writes.len(), extra_bytes, batch: self.sender.clone() };
        self.writes.push(write);
        slot
    }

    /// Waits for all responses, journals them, and reports the result to each request.
    pub(crate) async fn journal(mut self, journal: &Journal) {
        let writes = self.writes.len();
        if writes == 0 {
            return;
        }
        loop {
            self.gather().await;
            let (mut drafts, mut waiting) = (Vec::new(), Vec::new());
            for write in &mut self.writes {
                if let Some(SlotMessage::Response(draft, reply)) = write.message.take() {
                    let first = drafts.len();
                    drafts.extend(write.note().cloned().into_iter().chain([*draft]));
                    drafts[first].rows = write.rows.clone();
                    waiting.push((&*write, reply));
                }
            }
            let recorded = match waiting.len() == writes {
                true => journal.record_atomic(drafts).await,
                false => Err(JournalError::GivenUp),
            };
            match recorded {
                Ok(recorded) => {
                    let mut recorded = recorded.into_iter();
                    for (write, reply) in waiting {
                        let notes = usize::from(write.note().is_some());
                        let Some(recorded) = recorded.nth(notes) else { return };
                        write.command.recorded(recorded.index);
                        // If the request has stopped waiting, the outcome is still in the journal.
                        let _gone = reply.send(Ok(recorded));
                    }
                    return;
                }
                Err(error) => {
                    for (_, reply) in waiting {
                        let _gone = reply.send(Err(error));
                    }
                    // [NKY-5] `OtherKey` means that the node's keys were just replaced. All
                    // responses are then sealed again.
                    if error != JournalError::OtherKey {
                        return;
                    }
                }
            }
        }
    }

    /// Waits until every slot has delivered a response or was dropped.
    async fn gather(&mut self) {
        let mut missing = self.writes.len();
        while missing > 0 {
            let Some((number, message)) = self.receiver.recv().await else { return };
            if let Some(write) = self.writes.get_mut(number)
                && write.message.is_none()
            {
                write.message = Some(message);
                missing -= 1;
            }
        }
    }
}
