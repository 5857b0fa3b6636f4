//! The rates at which streams may seal short segments. Times are those of [`crate::clock::monotonic`].

use std::sync::Arc;
use std::time::Duration;

use cmtp_spec::SECOND;

use crate::share::bucket::{Rate, TokenBucket};
use crate::share::pool::Account;

/// The allowance of one stream. Only seals use it up, so an idle stream costs the others nothing.
#[derive(Debug, Default)]
pub struct SealPace {
    bucket: TokenBucket,
    /// The address whose streams also have a common allowance.
    account: Option<Arc<Account>>,
    is_door: bool,
    sealed: u64,
    /// Whether the stream's own allowance has delayed the last seal.
    has_waited: bool,
}

impl SealPace {
    /// Returns an allowance that is also limited by that of an address.
    pub fn of_address(account: &Arc<Account>, is_door: bool) -> Self {
        Self { account: Some(Arc::clone(account)), is_door, ..Self::default() }
    }

    /// Returns the time until the next seal is allowed.
    pub fn delay(&mut self, now: u64) -> Duration {
        let own = self.bucket.check(STREAM, 1, now).err().unwrap_or_default();
        self.has_waited = !own.is_zero();
        let Some(account) = &self.account else { return own };
        let mut common = account.seals.lock().check(ADDRESS, 1, now).err().unwrap_or_default();
        // [DOR-8] A door's streams belong to many users, so each keeps a rate of its own.
        if self.is_door {
            let since = Duration::from_micros(now.saturating_sub(self.sealed));
            common = common.min(DOOR_INTERVAL.saturating_sub(since));
        }
        own.max(common)
    }

    /// Records a seal. Streams that have waited together put their address into debt, which their next seals repay.
    pub fn charge(&mut self, now: u64) {
        self.bucket.charge(STREAM, 1, now);
        self.sealed = now;
        if let Some(account) = &self.account {
            // A door does not wait for its debt, which would otherwise grow without end.
            let debt_max = if self.is_door { DOOR_INTERVAL } else { Duration::MAX };
            let _or_free = account.seals.lock().take_within(ADDRESS, now, debt_max);
        }
    }

    /// Restores the stream's burst if the seal of these `lines` has waited without gathering a second one.
    ///
    /// Their publisher then probably waits for each delivery, so further waits would save no seal either.
    pub fn note_lines(&mut self, lines: &[u8]) {
        if self.has_waited && lines.split_inclusive(|it| *it == b'\n').nth(1).is_none() {
            self.bucket = TokenBucket::default();
        }
    }
}

/// 200 seals a second. Each leaves about 300 bytes that never expire.
const STREAM: Rate = Rate::every(SECOND / 200, 20);
/// The burst lets one event reach all streams that an address may have.
const ADDRESS: Rate = Rate::every(SECOND / 1_000, 2_048);
/// Time between two seals of a stream, once its door has used up the address's allowance.
const DOOR_INTERVAL: Duration = Duration::from_millis(50);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::micros;

    fn streams(count: usize, is_door: bool) -> Vec<SealPace> {
        let account = Arc::new(Account::new([192, 0, 2, 1].into(), Arc::default()));
        (0..count).map(|_| SealPace::of_address(&account, is_door)).collect()
    }

    /// Returns the seals of each stream in the first ten seconds, if all of them always have bytes.
    fn flood(streams: &mut [SealPace]) -> Vec<u64> {
        let mut due = vec![0; streams.len()];
        let mut seals = vec![0; streams.len()];
        for now in (0..10 * SECOND).step_by(1_000) {
            for (at, stream) in streams.iter_mut().enumerate() {
                if due[at] <= now {
                    stream.charge(now);
                    seals[at] += 1;
                    due[at] = now + micros(stream.delay(now));
                }
            }
        }
        seals
    }

    #[test]
    fn a_slow_stream_never_waits_beside_idle_ones() {
        let mut streams = streams(600, false);
        for now in (0..10 * SECOND).step_by(10_000) {
            assert_eq!(streams[0].delay(now), Duration::ZERO);
            streams[0].charge(now);
        }
    }

    #[test]
    fn the_seals_of_a_stream_and_of_an_address_are_bounded() {
        assert!((2_000..=2_020).contains(&flood(&mut [SealPace::default()])[0]));
        let seals = flood(&mut streams(100, false));
        assert!((11_000..=12_248).contains(&seals.iter().sum::<u64>()), "{seals:?}");
        assert!(seals.iter().all(|it| *it >= 60), "{seals:?}");
    }

    #[test]
    fn a_stream_waits_only_while_that_gathers_lines() {
        for (lines, expected) in [("a\n", 1..=50), ("a\nb\n", 950..=1_000)] {
            let mut pace = SealPace::default();
            let mut now = 0;
            let mut waits = 0;
            for _ in 0..1_000 {
                now += 1_000;
                let delay = micros(pace.delay(now));
                waits += u32::from(delay > 0);
                now += delay;
                pace.charge(now);
                pace.note_lines(lines.as_bytes());
            }
            assert!(expected.contains(&waits), "{lines:?}: {waits}");
        }
    }

    #[test]
    fn each_stream_of_a_door_keeps_its_rate() {
        // [DOR-8]
        let mut streams = streams(200, true);
        let seals = flood(&mut streams);
        assert!(seals.iter().all(|it| (200..=300).contains(it)), "{seals:?}");
        // The door is left with no debt.
        streams[0].charge(11 * SECOND);
        assert_eq!(streams[0].delay(11 * SECOND), Duration::ZERO);
    }
}
