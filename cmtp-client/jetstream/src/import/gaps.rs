//! Detects messages that a stream discarded before the import read them.
//!
//! A consumer skips the sequences of other subjects too. A skipped sequence counts as lost only if
//! it is before the stream's first message, or if the stream has no other subjects.

use std::ops::Range;
use std::{fmt, mem};

use async_nats::jetstream::stream::{Config, Info, RetentionPolicy};

/// The stream sequences that an import has skipped since the last check.
pub(super) struct Gaps {
    filter: String,
    newest: u64,
    skipped: Vec<Range<u64>>,
}

/// Discarded messages that were not imported.
pub(super) struct Gap {
    count: u64,
    first: u64,
    last: u64,
    /// Whether they may have had other subjects.
    is_shared: bool,
}

impl Gaps {
    /// Starts after the sequence `position`.
    pub(super) fn new(filter: &str, position: u64) -> Self {
        Self { filter: filter.to_owned(), newest: position, skipped: Vec::new() }
    }

    /// The highest sequence that was received or skipped.
    pub(super) const fn newest(&self) -> u64 {
        self.newest
    }

    pub(super) fn received(&mut self, sequence: u64) {
        self.skip_to(sequence);
        self.newest = self.newest.max(sequence);
    }

    /// Returns what was lost since the last check. `is_idle` means that the consumer had nothing
    /// left after `stream` was read.
    pub(super) fn check(&mut self, stream: &Info, is_idle: bool) -> Option<Gap> {
        let Info { config, state, .. } = stream;
        let is_shared = !covers_stream(&self.filter, config);
        self.skip_to(state.first_sequence);
        let skipped = mem::take(&mut self.skipped);
        if is_shared && is_idle {
            // The rest has other subjects, and may expire unreported.
            self.newest = self.newest.max(state.last_sequence);
        }
        // Such a stream removes the messages of other subjects as soon as they are consumed.
        if is_shared && config.retention != RetentionPolicy::Limits {
            return None;
        }
        let has_holes = !is_shared && state.deleted_count.is_some_and(|count| count > 0);
        let end = if has_holes { u64::MAX } else { state.first_sequence };
        let lost = skipped.iter().map(|range| range.start..range.end.min(end));
        let lost: Vec<_> = lost.filter(|range| !range.is_empty()).collect();
        Some(Gap {
            count: lost.iter().map(|range| range.end - range.start).sum(),
            first: lost.first()?.start,
            last: lost.last()?.end - 1,
            is_shared,
        })
    }

    fn skip_to(&mut self, next: u64) {
        if next.saturating_sub(self.newest) > 1 {
            self.skipped.push(self.newest + 1..next);
            self.newest = next - 1;
        }
    }
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { count, first, last, is_shared } = *self;
        if count == 1 {
            write!(f, "message {first} was discarded before it was imported")?;
        } else {
            if count <= last - first {
                write!(f, "{count} of the ")?;
            }
            write!(f, "messages {first} to {last} were discarded before they were imported")?;
        }
        if is_shared {
            f.write_str(" (this includes other subjects of the stream)")
        } else {
            Ok(())
        }
    }
}

/// Whether every message of the stream matches the filter.
fn covers_stream(filter: &str, config: &Config) -> bool {
    let has_others =
        config.mirror.is_some() || config.sources.is_some() || config.subject_transform.is_some();
    filter == ">" || !has_others && config.subjects.iter().all(|subject| covers(filter, subject))
}

/// Whether every subject that matches `pattern` matches `filter` too.
fn covers(filter: &str, pattern: &str) -> bool {
    let (mut filter, mut pattern) = (filter.split('.'), pattern.split('.'));
    loop {
        match (filter.next(), pattern.next()) {
            (None, None) | (Some(">"), Some(_)) => return true,
            (Some("*"), Some(token)) if token != ">" => {}
            (Some(wanted), Some(token)) if wanted == token => {}
            _ => return false,
        }
    }
}
