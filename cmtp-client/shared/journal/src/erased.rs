//! Tells a key that was destroyed on purpose from one that the disk has zeroed.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use cmtp_codec::Entry;
use cmtp_codec::journal::{Degree, Erasure, Expiry, Record};
use cmtp_spec::EntryType;

/// [JRN-24] The entries that a journal records as erased or expired. Its notes can be added in any order.
#[derive(Clone, Debug, Default)]
pub struct ErasedEntries {
    /// The last entry of each range, by its first. The ranges neither overlap nor touch.
    ranges: BTreeMap<u64, u64>,
    unreadable_note: Option<u64>,
}

impl ErasedEntries {
    /// Returns whether `entry` records an erasure or an expiry.
    pub const fn is_note(entry: &Entry) -> bool {
        matches!(entry.entry_type, EntryType::EXPIRED) || Degree::of(entry.entry_type).is_some()
    }

    /// Adds the entries that the record at `index` erases, if it is a note.
    pub fn add(&mut self, index: u64, record: &Record) {
        if !Self::is_note(&record.entry) {
            return;
        }
        if let Some(expiry) = Expiry::read(index, record) {
            expiry.pieces.into_iter().for_each(|range| self.insert(range));
        } else if let Some(erasure) = Erasure::read(record) {
            erasure.pieces.into_iter().for_each(|piece| self.insert(piece..=piece));
        } else {
            self.unreadable_note = self.unreadable_note.max(Some(index));
        }
    }

    /// Returns whether a note erases the entry `index`.
    pub fn contains(&self, index: u64) -> bool {
        self.ranges.range(..=index).next_back().is_some_and(|(_, last)| index <= *last)
    }

    /// Returns a note after the entry `index` that can't be read, and so may erase it.
    pub fn unreadable_note_after(&self, index: u64) -> Option<u64> {
        self.unreadable_note.filter(|note| *note > index)
    }

    fn insert(&mut self, range: RangeInclusive<u64>) {
        let (mut first, mut last) = range.into_inner();
        while let Some((&start, &end)) = self.ranges.range(..=last.saturating_add(1)).next_back()
            && end.saturating_add(1) >= first
        {
            self.ranges.remove(&start);
            (first, last) = (first.min(start), last.max(end));
        }
        self.ranges.insert(first, last);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_three_ranges_are_merged() {
        let ranges = Vec::from_iter((0..6).flat_map(|first| (first..6).map(move |it| first..=it)));
        for number in 0..ranges.len().pow(3) {
            let chosen = [0, 1, 2].map(|it| &ranges[number / ranges.len().pow(it) % ranges.len()]);
            let mut erased = ErasedEntries::default();
            chosen.iter().for_each(|&range| erased.insert(range.clone()));
            for index in 0..7 {
                assert_eq!(erased.contains(index), chosen.iter().any(|it| it.contains(&index)));
            }
            assert!(erased.ranges.values().all(|last| !erased.contains(last + 1)), "{chosen:?}");
        }
    }
}
