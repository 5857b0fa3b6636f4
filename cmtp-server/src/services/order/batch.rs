//! Writes that are decided together, on their way into one commit.

use tokio::sync::{mpsc, oneshot};

use crate::services::order::view::Pending;
use crate::services::order::{Command, Place};
use crate::storage::index::Row;
use crate::storage::journal::{Draft, Journal, JournalError, Recorded};

/// What comes for a place.
pub(crate) enum Handed {
    Answer(Box<Draft>, oneshot::Sender<Result<Recorded, JournalError>>),
    GivenUp,
}

/// Writes in their order.
pub(crate) struct Batch {
    members: Vec<Member>,
    changes: Pending,
    places: mpsc::UnboundedSender<(usize, Handed)>,
    handed: mpsc::UnboundedReceiver<(usize, Handed)>,
}

struct Member {
    command: Box<dyn Command>,
    rows: Vec<Row>,
    handed: Option<Handed>,
}

impl Member {
    /// What was refused has no rows, and no note.
    fn note(&self) -> Option<&Draft> {
        self.command.note().filter(|_| !self.rows.is_empty())
    }
}

impl Default for Batch {
    fn default() -> Self {
        let (places, handed) = mpsc::unbounded_channel();
        Self { members: Vec::new(), changes: Pending::new(), places, handed }
    }
}

impl Batch {
    pub(crate) const fn len(&self) -> usize {
        self.members.len()
    }

    /// What its writes change so far.
    pub(crate) const fn changes(&self) -> &Pending {
        &self.changes
    }

    /// Adds a write that was decided.
    pub(crate) fn add(&mut self, command: Box<dyn Command>, rows: Vec<Row>) -> Place {
        self.changes.extend(rows.iter().map(|row| (row.key.clone(), row.value.clone())));
        let member = Member { command, rows, handed: None };
        // [JRN-21] Rows take disk space too.
        let rows: usize = member.rows.iter().map(Row::size).sum();
        let extra_bytes = member.note().map_or(0, Draft::size) + rows;
        let place = Place { number: self.members.len(), extra_bytes, batch: self.places.clone() };
        self.members.push(member);
        place
    }

    /// Waits for all answers, has the journal take them, and tells each what came of it.
    pub(crate) async fn journal(mut self, journal: &Journal) {
        let members = self.members.len();
        if members == 0 {
            return;
        }
        loop {
            self.gather().await;
            let (mut drafts, mut waiting) = (Vec::new(), Vec::new());
            for member in &mut self.members {
                if let Some(Handed::Answer(draft, reply)) = member.handed.take() {
                    let first = drafts.len();
                    drafts.extend(member.note().cloned().into_iter().chain([*draft]));
                    drafts[first].rows = member.rows.clone();
                    waiting.push((&*member, reply));
                }
            }
            let recorded = match waiting.len() == members {
                true => journal.record_whole(drafts).await,
                false => Err(JournalError::GivenUp),
            };
            match recorded {
                Ok(recorded) => {
                    let mut recorded = recorded.into_iter();
                    for (member, reply) in waiting {
                        let notes = usize::from(member.note().is_some());
                        let Some(recorded) = recorded.nth(notes) else { return };
                        member.command.recorded(recorded.index);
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
        let mut missing = self.members.len();
        while missing > 0 {
            let Some((number, handed)) = self.handed.recv().await else { return };
            if let Some(member) = self.members.get_mut(number)
                && member.handed.is_none()
            {
                member.handed = Some(handed);
                missing -= 1;
            }
        }
    }
}
