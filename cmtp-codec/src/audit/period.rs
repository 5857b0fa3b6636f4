//! [AUD-32] The period whose calls must still be in the journal.

use std::time::Duration;

use cmtp_spec::SECOND;

/// The period of an audit. Times are in microseconds since 1970.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Period {
    /// The start, or 0 for the whole journal.
    pub start: u64,
    /// The time of the last entry.
    pub end: u64,
    /// The number of its calls, without pruned ones.
    pub calls: u64,
    /// The longest retention that the journal records, if that has set the start.
    pub retention: Option<Duration>,
}

/// The first entry of each minute. A period that a retention sets is known only at the end of an audit, and
/// starts at a full minute.
#[derive(Clone, Debug, Default)]
pub(crate) struct Timeline {
    ticks: Vec<Tick>,
    calls: u64,
    /// The start that the user has chosen.
    pub(crate) since: Option<u64>,
    /// The longest recorded retention, with `Duration::MAX` for none.
    longest: Option<Duration>,
    /// The longest retention that earlier audits have seen.
    pub(crate) known: Duration,
}

#[derive(Clone, Copy, Debug)]
struct Tick {
    time: u64,
    index: u64,
    /// The number of earlier calls.
    calls: u64,
}

impl Timeline {
    /// Takes the next entry. Times must not decrease.
    pub(crate) fn push(&mut self, index: u64, time: u64, ends_call: bool) {
        let slot = |time: u64| (time / MINUTE, Some(time) >= self.since);
        if self.ticks.last().is_none_or(|last| slot(last.time) != slot(time)) {
            self.ticks.push(Tick { time, index, calls: self.calls });
        }
        self.calls += u64::from(ends_call);
    }

    pub(crate) fn add_retention(&mut self, age: Option<Duration>) {
        self.longest = self.longest.max(age.or(Some(Duration::MAX)));
    }

    /// Returns the time of an audited entry, to the minute.
    pub(crate) fn time_of(&self, index: u64) -> u64 {
        let later = self.ticks.partition_point(|it| it.index <= index);
        self.ticks[..later].last().map_or(0, |it| it.time)
    }

    /// Returns the period that ends at `end`.
    ///
    /// `removed` is the time of the newest call that pruning or a fleet has removed. Both leave no entry, and so
    /// may have acted at any time up to `now`.
    pub(crate) fn period(&self, end: u64, removed: u64, now: u64) -> Period {
        let longest = self.longest.map(|it| it.max(self.known));
        let retention = longest.filter(|it| self.since.is_none() && *it < Duration::MAX);
        let start = match retention {
            Some(age) => {
                let age = u64::try_from(age.as_micros()).unwrap_or(u64::MAX);
                let expired = end.saturating_sub(age).max(removed.min(now.saturating_sub(age)));
                (expired / MINUTE + 1).saturating_mul(MINUTE)
            }
            None => self.since.unwrap_or(0),
        };
        let earlier = self.ticks.get(self.position(start)).map_or(self.calls, |it| it.calls);
        Period { start, end, calls: self.calls - earlier, retention }
    }

    /// Returns the first audited entry from `time` on, or `u64::MAX`.
    pub(crate) fn first_from(&self, time: u64) -> u64 {
        self.ticks.get(self.position(time)).map_or(u64::MAX, |it| it.index)
    }

    /// Returns an audited entry before `time`, or 0.
    pub(crate) fn entry_before(&self, time: u64) -> u64 {
        self.ticks[..self.position(time)].last().map_or(0, |it| it.index)
    }

    fn position(&self, time: u64) -> usize {
        self.ticks.partition_point(|it| it.time < time)
    }
}

const MINUTE: u64 = 60 * SECOND;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_period_is_the_longest_retention_unless_the_user_names_one() {
        // [AUD-32]
        let minutes = |count: u64| Some(Duration::from_secs(60 * count));
        let half = MINUTE / 2;
        for (since, ages, removed, now, start, calls) in [
            (None, &[][..], 0, 100, 0, 201),
            (None, &[minutes(10), None], 0, 100, 0, 201),
            (None, &[minutes(30), minutes(10)], 0, 500, 71 * MINUTE, 59),
            (None, &[minutes(30)], 80, 500, 81 * MINUTE, 39),
            (None, &[minutes(30)], 95, 105, 76 * MINUTE, 49),
            (Some(99 * MINUTE + half), &[minutes(30)], 0, 100, 99 * MINUTE + half, 2),
        ] {
            let mut timeline = Timeline { since, ..Timeline::default() };
            (0..=200).for_each(|index| timeline.push(index, index * half, true));
            ages.iter().for_each(|age| timeline.add_retention(*age));
            let period = timeline.period(100 * MINUTE, removed * MINUTE, now * MINUTE);
            assert_eq!((period.start, period.calls), (start, calls), "{since:?}, {ages:?}");
            assert_eq!(timeline.first_from(start), 201 - calls);
        }
    }
}
