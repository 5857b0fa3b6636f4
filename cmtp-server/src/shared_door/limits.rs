//! The limits of each user: requests a second, requests in flight and bytes a day.

use std::collections::HashMap;
use std::net::IpAddr;
use std::num::{NonZeroU32, NonZeroU64};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use axum::http::StatusCode;
use cmtp_client::door::{Gateway, Problem, Share};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{sleep, timeout};

use crate::storage::lock;

/// The limits that a shared door applies to each user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct UserLimits {
    /// Requests a second. A burst may have twice as many. Default: 50.
    pub rate: NonZeroU32,
    /// Requests and streams in flight. Default: 64.
    pub in_flight: NonZeroU32,
    /// Bytes of requests and responses a day. Default: 10 GiB.
    pub daily_bytes: NonZeroU64,
}

impl Default for UserLimits {
    fn default() -> Self {
        let count = |count| NonZeroU32::new(count).unwrap_or(NonZeroU32::MIN);
        let daily_bytes = NonZeroU64::new(10 << 30).unwrap_or(NonZeroU64::MIN);
        Self { rate: count(50), in_flight: count(64), daily_bytes }
    }
}

/// Whom a request is charged to.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Party {
    User(String),
    Anonymous(IpAddr),
    /// The requests from an address that failed authentication.
    Rejected(IpAddr),
}

/// The accounts of all parties that are active or not fully refilled.
#[derive(Debug)]
pub(super) struct Limiter {
    limits: UserLimits,
    gateway: Arc<Gateway>,
    accounts: Mutex<HashMap<Party, Arc<Account>>>,
}

#[derive(Debug)]
pub(super) struct Account {
    limits: UserLimits,
    requests: Mutex<Bucket>,
    bytes: Mutex<Bucket>,
    in_flight: Arc<Semaphore>,
    /// Limits the requests that wait for `in_flight` to as many again.
    waiting: Semaphore,
    pub(super) share: Share,
}

/// One of a party's requests in flight.
#[derive(Debug)]
pub(super) struct Permit {
    pub(super) account: Arc<Account>,
    _slot: OwnedSemaphorePermit,
}

/// A token bucket that can go into debt, because the size of a response is known only afterwards.
#[derive(Debug)]
struct Bucket {
    capacity: f64,
    per_second: f64,
    used: f64,
    at: Instant,
}

impl Limiter {
    pub(super) fn new(limits: UserLimits, gateway: Arc<Gateway>) -> Self {
        Self { limits, gateway, accounts: Mutex::default() }
    }

    pub(super) fn account(&self, party: Party) -> Arc<Account> {
        let (limits, now) = (self.limits, Instant::now());
        let (rate, daily) = (f64::from(limits.rate.get()), limits.daily_bytes.get() as f64);
        let slots = Semaphore::MAX_PERMITS.min(limits.in_flight.get() as usize);
        let new = |party: &Party| {
            Arc::new(Account {
                limits,
                requests: Mutex::new(Bucket::new(2.0 * rate, rate, now)),
                bytes: Mutex::new(Bucket::new(daily, daily / 86_400.0, now)),
                in_flight: Arc::new(Semaphore::new(slots)),
                waiting: Semaphore::new(slots),
                share: self.gateway.share(party),
            })
        };
        Arc::clone(lock(&self.accounts).entry(party).or_insert_with_key(new))
    }

    /// Drops the accounts that are the same as new ones.
    pub(super) fn forget_idle(&self) {
        let now = Instant::now();
        lock(&self.accounts).retain(|_, account| {
            let is_used = |bucket: &Mutex<Bucket>| lock(bucket).used(now) > 0.0;
            Arc::strong_count(account) > 1
                || account.share.is_in_use()
                || is_used(&account.requests)
                || is_used(&account.bytes)
        });
    }
}

impl Account {
    /// Admits a request whose head costs `bytes`, after a short wait if it exceeds a limit.
    pub(super) async fn enter(self: Arc<Self>, bytes: usize) -> Result<Permit, Problem> {
        let slot = match Arc::clone(&self.in_flight).try_acquire_owned() {
            Ok(slot) => slot,
            Err(_full) => self.wait_for_slot().await.ok_or_else(|| {
                let max = self.limits.in_flight;
                too_many(
                    format!("you have {max} requests and streams in flight, which is the limit"),
                    Duration::ZERO,
                )
            })?,
        };
        let delay = self.take_request(bytes, RATE_WAIT)?;
        if !delay.is_zero() {
            sleep(delay).await;
        }
        Ok(Permit { account: self, _slot: slot })
    }

    async fn wait_for_slot(&self) -> Option<OwnedSemaphorePermit> {
        let _place = self.waiting.try_acquire().ok()?;
        timeout(SLOT_WAIT, Arc::clone(&self.in_flight).acquire_owned()).await.ok()?.ok()
    }

    /// Charges one request whose head costs `bytes`. Returns the delay that keeps the rate, and
    /// fails if that exceeds `delay_max`.
    pub(super) fn take_request(
        &self,
        bytes: usize,
        delay_max: Duration,
    ) -> Result<Duration, Problem> {
        let now = Instant::now();
        lock(&self.bytes).check(bytes as f64, now).map_err(|wait| self.no_bytes(wait))?;
        let mut requests = lock(&self.requests);
        let delay = requests.check(1.0, now).err().unwrap_or_default();
        if delay > delay_max {
            return Err(self.too_fast(delay));
        }
        requests.charge(1.0, now);
        lock(&self.bytes).charge(bytes as f64, now);
        Ok(delay)
    }

    /// Charges one request to the rate alone, unless that is exceeded.
    pub(super) fn take_rejection(&self) -> Result<(), Problem> {
        self.check_rate().map(|()| lock(&self.requests).charge(1.0, Instant::now()))
    }

    /// Fails if the next request would exceed the rate.
    pub(super) fn check_rate(&self) -> Result<(), Problem> {
        lock(&self.requests).check(1.0, Instant::now()).map_err(|wait| self.too_fast(wait))
    }

    /// Charges a part of a body. Fails if the party had no bytes left before it.
    pub(super) fn take_bytes(&self, bytes: usize) -> Result<(), Problem> {
        let (mut bucket, now) = (lock(&self.bytes), Instant::now());
        let had_some = bucket.check(0.0, now).map_err(|wait| self.no_bytes(wait));
        bucket.charge(bytes as f64, now);
        had_some
    }

    fn too_fast(&self, wait: Duration) -> Problem {
        too_many(format!("you exceed the limit of {} requests a second", self.limits.rate), wait)
    }

    fn no_bytes(&self, wait: Duration) -> Problem {
        too_many(format!("you have used your {} bytes a day", self.limits.daily_bytes), wait)
    }
}

impl Bucket {
    const fn new(capacity: f64, per_second: f64, at: Instant) -> Self {
        Self { capacity, per_second, used: 0.0, at }
    }

    fn used(&self, now: Instant) -> f64 {
        (self.used - now.saturating_duration_since(self.at).as_secs_f64() * self.per_second)
            .max(0.0)
    }

    /// Returns the time to wait if `amount` is not available.
    fn check(&self, amount: f64, now: Instant) -> Result<(), Duration> {
        let missing = self.used(now) + amount - self.capacity;
        if missing <= 0.0 {
            return Ok(());
        }
        Err(Duration::try_from_secs_f64(missing / self.per_second).unwrap_or(Duration::MAX))
    }

    fn charge(&mut self, amount: f64, now: Instant) {
        (self.used, self.at) = (self.used(now) + amount, now.max(self.at));
    }
}

fn too_many(detail: String, wait: Duration) -> Problem {
    Problem::new(StatusCode::TOO_MANY_REQUESTS, detail).after(wait.as_secs().saturating_add(1))
}

/// Time for which a request waits for one in flight to end.
const SLOT_WAIT: Duration = Duration::from_secs(10);
/// Time for which a request is delayed to keep the rate. With the defaults, no request needs more.
const RATE_WAIT: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_debt_delays_the_next_request() {
        let start = Instant::now();
        let (mut bucket, after) = (Bucket::new(100.0, 50.0, start), Duration::from_secs);
        assert_eq!(bucket.check(100.0, start), Ok(()));
        bucket.charge(250.0, start);
        assert_eq!(bucket.check(50.0, start), Err(after(4)));
        assert_eq!(bucket.check(50.0, start + after(4)), Ok(()));
        // An idle bucket saves up no more than its capacity.
        assert_eq!(bucket.check(150.0, start + after(60)), Err(after(1)));
    }
}
