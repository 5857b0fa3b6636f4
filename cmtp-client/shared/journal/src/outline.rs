//! The facts about a segment that decide whether a reader of a later period needs it.

use cmtp_codec::Entry;
use cmtp_spec::{EntryType, Opcode};

/// The number, the last time and the kinds of a segment's entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Outline {
    /// The number of entries.
    pub entries: u64,
    /// The time of the last entry, in microseconds since 1970.
    pub time: u64,
    /// A bit for each kind of entry that says something about later calls.
    pub(crate) kinds: u64,
}

impl Outline {
    /// Reads a segment's entries `file`. Returns `None` if it is empty or damaged.
    pub fn of(file: &[u8]) -> Option<Self> {
        let (entries @ [_, ..], []) = file.as_chunks::<{ Entry::LENGTH }>() else { return None };
        let mut outline = Self { entries: entries.len() as u64, time: 1, kinds: 0 };
        for bytes in entries {
            // [JRN-8] Entry times do not decrease, unless they are damaged.
            let entry = Entry::from_bytes(bytes).filter(|it| it.time >= outline.time)?;
            outline.time = entry.time;
            outline.kinds |= kind_of(&entry);
        }
        Some(outline)
    }

    /// Returns whether a transparency log begins in the segment.
    pub const fn opens_log(&self) -> bool {
        self.kinds & OPENED != 0
    }

    /// Returns whether the segment records an erasure.
    pub const fn has_erasure(&self) -> bool {
        self.kinds & (REDACTED | FORGOTTEN) != 0
    }

    /// Returns whether `entry` may be a request to add a member. Only its record says so, and has the name.
    pub const fn may_name_member(entry: &Entry) -> bool {
        kind_of(entry) == NAMING
    }

    /// Records that no request in the segment names a member.
    pub const fn set_without_names(&mut self) {
        self.kinds &= !NAMING;
    }
}

const fn kind_of(entry: &Entry) -> u64 {
    match (entry.entry_type, entry.opcode) {
        (EntryType::OPENED, _) => OPENED,
        (EntryType::TEAM, _) => TEAM,
        (EntryType::OUTCOME, Opcode::IW) => NAMING,
        (EntryType::KEYS, _) => KEYS,
        (EntryType::PEERS, _) => PEERS,
        (EntryType::REDACTED, _) => REDACTED,
        (EntryType::FORGOTTEN, _) => FORGOTTEN,
        _ => 0,
    }
}

const OPENED: u64 = 0x01;
pub(crate) const TEAM: u64 = 0x02;
pub(crate) const NAMING: u64 = 0x04;
const KEYS: u64 = 0x08;
const PEERS: u64 = 0x10;
const REDACTED: u64 = 0x20;
const FORGOTTEN: u64 = 0x40;
/// The kinds of which only the newest matters. A list replaces the one before, and an erasure waits for the last one.
pub(crate) const REPLACED: u64 = KEYS | PEERS | REDACTED | FORGOTTEN;
