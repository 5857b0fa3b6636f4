//! Decides whether a reader of a period needs an earlier segment, by its row in the catalog or else by its entries.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use crate::catalog::{self, Row};
use crate::files::{self, ENTRIES};
use crate::outline::{NAMING, Outline, REPLACED, TEAM};

/// The start of the period, and what the entries before it have shown.
#[derive(Clone, Debug)]
pub(crate) struct PeriodStart {
    /// In microseconds since 1970.
    since: u64,
    /// The rows of the segments before the period, without the kinds of entry that a later row replaces.
    rows: BTreeMap<u64, Row>,
    has_team: bool,
    /// Whether an entry has reached `since`. No later segment is skipped then.
    is_reached: bool,
}

impl PeriodStart {
    pub(crate) fn new(dir: &Path, since: u64) -> Self {
        let mut rows = catalog::read(dir);
        rows.retain(|_, it| it.outline.time < since && it.is_current(dir));
        // [JRN-26] Entry times do not decrease, so the last of these segments confirms that all precede the period.
        if let Some(&last) = rows.values().next_back() {
            let is_true = |it: Outline| it.time < since && it.entries == last.outline.entries;
            let is_confirmed = read_outline(dir, last.first).is_some_and(is_true);
            rows.retain(|_, it| is_confirmed && it.end() <= last.end());
        }
        let mut later = 0;
        for row in rows.values_mut().rev() {
            row.outline.kinds &= !(later & REPLACED);
            later |= row.outline.kinds;
        }
        Self { since, rows, has_team: false, is_reached: false }
    }

    /// Returns the number of entries of the next segment, which starts at entry `first`, if it can be skipped.
    pub(crate) fn skip(&mut self, dir: &Path, first: u64) -> Option<u64> {
        if self.is_reached {
            return None;
        }
        let listed = self.rows.get(&first).map(|it| it.outline);
        let Some(outline) = listed.or_else(|| read_outline(dir, first)) else {
            // The damaged entry may be a change of the team.
            self.has_team = true;
            return None;
        };
        self.take(outline)
    }

    fn take(&mut self, Outline { entries, time, kinds }: Outline) -> Option<u64> {
        self.is_reached = time >= self.since;
        self.has_team |= kinds & TEAM != 0;
        let needed = if self.has_team { kinds } else { kinds & !NAMING };
        (!self.is_reached && needed == 0).then_some(entries)
    }
}

fn read_outline(dir: &Path, first: u64) -> Option<Outline> {
    Outline::of(&fs::read(files::path(dir, first, ENTRIES)).ok()?)
}

#[cfg(test)]
mod tests {
    use cmtp_codec::Entry;
    use cmtp_spec::{EntryType, Opcode};

    use super::*;
    use crate::gap::unknown_entry;

    fn start() -> PeriodStart {
        PeriodStart { since: 10, rows: BTreeMap::new(), has_team: false, is_reached: false }
    }

    fn skip(start: &mut PeriodStart, entries: &[(EntryType, u64)]) -> Option<u64> {
        let entry =
            |&(entry_type, time)| Entry { entry_type, opcode: Opcode::IW, ..unknown_entry(time) };
        start
            .take(Outline::of(&Vec::from_iter(entries.iter().flat_map(|it| entry(it).to_bytes())))?)
    }

    #[test]
    fn only_a_segment_of_earlier_calls_is_skipped() {
        use EntryType as Type;
        for (entries, skipped) in [
            (&[(Type::EXCHANGE, 5), (Type::OUTCOME, 9), (Type::CONFIG, 9)][..], Some(3)),
            (&[(Type::EXCHANGE, 5), (Type::EXCHANGE, 10)], None),
            (&[(Type::EXCHANGE, 5), (Type::EXCHANGE, 4)], None),
            (&[(Type::EXCHANGE, 0)], None),
            (&[(Type::KEYS, 5)], None),
            (&[(Type::FORGOTTEN, 5)], None),
            (&[], None),
        ] {
            assert_eq!(skip(&mut start(), entries), skipped, "{entries:?}");
        }
    }

    #[test]
    fn the_name_of_a_member_may_follow_in_the_next_segment() {
        let mut start = start();
        assert_eq!(skip(&mut start, &[(EntryType::TEAM, 5)]), None);
        assert_eq!(skip(&mut start, &[(EntryType::OUTCOME, 5)]), None);
        assert_eq!(skip(&mut start, &[(EntryType::EXCHANGE, 5)]), Some(1));
    }
}
