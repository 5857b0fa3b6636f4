//! A count of requests or bytes that outlasts a change of its limit.

use std::time::Duration;

use cmtp_server_store::share::bucket::{Rate, TokenBucket};

/// A token bucket whose limit may change. All limits must have the same period.
///
/// [DOR-42] A change keeps the count, even above a lower limit. That excess is refilled at the earlier
/// rate, because it would otherwise block its user for many periods.
#[derive(Debug)]
pub(super) struct Meter {
    limit: Rate,
    /// The tokens that are refilled in each period. They exceed those of `limit` during an excess.
    refill: u64,
    bucket: TokenBucket,
}

impl Meter {
    pub(super) fn new(limit: Rate) -> Self {
        Self { limit, refill: limit.tokens, bucket: TokenBucket::default() }
    }

    pub(super) fn set_limit(&mut self, limit: Rate, now: u64) {
        self.limit = limit;
        self.rate(now);
    }

    /// Returns the tokens that are not refilled.
    pub(super) fn used(&mut self, now: u64) -> u64 {
        let rate = self.rate(now);
        self.bucket.used(rate, now)
    }

    /// Returns the time to wait if `amount` is not available.
    pub(super) fn check(&mut self, amount: u64, now: u64) -> Result<(), Duration> {
        let rate = self.rate(now);
        self.bucket.check(rate, amount, now)
    }

    /// Takes one token if it is available within `delay_max`. Returns the time to wait for it in both cases.
    pub(super) fn take_within(
        &mut self,
        now: u64,
        delay_max: Duration,
    ) -> Result<Duration, Duration> {
        let rate = self.rate(now);
        self.bucket.take_within(rate, now, delay_max)
    }

    /// Takes `amount` tokens, even if they are not available.
    pub(super) fn charge(&mut self, amount: u64, now: u64) {
        let rate = self.rate(now);
        self.bucket.charge(rate, amount, now);
    }

    /// Moves the bucket to the rate of the limit, unless it has an excess. Returns the bucket's rate.
    fn rate(&mut self, now: u64) -> Rate {
        if self.refill == self.limit.tokens {
            return self.limit;
        }
        let earlier = Rate { tokens: self.refill, ..self.limit };
        if self.refill > self.limit.tokens && self.bucket.used(earlier, now) > self.limit.burst {
            return earlier;
        }
        self.bucket = self.bucket.converted(earlier, self.limit, now);
        self.refill = self.limit.tokens;
        self.limit
    }
}

#[cfg(test)]
mod tests {
    use cmtp_spec::SECOND;

    use super::*;

    const fn each_second(tokens: u64) -> Rate {
        Rate { burst: tokens, tokens, period: SECOND }
    }

    #[test]
    fn no_series_of_limits_changes_the_count() {
        // [DOR-42]
        for limits in [&[10, 1000][..], &[5000, 1], &[900], &[1, 10, 899, 901, 1, 1000]] {
            let mut meter = Meter::new(each_second(1000));
            meter.charge(900, SECOND);
            for &limit in limits {
                meter.set_limit(each_second(limit), SECOND);
                assert_eq!(meter.used(SECOND), 900, "{limits:?}");
                assert_eq!(meter.check(1, SECOND).is_ok(), limit > 900, "{limits:?}");
            }
        }
    }

    #[test]
    fn an_excess_ends_within_a_period_and_then_the_lower_rate_applies() {
        let mut meter = Meter::new(each_second(1000));
        meter.charge(1000, 0);
        meter.set_limit(each_second(10), 0);
        assert_eq!(meter.check(0, 0), Err(Duration::from_millis(990)));
        assert_eq!(meter.used(990_000), 10);
        assert_eq!(meter.used(1_490_000), 5);
    }
}
