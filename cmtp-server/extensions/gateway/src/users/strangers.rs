//! The limits on requests that are not authenticated (`[DOR-28]`).
//!
//! Many users may share one address, for example behind a load balancer. So an address's rate limits only
//! what no valid client needs, and each connection has a small allowance of its own for the rest.

use std::net::IpAddr;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cmtp_client_door::Problem;
use cmtp_server_store::clock::monotonic;
use cmtp_server_store::share::bucket::{Rate, TokenBucket};
use cmtp_spec::SECOND;
use parking_lot::Mutex;
use quick_cache::sync::Cache;
use tokio::time::sleep;

use crate::users::limits::{RATE_WAIT, UserLimits, request_rate, too_fast};

/// The settings that apply to a stranger at every API of a listener.
pub(crate) trait AllApis: Sync {
    /// Returns the limits of each user, whose rate also applies to the strangers of each address.
    fn limits(&self) -> UserLimits;

    /// Returns a check that covers the keys of all current APIs.
    fn key_check(&self) -> KeyCheck;
}

/// Tells whether a hash is that of an API key.
pub(crate) type KeyCheck = Box<dyn Fn(&str) -> bool>;

/// The accounts of the addresses of one listener. A change of the rate starts new ones.
#[derive(Debug)]
pub(crate) struct Strangers(Cache<(IpAddr, Cost, NonZeroU32), Arc<Mutex<TokenBucket>>>);

/// The record of one connection.
#[derive(Debug, Default)]
pub(crate) struct Conduct {
    allowance: Mutex<TokenBucket>,
    has_sent_bad_token: AtomicBool,
}

/// The sender of a request, until it is authenticated.
#[derive(Clone, Copy)]
pub struct Stranger<'a> {
    pub(crate) all: &'a Strangers,
    pub(crate) apis: &'a dyn AllApis,
    pub(crate) conduct: &'a Conduct,
    pub(crate) address: IpAddr,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Cost {
    Response,
    Verification,
}

impl Default for Strangers {
    fn default() -> Self {
        Self(Cache::new(ADDRESSES_MAX))
    }
}

impl Stranger<'_> {
    /// Counts an error. Fails if the address exceeds its rate.
    pub(crate) fn count_error(self) -> Result<(), Problem> {
        self.take(Cost::Response, Duration::ZERO).map(drop)
    }

    /// Counts a 401 after which a valid client sends its password, or renews its token.
    pub(crate) fn count_challenge(self) -> Result<(), Problem> {
        self.count_error()
            .or_else(|problem| self.take_allowance(Duration::ZERO).map(drop).ok_or(problem))
    }

    /// Counts a preflight or a health check, and waits if the address and the connection exceed their rates.
    pub(crate) async fn count_success(self) -> Result<(), Problem> {
        if self.count_challenge().is_ok() {
            return Ok(());
        }
        let delay = self
            .take(Cost::Response, ADDRESS_WAIT)
            .or_else(|problem| self.take_allowance(ALLOWANCE_WAIT).ok_or(problem))?;
        sleep(delay).await;
        Ok(())
    }

    /// Waits for a turn to verify a new token. Only a connection that has sent an invalid one needs a turn,
    /// because any other has cost its client more than the verification costs.
    pub(crate) async fn wait_to_verify(self) -> Result<(), Problem> {
        if self.conduct.has_sent_bad_token.load(Ordering::Relaxed) {
            let delay = self.take(Cost::Verification, RATE_WAIT)?;
            if !delay.is_zero() {
                sleep(delay).await;
            }
        }
        Ok(())
    }

    /// Records the result of a verification. A valid token gets its turn back.
    pub(crate) fn verified(self, is_valid: bool) {
        if !is_valid {
            self.conduct.has_sent_bad_token.store(true, Ordering::Relaxed);
        } else if self.conduct.has_sent_bad_token.load(Ordering::Relaxed) {
            let (bucket, rate) = self.bucket(Cost::Verification);
            bucket.lock().refund(request_rate(rate), 1);
        }
    }

    /// Charges the address. Returns the delay that keeps its rate, and fails if that exceeds `delay_max`.
    fn take(self, cost: Cost, delay_max: Duration) -> Result<Duration, Problem> {
        let (bucket, rate) = self.bucket(cost);
        let mut bucket = bucket.lock();
        bucket
            .take_within(request_rate(rate), monotonic(), delay_max)
            .map_err(|wait| too_fast(rate.into(), wait))
    }

    fn take_allowance(self, delay_max: Duration) -> Option<Duration> {
        let mut allowance = self.conduct.allowance.lock();
        allowance.take_within(ALLOWANCE, monotonic(), delay_max).ok()
    }

    fn bucket(self, cost: Cost) -> (Arc<Mutex<TokenBucket>>, NonZeroU32) {
        let rate = self.apis.limits().rate;
        let new = || Ok::<_, ()>(Arc::default());
        (self.all.0.get_or_insert_with(&(self.address, cost, rate), new).unwrap_or_default(), rate)
    }
}

/// Enough for a load balancer's health checks, and for the first requests of a page.
const ALLOWANCE: Rate = Rate { burst: 32, tokens: 10, period: SECOND };
/// A browser may have the 256 requests of a connection waiting. They take this long at the default rate.
const ADDRESS_WAIT: Duration = Duration::from_secs(6);
/// They take this long if others use up the rate of their address.
const ALLOWANCE_WAIT: Duration = Duration::from_secs(26);
const ADDRESSES_MAX: usize = 65_536;
