//! The limits of each user: requests a second, requests in flight and bytes a day.

use std::collections::HashMap;
use std::net::IpAddr;
use std::num::{NonZeroU32, NonZeroU64};
use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use cmtp_client::door::{Gateway, Problem, Share};
use parking_lot::Mutex;
use tokio::sync::{OwnedMutexGuard, OwnedSemaphorePermit, Semaphore};
use tokio::time::{sleep, timeout};

use crate::clock::monotonic;
use crate::share::bucket::{Rate, SECOND, TokenBucket};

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

impl UserLimits {
    /// Returns the default limits, with those that are given in their place.
    pub fn with(
        rate: Option<NonZeroU32>,
        in_flight: Option<NonZeroU32>,
        daily_bytes: Option<NonZeroU64>,
    ) -> Self {
        let default = Self::default();
        Self {
            rate: rate.unwrap_or(default.rate),
            in_flight: in_flight.unwrap_or(default.in_flight),
            daily_bytes: daily_bytes.unwrap_or(default.daily_bytes),
        }
    }

    fn request_rate(self) -> Rate {
        let tokens = u64::from(self.rate.get());
        Rate { burst: 2 * tokens, tokens, period: SECOND }
    }

    fn byte_rate(self) -> Rate {
        let tokens = self.daily_bytes.get();
        Rate { burst: tokens, tokens, period: 86_400 * SECOND }
    }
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
    limits: Mutex<UserLimits>,
    gateway: Arc<Gateway>,
    accounts: Mutex<HashMap<Party, Arc<Account>>>,
}

#[derive(Debug)]
pub(super) struct Account {
    limits: UserLimits,
    requests: Mutex<TokenBucket>,
    /// Can go into debt, because the size of a response is known only afterwards.
    bytes: Mutex<TokenBucket>,
    in_flight: Arc<Semaphore>,
    /// Limits the requests that wait for `in_flight` to as many again.
    waiting: Semaphore,
    /// Held while a part of a proof is read, whose size is not known before.
    turn: Arc<tokio::sync::Mutex<()>>,
    pub(super) share: Share,
}

/// One of a party's requests in flight.
#[derive(Debug)]
pub(super) struct Permit {
    pub(super) account: Arc<Account>,
    _slot: OwnedSemaphorePermit,
}

impl Limiter {
    pub(super) fn new(gateway: Arc<Gateway>) -> Self {
        Self { limits: Mutex::default(), gateway, accounts: Mutex::default() }
    }

    /// Changes the limits. If they differ, every party starts with a new account.
    pub(super) fn set_limits(&self, limits: UserLimits) {
        let mut accounts = self.accounts.lock();
        if std::mem::replace(&mut *self.limits.lock(), limits) != limits {
            accounts.clear();
        }
    }

    pub(super) fn account(&self, party: Party) -> Arc<Account> {
        let new = |party: &Party| {
            let limits = *self.limits.lock();
            let slots = Semaphore::MAX_PERMITS.min(limits.in_flight.get() as usize);
            Arc::new(Account {
                limits,
                requests: Mutex::default(),
                bytes: Mutex::default(),
                in_flight: Arc::new(Semaphore::new(slots)),
                waiting: Semaphore::new(slots),
                turn: Arc::default(),
                share: self.gateway.share(party),
            })
        };
        Arc::clone(self.accounts.lock().entry(party).or_insert_with_key(new))
    }

    /// Drops the accounts that are the same as new ones.
    pub(super) fn forget_idle(&self) {
        let now = monotonic();
        self.accounts.lock().retain(|_, account| {
            Arc::strong_count(account) > 1
                || account.share.is_in_use()
                || account.requests.lock().used(account.limits.request_rate(), now) > 0
                || account.bytes.lock().used(account.limits.byte_rate(), now) > 0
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

    /// Waits until the party may have one more part of a proof in memory.
    pub(super) async fn take_turn(&self) -> Result<OwnedMutexGuard<()>, Problem> {
        let turn = Arc::clone(&self.turn).lock_owned().await;
        self.share.wait_for_room().await.map(|()| turn)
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
        let now = monotonic();
        let byte_rate = self.limits.byte_rate();
        self.bytes
            .lock()
            .check(byte_rate, bytes as u64, now)
            .map_err(|wait| self.no_bytes(wait))?;
        let mut requests = self.requests.lock();
        // Read again under the lock, or a concurrent charge would seem to be in the future.
        let now = monotonic();
        let delay = requests.check(self.limits.request_rate(), 1, now).err().unwrap_or_default();
        if delay > delay_max {
            return Err(self.too_fast(delay));
        }
        requests.charge(self.limits.request_rate(), 1, now);
        self.bytes.lock().charge(byte_rate, bytes as u64, now);
        Ok(delay)
    }

    /// Charges one request to the rate alone, unless that is exceeded.
    pub(super) fn take_rejection(&self) -> Result<(), Problem> {
        self.check_rate()?;
        self.requests.lock().charge(self.limits.request_rate(), 1, monotonic());
        Ok(())
    }

    /// Fails if the next request would exceed the rate.
    pub(super) fn check_rate(&self) -> Result<(), Problem> {
        self.requests
            .lock()
            .check(self.limits.request_rate(), 1, monotonic())
            .map_err(|wait| self.too_fast(wait))
    }

    /// Charges a part of a body. Fails if the party had no bytes left before it.
    pub(super) fn take_bytes(&self, bytes: usize) -> Result<(), Problem> {
        let mut bucket = self.bytes.lock();
        let now = monotonic();
        let had_some =
            bucket.check(self.limits.byte_rate(), 0, now).map_err(|wait| self.no_bytes(wait));
        bucket.charge(self.limits.byte_rate(), bytes as u64, now);
        had_some
    }

    fn too_fast(&self, wait: Duration) -> Problem {
        too_many(format!("you exceed the limit of {} requests a second", self.limits.rate), wait)
    }

    fn no_bytes(&self, wait: Duration) -> Problem {
        too_many(format!("you have used your {} bytes a day", self.limits.daily_bytes), wait)
    }
}

fn too_many(detail: String, wait: Duration) -> Problem {
    Problem::new(StatusCode::TOO_MANY_REQUESTS, detail).after(wait.as_secs().saturating_add(1))
}

/// Time for which a request waits for one in flight to end.
const SLOT_WAIT: Duration = Duration::from_secs(10);
/// Time for which a request is delayed to keep the rate. With the defaults, no request needs more.
const RATE_WAIT: Duration = Duration::from_secs(2);
