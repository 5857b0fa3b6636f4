//! Journal metrics.

use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Registry, Unit};

/// The journal's counters. Clones share them.
#[derive(Clone, Debug)]
pub struct JournalMetrics {
    entries: Counter,
    bytes: Counter,
    commit_seconds: Histogram,
}

impl Default for JournalMetrics {
    fn default() -> Self {
        Self {
            entries: Counter::default(),
            bytes: Counter::default(),
            // From 50 µs (a commit in memory) to 26 s (a stalled disk).
            commit_seconds: Histogram::new(exponential_buckets(50e-6, 2.0, 20)),
        }
    }
}

impl JournalMetrics {
    /// Records a written commit.
    pub(super) fn committed(&self, entries: usize, bytes: usize, took: Duration) {
        self.entries.inc_by(entries as u64);
        self.bytes.inc_by(bytes as u64);
        self.commit_seconds.observe(took.as_secs_f64());
    }

    pub fn register(&self, registry: &mut Registry) {
        let Self { entries, bytes, commit_seconds } = self.clone();
        registry.register("journal_entries", "Entries written to the journal", entries);
        let help = "Bytes written to the journal";
        registry.register_with_unit("journal_written", help, Unit::Bytes, bytes);
        let help = "Time to sign, write and, in mode wal, sync a commit";
        registry.register_with_unit("journal_commit", help, Unit::Seconds, commit_seconds);
    }
}
