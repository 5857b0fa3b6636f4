//! The numbers that restores have skipped in a channel or a change feed.

use std::ops::RangeInclusive;

/// Ascending ranges of numbers that no event has, or will have.
#[derive(Default)]
pub(crate) struct Gaps(Vec<RangeInclusive<u64>>);

impl Gaps {
    /// Adds a gap below all others.
    pub(super) fn prepend(&mut self, gap: RangeInclusive<u64>) {
        if !gap.is_empty() {
            self.0.insert(0, gap);
        }
    }

    /// Returns the gaps that end above `number`.
    pub(super) fn above(mut self, number: u64) -> Self {
        self.0.retain(|gap| *gap.end() > number);
        self
    }

    pub(super) fn find(&self, number: u64) -> Option<&RangeInclusive<u64>> {
        self.0.iter().find(|gap| gap.contains(&number))
    }

    /// [EVT-7] Returns whether a lost event may have had this number.
    pub(super) fn may_be_lost(&self, number: u64) -> bool {
        self.find(number).is_some_and(|gap| gap.end() - number >= NEVER_USED)
    }

    /// Splits `numbers` into the runs between the gaps.
    pub(super) fn runs(&self, numbers: RangeInclusive<u64>) -> Vec<RangeInclusive<u64>> {
        let (mut first, last) = numbers.into_inner();
        let mut runs = Vec::new();
        for gap in &self.0 {
            runs.push(first..=last.min(gap.start() - 1));
            first = first.max(gap.end() + 1);
        }
        runs.push(first..=last);
        runs.retain(|run| !run.is_empty());
        runs
    }

    /// Returns those of `numbers` that are in no gap.
    pub(super) fn skip(&self, numbers: RangeInclusive<u64>) -> impl Iterator<Item = u64> + use<> {
        self.runs(numbers).into_iter().flatten()
    }

    /// Counts those of `numbers` that are in no gap.
    pub(super) fn count(&self, numbers: RangeInclusive<u64>) -> u64 {
        self.runs(numbers).iter().map(|run| run.end() + 1 - run.start()).sum()
    }
}

/// The numbers at the end of a gap are the last millisecond of a restore, and so no event had them. A
/// follower reaches them by counting back from the newest event.
const NEVER_USED: u64 = 1000;
