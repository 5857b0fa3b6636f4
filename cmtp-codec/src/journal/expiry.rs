//! Notes that record the expiry of messages (`cmtp-spec/spec/17-journal.md`, section Retention).

use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;

use cmtp_spec::EntryType;

use crate::hash::Digest;
use crate::journal::base::Base;
use crate::journal::erasure::{Degree, Erasure, digest};
use crate::journal::index_ranges::IndexRanges;
use crate::journal::record::Record;

/// The content of an `expired` entry: the expired messages, and the facts about them that the node
/// still needs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Expiry {
    /// Index ranges of the messages' entries, ascending.
    pub pieces: Vec<RangeInclusive<u64>>,
    /// The timestamp in the newest message ID among the writes, in microseconds since 1970.
    pub ids: Option<u64>,
    /// Keyed hashes of keys and channels, each with its last version or sequence number.
    pub last: Vec<(Digest, u64)>,
    /// Retained writes of consumer groups, each with an event that it lists as waiting or dead but
    /// that an expired write has settled.
    pub settled: Vec<(u64, u64)>,
}

impl Expiry {
    /// Decrypts and parses the entry at `index`. Returns `None` if it has another type, or is
    /// unreadable or malformed.
    pub fn read(index: u64, record: &Record) -> Option<Self> {
        if record.entry.entry_type != EntryType::EXPIRED {
            return None;
        }
        let content = record.hidden.content(&record.entry.seal)?;
        let expiry = Self::from_text(std::str::from_utf8(&content).ok()?)?;
        // [RET-1] The note MUST list only earlier entries.
        (*expiry.pieces.last()?.end() < index).then_some(expiry)
    }

    fn from_text(text: &str) -> Option<Self> {
        let mut lines = text.strip_suffix('\n')?.split('\n');
        let mut expiry = Self::default();
        for range in lines.next()?.strip_prefix("pieces ")?.split(' ') {
            let (first, last) = range.split_once('-')?;
            let (first, last) = (first.parse().ok()?, last.parse().ok()?);
            if first > last || expiry.pieces.last().is_some_and(|before| *before.end() >= first) {
                return None;
            }
            expiry.pieces.push(first..=last);
        }
        for line in lines {
            let mut words = line.split(' ');
            match (words.next()?, words.next()?, words.next(), words.next()) {
                ("ids", time, None, None) => expiry.ids = Some(time.parse().ok()?),
                ("last", key, Some(number), None) => {
                    expiry.last.push((digest(key)?, number.parse().ok()?));
                }
                ("settled", index, Some(event), None) => {
                    expiry.settled.push((index.parse().ok()?, event.parse().ok()?));
                }
                _ => return None,
            }
        }
        Some(expiry)
    }
}

/// Formats the note as text.
impl fmt::Display for Expiry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("pieces")?;
        self.pieces.iter().try_for_each(|it| write!(f, " {}-{}", it.start(), it.end()))?;
        writeln!(f)?;
        self.ids.iter().try_for_each(|time| writeln!(f, "ids {time}"))?;
        self.last.iter().try_for_each(|(key, number)| writeln!(f, "last {key} {number}"))?;
        self.settled.iter().try_for_each(|(index, event)| writeln!(f, "settled {index} {event}"))
    }
}

/// A tracker that matches emptied messages with the notes that account for them.
///
/// The journal must be read in order. The tracker uses two bits per entry.
#[derive(Clone, Debug, Default)]
pub struct Expired {
    emptied: BitSet,
    noted: BitSet,
    /// The noted ranges that would fill a block of `noted`.
    long_ranges: IndexRanges,
}

impl Expired {
    /// Records that the entry at `index` ends a message and that its record is emptied.
    pub fn emptied(&mut self, index: u64) {
        self.emptied.insert(index);
    }

    /// Records the ranges of an `expired` entry.
    pub fn note(&mut self, expiry: Expiry) {
        for range in expiry.pieces {
            match range.end().saturating_sub(*range.start()) < BLOCK {
                true => range.for_each(|index| self.noted.insert(index)),
                false => self.long_ranges.insert(range),
            }
        }
    }

    /// Records an erasure note, and returns whether it refers to an emptied message.
    pub fn note_erasure(&mut self, note: &Record) -> bool {
        let last = Erasure::read(note).and_then(|mut erasure| erasure.pieces.pop());
        let Some(last) = last.filter(|last| self.emptied.contains(*last)) else { return false };
        if Degree::of(note.entry.entry_type) == Some(Degree::Forget) {
            self.noted.insert(last);
        }
        true
    }

    /// [PRU-4] Records an erasure note, and returns whether it refers to a message of which `base` has left at most
    /// remnants.
    pub fn note_pruned_erasure(&mut self, note: &Record, base: &Base) -> bool {
        let pieces = Erasure::read(note).unwrap_or_default().pieces;
        let is_gone = |index: &u64| base.is_pruned(*index) || self.emptied.contains(*index);
        let is_pruned =
            pieces.first().is_some_and(|it| *it < base.index && pieces.iter().all(is_gone));
        if is_pruned && Degree::of(note.entry.entry_type) == Some(Degree::Forget) {
            pieces.into_iter().for_each(|index| self.noted.insert(index));
        }
        is_pruned
    }

    pub(crate) fn is_emptied(&self, index: u64) -> bool {
        self.emptied.contains(index)
    }

    /// Returns whether a note records that both keys of this entry are destroyed.
    pub fn is_noted(&self, index: u64) -> bool {
        self.noted.contains(index) || self.long_ranges.contains(index)
    }

    /// Returns the last entry of each emptied message that no note accounts for.
    pub fn unnoted(&self) -> impl Iterator<Item = u64> {
        self.emptied.iter_from(0).filter(|&index| !self.is_noted(index))
    }
}

/// A set of entry indexes. It takes no memory for the pruned part of a journal.
#[derive(Clone, Debug, Default)]
pub(crate) struct BitSet(BTreeMap<u64, [u64; WORDS]>);

impl BitSet {
    pub(crate) fn insert(&mut self, index: u64) {
        self.0.entry(index / BLOCK).or_default()[word(index)] |= 1 << (index % WORD);
    }

    pub(crate) fn contains(&self, index: u64) -> bool {
        self.0.get(&(index / BLOCK)).is_some_and(|it| it[word(index)] >> (index % WORD) & 1 == 1)
    }

    pub(crate) fn iter_from(&self, first: u64) -> impl Iterator<Item = u64> {
        self.0.range(first / BLOCK..).flat_map(move |(block, words)| {
            let all = (0..BLOCK).filter(|it| words[word(*it)] >> (it % WORD) & 1 == 1);
            all.map(move |it| block * BLOCK + it).filter(move |it| *it >= first)
        })
    }
}

const fn word(index: u64) -> usize {
    (index % BLOCK / WORD) as usize
}

const WORD: u64 = u64::BITS as u64;
const WORDS: usize = 16;
const BLOCK: u64 = WORD * WORDS as u64;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expiry_round_trips() {
        // [RET-1]
        let key = Digest([3; 32]);
        let expiry = Expiry {
            pieces: vec![3..=3, 5..=90],
            ids: Some(17),
            last: vec![(key, 9)],
            settled: vec![(4, 2)],
        };
        let text = format!("pieces 3-3 5-90\nids 17\nlast {key} 9\nsettled 4 2\n");
        assert_eq!(expiry.to_string(), text);
        assert_eq!(Expiry::from_text(&text), Some(expiry));
        let bad =
            ["pieces\n", "pieces 1-2", "pieces 2-1\n", "pieces 1-2 2-3\n", "pieces 1-1\nx 1\n"];
        for text in bad {
            assert_eq!(Expiry::from_text(text), None, "{text:?}");
        }
    }

    #[test]
    fn emptied_messages_without_a_note_are_reported() {
        // [RET-5]
        let mut expired = Expired::default();
        (0..=200).for_each(|index| expired.emptied(index));
        expired.note(Expiry { pieces: vec![1..=62, 64..=64, 66..=199], ..Expiry::default() });
        assert_eq!(expired.unnoted().collect::<Vec<_>>(), [0, 63, 65, 200]);
        [1 << 40, (1 << 40) + 1].into_iter().for_each(|index| expired.emptied(index));
        expired.note(Expiry { pieces: vec![65..=1 << 40], ..Expiry::default() });
        assert_eq!(expired.unnoted().collect::<Vec<_>>(), [0, 63, (1 << 40) + 1]);
    }
}
