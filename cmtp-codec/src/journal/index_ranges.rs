//! A set of entry indexes that mostly lie in long runs.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// The last entry of each range, by its first. The ranges neither overlap nor touch.
#[derive(Clone, Debug, Default)]
pub struct IndexRanges(BTreeMap<u64, u64>);

impl IndexRanges {
    /// Returns whether a range has `index`.
    pub fn contains(&self, index: u64) -> bool {
        self.0.range(..=index).next_back().is_some_and(|(_, last)| index <= *last)
    }

    /// Adds a range.
    pub fn insert(&mut self, range: RangeInclusive<u64>) {
        let (mut first, mut last) = range.into_inner();
        while let Some((&start, &end)) = self.0.range(..=last.saturating_add(1)).next_back()
            && end.saturating_add(1) >= first
        {
            self.0.remove(&start);
            (first, last) = (first.min(start), last.max(end));
        }
        self.0.insert(first, last);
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
            let mut set = IndexRanges::default();
            chosen.iter().for_each(|&range| set.insert(range.clone()));
            for index in 0..7 {
                assert_eq!(set.contains(index), chosen.iter().any(|it| it.contains(&index)));
            }
            assert!(set.0.values().all(|last| !set.contains(last + 1)), "{chosen:?}");
        }
    }
}
