//! A token bucket. All times are in microseconds, on any one clock.

use std::time::Duration;

/// The capacity and refill rate of a [`TokenBucket`].
#[derive(Clone, Copy, Debug)]
pub struct Rate {
    /// Capacity of a bucket.
    pub burst: u64,
    /// Tokens refilled in each `period`. Never 0.
    pub tokens: u64,
    pub period: u64,
}

impl Rate {
    /// A rate of one token in each `period`.
    pub const fn every(period: u64, burst: u64) -> Self {
        Self { burst, tokens: 1, period }
    }
}

/// A token bucket that starts full and can go into debt. Every call must pass the same [`Rate`].
#[derive(Clone, Copy, Debug, Default)]
pub struct TokenBucket {
    /// The time at which the bucket is full again, times [`Rate::tokens`] so that it is exact.
    full_at: u128,
}

impl TokenBucket {
    /// Returns the tokens that are not fully refilled.
    pub fn used(self, rate: Rate, now: u64) -> u64 {
        let used = self.full_at.saturating_sub(times(now, rate.tokens));
        u64::try_from(used.div_ceil(rate.period.into())).unwrap_or(u64::MAX)
    }

    /// Returns the time to wait if `amount` is not available.
    pub fn check(mut self, rate: Rate, amount: u64, now: u64) -> Result<(), Duration> {
        self.charge(rate, amount, now);
        let used = self.full_at - times(now, rate.tokens);
        let wait = used.saturating_sub(times(rate.burst, rate.period)).div_ceil(rate.tokens.into());
        if wait == 0 {
            return Ok(());
        }
        Err(u64::try_from(wait).map_or(Duration::MAX, Duration::from_micros))
    }

    /// Takes one token if it is available within `delay_max`. Returns the time to wait for it in both cases.
    pub fn take_within(
        &mut self,
        rate: Rate,
        now: u64,
        delay_max: Duration,
    ) -> Result<Duration, Duration> {
        let delay = self.check(rate, 1, now).err().unwrap_or_default();
        if delay > delay_max {
            return Err(delay);
        }
        self.charge(rate, 1, now);
        Ok(delay)
    }

    /// Returns `amount` tokens that were taken.
    pub fn refund(&mut self, rate: Rate, amount: u64) {
        self.full_at = self.full_at.saturating_sub(times(amount, rate.period));
    }

    /// Returns a bucket for the rate `new` that lacks as many tokens as this one.
    pub fn converted(self, old: Rate, new: Rate, now: u64) -> Self {
        let mut converted = Self::default();
        converted.charge(new, self.used(old, now), now);
        converted
    }

    /// Takes `amount` tokens, even if they are not available.
    pub fn charge(&mut self, rate: Rate, amount: u64, now: u64) {
        let start = self.full_at.max(times(now, rate.tokens));
        self.full_at = start.saturating_add(times(amount, rate.period));
    }
}

fn times(left: u64, right: u64) -> u128 {
    u128::from(left) * u128::from(right)
}

#[cfg(test)]
mod tests {
    use cmtp_spec::SECOND;

    use super::*;

    #[test]
    fn a_debt_delays_the_next_request() {
        let rate = Rate { burst: 100, tokens: 50, period: SECOND };
        let mut bucket = TokenBucket::default();
        assert_eq!(bucket.check(rate, 100, 0), Ok(()));
        bucket.charge(rate, 250, 0);
        assert_eq!(bucket.check(rate, 50, 0), Err(Duration::from_secs(4)));
        assert_eq!(bucket.check(rate, 50, 4 * SECOND), Ok(()));
        // An idle bucket saves up no more than its capacity.
        assert_eq!(bucket.check(rate, 150, 60 * SECOND), Err(Duration::from_secs(1)));
    }
}
