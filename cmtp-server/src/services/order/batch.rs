//! Writes that are decided together, on their way into one commit.

use tokio::sync::{mpsc, oneshot};

use crate::services::order::view::PendingRows;
use crate::services::order::{BatchSlot, Command};
use crate::storage::index::Row;
use crate::storage::journal::{Draft, Journal, JournalError, Recorded};

/// What comes for a place.
pub(crate) enum SlotMessage {
    Response(Box<Draft>, oneshot::Sender<Result<Recorded, JournalError>>),
    GivenUp,
}

/// Writes in their order.
pub(crate) struct Batch {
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
    /// What was refused has no rows, and no note.
    fn note(&self) -> Option<&Draft> {
        self.command.note().filter(|_| !self.rows.is_empty())
    }
}

impl Default for Batch {
    fn default() -> Self {
        let (sender, receiver) = mpsc::unbounded_channel();
        Self { writes: Vec::new(), changes: PendingRows::new(), sender, receiver }
    }
}

impl Batch {
    pub(crate) const fn len(&self) -> usize {
        self.writes.len()
    }

    /// What its writes change so far.
    pub(crate) const fn changes(&self) -> &PendingRows {
        &self.changes
    }

    /// Adds a write that was decided.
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

    /// Waits for all answers, has the journal take them, and tells each what came of it.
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
                true => journal.record_whole(drafts).await,
                false => Err(JournalError::GivenUp),
            };
            match recorded {
                Ok(recorded) => {
                    let mut recorded = recorded.into_iter();
                    for (write, reply) in waiting {
                        let notes = usize::from(write.note().is_some());
                        let Some(recorded) = recorded.nth(notes) else { return };
                        write.command.recorded(recorded.index);
                        // Who does not wait any more finds it in the journal.
                        let _gone = reply.send(Ok(recorded));
                    }
                    return;
                }
                Err(error) => {
                    for (_, reply) in waiting {
                        let _gone = reply.send(Err(error));
                    }
                    // [NKY-5] Else the node's keys were replaced just now, and all are sealed anew.
                    if error != JournalError::OtherKey {
                        return;
                    }
                }
            }
        }
    }

    /// Waits until each place has its answer, or was given up.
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
