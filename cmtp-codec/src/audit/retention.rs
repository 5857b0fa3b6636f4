//! [AUD-32] Messages that were removed in the period that the auditor expects to be retained.

use cmtp_spec::EntryType;

use crate::audit::Auditor;
use crate::journal::Expiry;
use crate::receipt::Entry;

impl Auditor {
    /// [AUD-32] Sets the start of the retention period, in microseconds since 1970. Call this before the
    /// first commit.
    pub const fn expect_retained_since(&mut self, time: u64) {
        self.retained_since = time;
    }

    /// Finds the period's first entry, and counts its erasures.
    pub(super) fn follow_period(&mut self, index: u64, entry: &Entry) {
        if entry.time >= self.retained_since {
            self.first_retained.get_or_insert(index);
            let is_erasure = matches!(entry.entry_type, EntryType::REDACTED | EntryType::FORGOTTEN);
            self.summary.erasures_in_period += u64::from(is_erasure);
        }
    }

    /// [RET-5] [FLT-8] Accepts the destroyed keys of an `expired` entry or of a fleet's statement.
    pub(super) fn accept_expiry(&mut self, expiry: Expiry) {
        if let Some(first) = self.first_retained {
            let ranges = expiry.pieces.iter().filter(|range| *range.end() >= first);
            let starts = ranges.map(|range| first.max(*range.start()));
            self.summary.expired_early = starts.chain(self.summary.expired_early).min();
        }
        self.erased.add_expiry(expiry);
    }

    /// [ARC-7] Counts the erased messages from the entry `start` on whose erasure no entry records.
    pub(super) fn count_unrecorded_from(&mut self, start: u64) {
        let unrecorded = self.erased.finish().filter_map(|finding| finding.index);
        for index in unrecorded.filter(|index| *index >= start) {
            self.summary.erasures_unrecorded += 1;
            let early = self.first_retained.is_some_and(|first| index >= first).then_some(index);
            self.summary.expired_early = early.into_iter().chain(self.summary.expired_early).min();
        }
    }
}
