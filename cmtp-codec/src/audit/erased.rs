//! Matching of erased messages with the notes that record their erasure.

use std::collections::BTreeMap;

use cmtp_spec::{EntryType, Opcode};

use crate::audit::finding::{Finding, What};
use crate::audit::summary::Summary;
use crate::hash::Digest;
use crate::journal::{Base, Expired, Expiry, Hidden, Record};
use crate::receipt::Entry;

/// The messages that are partly or fully erased.
#[derive(Clone, Debug, Default)]
pub(crate) struct Erased {
    /// Keyed by the seal hash F.
    messages: BTreeMap<Digest, ErasedMessage>,
    /// Emptied messages, stored compactly because they may be nearly the whole journal.
    expired: Expired,
    /// In an audit without record keys: whether each erased message is forgotten, by its F.
    noted: BTreeMap<Digest, bool>,
}

/// An erased message.
#[derive(Clone, Copy, Debug)]
struct ErasedMessage {
    /// Index of the message's last entry.
    index: u64,
    opcode: Opcode,
    message_id: [u8; 16],
    cores_erased: bool,
    has_note: bool,
    has_forgotten_note: bool,
}

impl Erased {
    /// Adds a message whose content is erased. `end` is its last record.
    pub(crate) fn add(&mut self, index: u64, end: &Record, cores_erased: bool) {
        if end.hidden == Hidden::EMPTIED {
            return self.expired.emptied(index);
        }
        let end = &end.entry;
        let (opcode, message_id) = (end.opcode, end.message_id);
        let message = ErasedMessage {
            index,
            opcode,
            message_id,
            cores_erased,
            has_note: false,
            has_forgotten_note: false,
        };
        self.messages.insert(end.seal, message);
    }

    /// [CON-15] [PRU-4] Adds a `changes` entry whose key is destroyed, or a remnant. A later entry must list it.
    pub(crate) fn add_keyless(&mut self, index: u64) {
        self.expired.emptied(index);
    }

    pub(crate) fn add_expiry(&mut self, expiry: Expiry) {
        self.expired.note(expiry);
    }

    /// Returns whether the message that ends at `index` with the hash `seal` is known to lack a key.
    pub(crate) fn has(&self, index: u64, seal: &Digest) -> bool {
        self.messages.contains_key(seal)
            || self.noted.contains_key(seal)
            || self.expired.is_emptied(index)
    }

    /// Counts an erasure by its entry alone. Returns whether it is the first of its message.
    pub(crate) fn count_unread(&mut self, entry: &Entry, summary: &mut Summary) -> bool {
        let known = self.noted.len();
        match entry.entry_type {
            EntryType::EXPIRED => summary.has_uncounted_erasures = true,
            EntryType::REDACTED if !self.noted.contains_key(&entry.seal) => {
                self.noted.insert(entry.seal, false);
                summary.redacted += 1;
            }
            EntryType::FORGOTTEN => {
                let was_forgotten = self.noted.insert(entry.seal, true);
                summary.redacted -= u64::from(was_forgotten == Some(false));
                summary.forgotten += u64::from(was_forgotten != Some(true));
            }
            _ => {}
        }
        self.noted.len() > known
    }

    /// Processes a `redacted` or `forgotten` entry.
    pub(crate) fn add_erasure_note(
        &mut self,
        index: u64,
        note: &Record,
        base: &Base,
    ) -> Option<Finding> {
        let entry = &note.entry;
        if !self.messages.contains_key(&entry.seal)
            && (self.expired.note_pruned_erasure(note, base) || self.expired.note_erasure(note))
        {
            return None;
        }
        let forgotten = entry.entry_type == EntryType::FORGOTTEN;
        let message = self.messages.get_mut(&entry.seal);
        // [AUD-8] The entry MUST refer to a message whose keys are destroyed.
        let Some(message) = message.filter(|message| message.cores_erased || !forgotten) else {
            return Some(Finding::at(index, What::NotErased));
        };
        message.has_note = true;
        message.has_forgotten_note |= forgotten;
        let is_other = (message.opcode, message.message_id) != (entry.opcode, entry.message_id);
        is_other.then(|| Finding::at(index, What::OtherErased))
    }

    /// Returns a finding for each erasure that no note records.
    pub(crate) fn finish(&self) -> impl Iterator<Item = Finding> {
        // [AUD-8] Destroyed keys MUST have a matching entry.
        let erased = self.messages.values().filter_map(|message| {
            let what = match message {
                // [RET-5] An `expired` entry counts as `forgotten` for each message it lists.
                _ if self.expired.is_noted(message.index) => return None,
                ErasedMessage { cores_erased: true, has_forgotten_note: false, .. } => {
                    What::ForgottenSilently
                }
                ErasedMessage { has_note: false, .. } => What::ErasedSilently,
                _ => return None,
            };
            Some(Finding::at(message.index, what))
        });
        erased
            .chain(self.expired.unnoted().map(|index| Finding::at(index, What::ForgottenSilently)))
    }
}
