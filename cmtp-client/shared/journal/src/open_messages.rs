//! Finds the message of a damaged record by its entry, because only the record says where that message began.

use std::collections::HashMap;

use cmtp_codec::Entry;
use cmtp_spec::EntryType;

use crate::gap::{Item, Remains};

/// The messages that have begun and not ended, by their id and opcode.
#[derive(Clone, Debug, Default)]
pub struct OpenMessages(HashMap<([u8; 16], u16), Vec<OpenMessage>>);

#[derive(Clone, Copy, Debug)]
struct OpenMessage {
    begin: u64,
    /// Whether it began with an intent.
    is_write: bool,
}

impl OpenMessages {
    /// Takes the journal's next item. In a gap, it sets the `begin` of each record that has its entry.
    pub fn follow(&mut self, item: &mut Item) {
        let (commit, is_damaged) = match item {
            Item::Commit(commit) => (commit, false),
            Item::Gap(gap) => match &mut gap.remains {
                Remains::Entries(commit) => (commit, true),
                Remains::Records(_) | Remains::Nothing(_) => return,
            },
        };
        for (offset, record) in (0..).zip(&mut commit.pieces) {
            let index = commit.first.saturating_add(offset);
            if !record.entry.is_of_message() {
                continue;
            }
            if is_damaged {
                record.begin = self.begin_of(&record.entry).unwrap_or(index);
            }
            match (record.begin == index, record.entry.ends_message()) {
                (true, false) => self.add(index, &record.entry),
                (false, true) => self.remove(record.begin, &record.entry),
                _ => {}
            }
        }
    }

    /// Adds the message whose first entry is `entry`, at the index `begin`.
    pub fn add(&mut self, begin: u64, entry: &Entry) {
        let is_write = entry.entry_type == EntryType::INTENT;
        self.0.entry(key(entry)).or_default().push(OpenMessage { begin, is_write });
    }

    fn remove(&mut self, begin: u64, entry: &Entry) {
        let Some(open) = self.0.get_mut(&key(entry)) else { return };
        open.retain(|it| it.begin != begin);
        if open.is_empty() {
            self.0.remove(&key(entry));
        }
    }

    /// [AUD-7] An intent ends with an outcome, and no other message does.
    fn begin_of(&self, entry: &Entry) -> Option<u64> {
        let continues = |open: &&OpenMessage| match entry.entry_type {
            EntryType::INTENT => false,
            EntryType::SEGMENT => true,
            last => open.is_write == (last == EntryType::OUTCOME),
        };
        Some(self.0.get(&key(entry))?.iter().find(continues)?.begin)
    }
}

const fn key(entry: &Entry) -> ([u8; 16], u16) {
    (entry.message_id, entry.opcode.0)
}
