//! Pauses the work on summaries while calls need the cores. A low priority alone costs them an eighth of their rate.

use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};

/// The signs of load since the last job.
#[derive(Default)]
pub(super) struct Pace {
    /// The time of the last look at the journal, and its length then.
    last: Option<(Instant, u64)>,
    paused_until: Option<Instant>,
}

/// The times of one job.
#[derive(Clone, Copy, Default)]
pub(super) struct JobTime {
    elapsed: Duration,
    on_core: Duration,
}

impl Pace {
    /// Takes the times of the job that has just ended.
    pub(super) fn record(&mut self, JobTime { elapsed, on_core }: JobTime, now: Instant) {
        let has_waited = elapsed > on_core + on_core / 2;
        self.paused_until = has_waited.then(|| now + elapsed * PAUSE_FACTOR);
    }

    /// Returns how long the next job should wait, if the journal now has these `entries`.
    pub(super) fn pause(&mut self, entries: u64, now: Instant) -> Duration {
        let (then, before) = self.last.replace((now, entries)).unwrap_or((now, entries));
        let added = u128::from(entries.saturating_sub(before));
        // Otherwise the cores are busy with other programs, which have no such claim.
        let has_load = added * 1000 > BUSY_RATE * (now - then).as_millis();
        self.paused_until.take_if(|_| !has_load);
        self.paused_until.map_or(Duration::ZERO, |until| until.saturating_duration_since(now))
    }
}

impl JobTime {
    /// Runs `job` on this thread.
    pub(super) fn of<T>(job: impl FnOnce() -> T) -> (T, Self) {
        let on_core =
            || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default();
        let started = Instant::now();
        let before = on_core();
        let result = job();
        (result, Self { elapsed: started.elapsed(), on_core: on_core().saturating_sub(before) })
    }
}

const PAUSE_FACTOR: u32 = 10;
/// Entries per second. The work for fewer takes under a twentieth of a core.
const BUSY_RATE: u128 = 500;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_pauses_only_while_it_competes_with_many_calls() {
        let millis = Duration::from_millis;
        // The job's time on a core, and the journal's growth in its 400 ms and in the next second.
        for (on_core, added, later, expected) in [
            (170, 2000, 5000, [4000, 3000]),
            (170, 2000, 10, [4000, 0]),
            (170, 40, 5000, [0, 0]),
            (380, 2000, 5000, [0, 0]),
        ] {
            let start = Instant::now();
            let mut pace = Pace::default();
            assert_eq!(pace.pause(7, start), Duration::ZERO);
            let end = start + millis(400);
            pace.record(JobTime { elapsed: millis(400), on_core: millis(on_core) }, end);
            let first = pace.pause(7 + added, end);
            let second = pace.pause(7 + added + later, end + millis(1000));
            assert_eq!([first, second], expected.map(millis), "{on_core} {added} {later}");
        }
    }
}
