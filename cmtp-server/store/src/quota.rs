//! Daily quotas on the bytes that callers add to the journal, per network. `[JRN-21]` `[JRN-27]`

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use cmtp_codec::Digest;
use cmtp_spec::{SECOND, Status, limits};
use parking_lot::Mutex;

use crate::clock::Micros;
use crate::refusal::Refusal;
use crate::share::networks::Network;

/// Journal usage and limits per network. Does no I/O.
#[derive(Debug)]
pub struct Quota {
    /// Bytes that one address may add in a day.
    daily_max: u64,
    /// Free bytes below which the disk counts as full. All callers then get that error, no matter
    /// which of them filled it.
    free_min: u64,
    /// Free bytes on the journal's disk, as last measured.
    free: Arc<AtomicU64>,
    used: Mutex<HashMap<Network, Arc<Mutex<Usage>>>>,
    /// The usage of all guests together.
    guests: Mutex<Usage>,
    /// Time and description of the last rejection.
    last_rejection: Mutex<Option<(Instant, String)>>,
}

/// A caller's address, to which journal usage is charged. After the first charge it caches its
/// networks' counters, so that a request needs no lookup.
#[derive(Debug)]
pub struct Payer {
    address: IpAddr,
    /// The user of a shared door that `address` stands for.
    user: Option<String>,
    /// Whether the quota for guests applies too.
    is_guest: bool,
    /// Whether no quota rejects its requests.
    is_exempt: bool,
    networks: OnceLock<Vec<Arc<Mutex<Usage>>>>,
    /// The daily quota in bytes, or `u64::MAX` for the node's default.
    daily_max: AtomicU64,
    /// The bytes that were charged to this payer.
    charged: AtomicU64,
}

impl Payer {
    /// Creates a payer with no cached counters.
    pub const fn new(address: IpAddr) -> Self {
        Self {
            address,
            user: None,
            is_guest: false,
            is_exempt: false,
            networks: OnceLock::new(),
            daily_max: AtomicU64::new(u64::MAX),
            charged: AtomicU64::new(0),
        }
    }

    /// Creates the payer for the limited requests of the guests at `address`.
    pub fn of_guest(address: IpAddr) -> Self {
        Self { is_guest: true, ..Self::new(address) }
    }

    /// Creates the payer for the user `id` of a shared door. No packet comes from its multicast
    /// address, so it shares no network with a caller.
    pub fn of_user(account: &Digest, id: &str) -> Self {
        let mut address = [0xff; 16];
        address[1..].copy_from_slice(&account.0[..15]);
        Self { user: Some(id.to_owned()), ..Self::new(address.into()) }
    }

    /// Returns a payer with the same account, which counts the bytes of one request.
    pub fn for_request(&self) -> Self {
        Self { user: self.user.clone(), ..Self::new(self.address) }
    }

    /// [INR-14] Returns a payer with the same account, whose requests are counted but never rejected.
    pub fn exempt(&self) -> Self {
        Self { is_guest: self.is_guest, is_exempt: true, ..self.for_request() }
    }

    pub const fn address(&self) -> IpAddr {
        self.address
    }

    /// Sets a daily quota in bytes. `None` restores the node's default.
    pub fn set_daily_max(&self, bytes: Option<u64>) {
        self.daily_max.store(bytes.unwrap_or(u64::MAX), Ordering::Relaxed);
    }
}

/// A network's usage in its current day, which started at `since` (microseconds since 1970).
#[derive(Clone, Copy, Debug, Default)]
struct Usage {
    bytes: u64,
    /// The part of `bytes` that guests have added.
    of_guests: u64,
    since: u64,
}

impl Quota {
    pub fn new(daily_max: u64, free_min: u64, free: Arc<AtomicU64>) -> Self {
        Self {
            daily_max,
            free_min,
            free,
            used: Mutex::default(),
            guests: Mutex::default(),
            last_rejection: Mutex::default(),
        }
    }

    /// Returns the error for this payer's requests if one of its networks has used up its quota.
    pub(crate) fn check(&self, payer: &Payer, now: u64) -> Option<Refusal> {
        if payer.is_exempt {
            return None;
        }
        let daily_max = match payer.daily_max.load(Ordering::Relaxed) {
            u64::MAX => self.daily_max,
            own => own,
        };
        let guests_wait = if payer.is_guest { self.guests_wait(now) } else { None };
        let (detail, seconds) = match payer.networks.get() {
            Some(networks) => self.over(
                networks.iter().map(|used| Some(*used.lock())),
                daily_max,
                guests_wait,
                now,
            ),
            None => {
                let all = self.used.lock();
                let used = |network| all.get(&network).map(|used| *used.lock());
                self.over(Network::of(payer.address).map(used), daily_max, guests_wait, now)
            }
        }?;
        let (name, detail) = match &payer.user {
            Some(user) => (user.clone(), detail.replace("this network", "this user")),
            None => (payer.address.to_string(), detail.to_owned()),
        };
        *self.last_rejection.lock() = Some((Instant::now(), format!("{name}: {detail}")));
        Some(Refusal::new(Status::TOO_MANY_REQUESTS, detail).after(seconds))
    }

    /// Returns the seconds until the shared quota of guests is renewed, if it is used up.
    fn guests_wait(&self, now: u64) -> Option<u64> {
        let used = *self.guests.lock();
        (!used.is_expired(now) && used.of_guests > limits::GUEST_JOURNAL_MAX)
            .then(|| used.seconds_left(now))
    }

    /// Finds the first network that is over its quota, and returns the reason and the seconds to
    /// wait. `networks` is ordered from narrowest to widest.
    fn over(
        &self,
        networks: impl Iterator<Item = Option<Usage>>,
        daily_max: u64,
        guests_wait: Option<u64>,
        now: u64,
    ) -> Option<(&'static str, u64)> {
        // [JRN-21] A network may not add more than remains free for others.
        let free = Some(self.free.load(Ordering::Relaxed)).filter(|&free| free >= self.free_min);
        let widths = (0..).map(|wider| limits::WIDER_NETWORK.saturating_pow(wider));
        networks.zip(widths).find_map(|(used, width)| {
            let used = used.filter(|used| !used.is_expired(now))?;
            if used.bytes > daily_max.saturating_mul(width) {
                return Some((QUOTA_EXCEEDED, used.seconds_left(now)));
            }
            // [JRN-27] Each network has a small share of its own, which other guests cannot use up.
            if let Some(seconds) = guests_wait
                && used.of_guests > limits::GUEST_ADDRESS_MAX.saturating_mul(width)
            {
                return Some((GUEST_QUOTA_EXCEEDED, seconds.min(used.seconds_left(now))));
            }
            // Space may be freed at any time.
            free.is_some_and(|free| used.bytes > free).then_some((NO_SPACE, NO_SPACE_RETRY))
        })
    }

    /// Returns a warning for the operator about the last rejection, if it was recent.
    pub(crate) fn warning(&self) -> Option<String> {
        let last_rejection = self.last_rejection.lock();
        let (at, why) = last_rejection.as_ref()?;
        (at.elapsed() < WARNING_DURATION)
            .then(|| format!("rejected requests in the last minute from {why}"))
    }

    /// Charges journalled bytes to a payer.
    pub(crate) fn count(&self, payer: &Payer, bytes: usize, now: u64) {
        let bytes = bytes as u64;
        let of_guests = if payer.is_guest { bytes } else { 0 };
        payer.charged.fetch_add(bytes, Ordering::Relaxed);
        for used in payer.networks.get_or_init(|| self.networks(payer.address, now)) {
            used.lock().charge(bytes, of_guests, now);
        }
        if payer.is_guest {
            self.guests.lock().charge(0, bytes, now);
        }
    }

    /// [DOR-50] Counts all that was charged to `payer` for the guests at `address` too.
    pub fn count_as_guest(&self, payer: &Payer, address: IpAddr, now: u64) {
        let of_guests = payer.charged.load(Ordering::Relaxed);
        for used in self.networks(address, now) {
            used.lock().charge(0, of_guests, now);
        }
        self.guests.lock().charge(0, of_guests, now);
    }

    fn networks(&self, address: IpAddr, now: u64) -> Vec<Arc<Mutex<Usage>>> {
        let mut all = self.used.lock();
        if all.len() as u64 >= limits::SESSION_ADDRESSES_MAX {
            evict(&mut all, now);
        }
        let new = || Arc::new(Mutex::new(Usage { since: now, ..Usage::default() }));
        let networks = Network::of(address);
        networks.map(|network| Arc::clone(all.entry(network).or_insert_with(new))).collect()
    }
}

impl Usage {
    fn charge(&mut self, bytes: u64, of_guests: u64, now: u64) {
        if self.is_expired(now) {
            *self = Self { since: now, ..Self::default() };
        }
        self.bytes = self.bytes.saturating_add(bytes);
        self.of_guests = self.of_guests.saturating_add(of_guests);
    }

    /// Returns the seconds until the end of a day that has not expired.
    fn seconds_left(self, now: u64) -> u64 {
        Micros(self.since + DAY - now).seconds_rounded_up()
    }

    const fn is_expired(self, now: u64) -> bool {
        // The start is in the future if the clock was set back.
        now >= self.since + DAY || now + DAY <= self.since
    }
}

/// Evicts networks whose day is over. If there are still too many, evicts those that added the
/// least. Counters that a connection holds are never evicted.
fn evict(all: &mut HashMap<Network, Arc<Mutex<Usage>>>, now: u64) {
    let is_held = |used: &Arc<Mutex<Usage>>| Arc::strong_count(used) > 1;
    all.retain(|_, used| is_held(used) || !used.lock().is_expired(now));
    if all.len() as u64 >= limits::SESSION_ADDRESSES_MAX {
        let mean = all.values().map(|used| used.lock().bytes).sum::<u64>() / all.len() as u64;
        all.retain(|_, used| is_held(used) || used.lock().bytes > mean);
    }
}

const DAY: u64 = 24 * 60 * 60 * SECOND;
/// Seconds after which to retry a request that was rejected for lack of disk space.
const NO_SPACE_RETRY: u64 = 60;
/// Duration for which a rejection is reported to the operator.
const WARNING_DURATION: Duration = Duration::from_secs(60);
const QUOTA_EXCEEDED: &str =
    "this network has reached its daily journal quota (address-journal-max under [limits])";
const GUEST_QUOTA_EXCEEDED: &str = "callers without a permit have reached their daily journal quota; \
     ask the operator for one (cmtpd policy allow) or for a token (cmtpd grant)";
const NO_SPACE: &str =
    "this network added more to the node's journal today than the journal's disk has left";

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    fn ip(text: &str) -> Payer {
        Payer::new(text.parse().unwrap())
    }

    #[test]
    fn a_network_adds_no_more_than_remains_free() {
        // [JRN-21]
        let free = Arc::new(AtomicU64::new(1_000));
        let quota = Quota::new(u64::MAX, 10, Arc::clone(&free));
        let may = |address: &str, now| quota.check(&ip(address), now).is_none();
        for host in 0..100 {
            let address = format!("192.0.2.{host}");
            assert_eq!(may(&address, 0), host <= 50, "{host}");
            if may(&address, 0) {
                quota.count(&ip(&address), 10, 0);
                free.fetch_sub(10, Ordering::Relaxed);
            }
        }
        assert!(may("198.51.100.1", 0), "another network");
        let refusal = quota.check(&ip("192.0.2.1"), SECOND).unwrap();
        assert_eq!(refusal.retry_after, Some(NO_SPACE_RETRY));
        assert!(quota.warning().unwrap().contains("from 192.0.2.1: this network added"));
        assert!(may("192.0.2.1", DAY));
        // A full disk is not blamed on one network. The journal rejects all of them.
        free.store(0, Ordering::Relaxed);
        assert!(may("192.0.2.1", 0));
    }

    #[test]
    fn a_configured_quota_applies_to_each_network() {
        // [JRN-21]
        let quota = Quota::new(100, 10, Arc::new(AtomicU64::new(1 << 40)));
        let may = |address: &str| quota.check(&ip(address), 0).is_none();
        quota.count(&ip("2001:db8:1:1::1"), 101, 0);
        assert!(!may("2001:db8:1:1::2") && may("2001:db8:1:2::1"));
        for subnet in 2..17 {
            quota.count(&ip(&format!("2001:db8:1:{subnet:x}::1")), 100, 0);
        }
        assert!(!may("2001:db8:1:ffff::1"), "its site");
        assert!(may("2001:db8:2::1"));
    }

    #[test]
    fn guests_share_a_quota_and_each_network_keeps_a_share() {
        // [JRN-27]
        let quota = Quota::new(u64::MAX, 10, Arc::new(AtomicU64::new(1 << 40)));
        let guest = |address: &str| Payer::of_guest(address.parse().unwrap());
        quota.count(&ip("198.51.100.1"), 1 << 30, 0);
        quota.count(&guest("192.0.2.1"), limits::GUEST_JOURNAL_MAX as usize, 0);
        assert!(quota.check(&guest("192.0.2.1"), 0).is_none());
        quota.count(&guest("203.0.113.1"), limits::GUEST_ADDRESS_MAX as usize + 1, 0);
        for (payer, now, is_over) in [
            (guest("192.0.2.1"), 0, true),
            (guest("192.0.2.2"), 0, true),
            (guest("203.0.113.1"), 0, true),
            (guest("203.0.113.2"), 0, false),
            (guest("198.51.100.1"), 0, false),
            (ip("192.0.2.1"), 0, false),
            (guest("192.0.2.1"), DAY, false),
        ] {
            assert_eq!(quota.check(&payer, now).is_some(), is_over, "{payer:?} at {now}");
        }
    }

    #[test]
    fn networks_with_the_least_usage_are_evicted_first() {
        let quota = Quota::new(100, 10, Arc::new(AtomicU64::new(1 << 40)));
        quota.count(&ip("192.0.2.1"), 1_000, 0);
        for host in 0..limits::SESSION_ADDRESSES_MAX {
            let address = [10, (host >> 8) as u8, host as u8, 1];
            quota.count(&Payer::new(address.into()), 1, 0);
        }
        assert!(quota.check(&ip("192.0.2.1"), 0).is_some());
        assert!(quota.used.lock().len() as u64 <= limits::SESSION_ADDRESSES_MAX + 3);
    }
}
