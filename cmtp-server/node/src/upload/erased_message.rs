//! The entries that an erasure note may name.
//!
//! The note's entry has the seal of the erased message, so no hash covers its list of pieces.

use cmtp_codec::Entry;

/// The message that a `redacted` or `forgotten` entry erases.
#[derive(Clone, Copy)]
pub struct ErasedMessage {
    note: Entry,
    /// The index of its last entry, according to the note's content.
    last: Option<u64>,
}

impl ErasedMessage {
    pub fn new(note: &Entry, pieces: &[u64]) -> Self {
        Self { note: *note, last: pieces.iter().max().copied() }
    }

    /// Returns whether `entry`, which the note names as `index`, is of this message.
    pub fn has(&self, index: u64, entry: &Entry) -> bool {
        let is_in_place = match Some(index) == self.last {
            true => entry.ends_message() && entry.seal == self.note.seal,
            false => !entry.ends_message(),
        };
        is_in_place
            && (entry.is_of_message() || entry.is_key_name())
            && entry.message_id == self.note.message_id
    }
}
