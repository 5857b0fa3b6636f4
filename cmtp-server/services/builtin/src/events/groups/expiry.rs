//! Events that retention removed before a group had finished them.
//!
//! Retention waits for groups, so this needs an unlisted group, a seek during a sweep, or an older release.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use cmtp_server_core::service::order::View;
use cmtp_server_store::refusal::Refusal;

use crate::events::gaps::Gaps;
use crate::events::groups::progress::{
    Counts, Expired, GroupEffect, GroupId, Progress, SKIPPED, WAITING, run_start,
};

/// The unfinished events of a group that expired since its last write. The next write records them.
#[derive(Default)]
pub(super) struct ExpiredRuns {
    /// Runs of events, in ascending order.
    events: Vec<RangeInclusive<u64>>,
    /// Number of these events that the group's `waiting` count includes.
    waiting: u64,
    /// The rows to change, as in [`GroupEffect`].
    finished: Vec<u64>,
    skipped: BTreeMap<u64, Option<u64>>,
}

impl ExpiredRuns {
    pub(super) fn find(
        group: &GroupId,
        view: &View<'_>,
        progress: &Progress,
        expired: u64,
        gaps: &Gaps,
    ) -> Result<Self, Refusal> {
        let mut expired_runs = Self::default();
        // A new group starts at the first remaining event.
        let Some(stored) = progress.stored.filter(|_| expired > 0) else { return Ok(expired_runs) };
        if progress.counts.is_none_or(|counts| counts.waiting > 0) {
            group.each(view, WAITING, 0..=expired, |sequence, _| {
                expired_runs.events.push(sequence..=sequence);
                expired_runs.finished.push(sequence);
            })?;
            group.each(view, SKIPPED, 0..=expired, |last, value| {
                expired_runs.events.push(run_start(value, last)..=last);
                expired_runs.skipped.insert(last, None);
            })?;
            if let Some((first, last)) = group.run_of(view, expired)?.filter(|run| run.1 > expired)
            {
                expired_runs.events.push(first..=expired);
                expired_runs.skipped.insert(last, Some(expired + 1));
            }
            expired_runs.events.sort_unstable_by_key(|run| *run.start());
            expired_runs.waiting = expired_runs.count();
        }
        expired_runs.events.extend(gaps.runs(stored + 1..=expired));
        Ok(expired_runs)
    }

    /// Returns the number of rows that were read to find the runs.
    pub(super) fn rows(&self) -> u64 {
        (self.finished.len() + self.skipped.len()) as u64
    }

    /// Returns the group's totals once these events count as expired.
    pub(super) fn counts(&self, stored: Counts) -> Counts {
        let waiting = stored.waiting.saturating_sub(self.waiting);
        Counts { waiting, expired: stored.expired + self.count(), ..stored }
    }

    /// [GRP-10] Returns the initial effect of a write that records these events. Events that the
    /// write acknowledges were delivered in time, and don't count.
    pub(super) fn record(self, counts: &mut Counts, acknowledged: &[u64]) -> GroupEffect {
        let done = acknowledged.iter().filter(|it| self.contains(**it)).count() as u64;
        *counts = self.counts(*counts);
        counts.expired -= done;
        let expired = self.summary().map(|it| Expired { count: it.count - done, ..it });
        let expired = expired.filter(|it| it.count > 0);
        GroupEffect {
            finished: self.finished,
            skipped: self.skipped,
            expired,
            ..GroupEffect::default()
        }
    }

    fn summary(&self) -> Option<Expired> {
        let (first, last) = (*self.events.first()?.start(), *self.events.last()?.end());
        Some(Expired { count: self.count(), first, last })
    }

    fn count(&self) -> u64 {
        self.events.iter().map(|run| run.end() + 1 - run.start()).sum()
    }

    fn contains(&self, event: u64) -> bool {
        let next = self.events.partition_point(|run| *run.end() < event);
        self.events.get(next).is_some_and(|run| run.contains(&event))
    }
}
