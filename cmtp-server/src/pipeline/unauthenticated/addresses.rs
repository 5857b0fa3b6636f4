//! Per-address rate limits for unauthenticated callers: `[SES-4]`, `[QUI-29]`.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Mutex;

use cmtp_spec::limits;

use crate::share::is_fair;
use crate::share::networks::Network;
use crate::storage::lock;

/// Token buckets by address. Their number is bounded, and full buckets are evicted.
#[derive(Debug)]
pub(crate) struct AddressLimits {
    requests: Mutex<Buckets>,
    consents: Mutex<ConsentBuckets>,
    statements: Mutex<Buckets>,
    bad_tokens: Mutex<Buckets>,
}

/// Buckets of one kind.
#[derive(Debug)]
struct Buckets {
    size: BucketSize,
    /// The time at which each network's bucket is full again, in microseconds since 1970.
    full_at: HashMap<Network, u64>,
}

#[derive(Clone, Copy, Debug)]
struct BucketSize {
    /// Capacity of a bucket.
    burst: u64,
    /// Microseconds to refill one unit.
    refill: u64,
}

/// Rate limits on consents, for each network size and for the node as a whole.
#[derive(Debug)]
struct ConsentBuckets {
    /// The narrowest first.
    networks: [Buckets; 3],
    all: BucketSize,
    /// The time at which the node-wide bucket is full again.
    full_at: u64,
    /// Each network's recent consents, which matter when the node-wide bucket runs low.
    recent: Buckets,
}

impl Default for AddressLimits {
    fn default() -> Self {
        let buckets = |burst, refill| Mutex::new(Buckets::new(BucketSize { burst, refill }));
        Self {
            requests: buckets(limits::SESSION_BURST, SECOND / limits::SESSION_RATE),
            consents: Mutex::new(ConsentBuckets::new(BucketSize {
                burst: limits::NODE_GRANT_BURST,
                refill: SECOND * limits::NODE_GRANT_INTERVAL,
            })),
            statements: buckets(limits::GRANT_BURST, SECOND * limits::GRANT_INTERVAL),
            bad_tokens: buckets(limits::BAD_TOKENS_BURST, SECOND / limits::BAD_TOKENS_RATE),
        }
    }
}

impl AddressLimits {
    /// Charges one handshake request. Returns `false` if the address is over its limit.
    pub(crate) fn take_request(&self, address: IpAddr, now: u64) -> bool {
        lock(&self.requests).take_for_address(address, now)
    }

    /// Charges one consent.
    pub(crate) fn take_consent(&self, address: IpAddr, now: u64) -> bool {
        lock(&self.consents).take(address, now)
    }

    /// Charges one recovery statement. The bucket is separate, so that consents cannot block a
    /// revocation.
    pub(crate) fn take_statement(&self, address: IpAddr, now: u64) -> bool {
        lock(&self.statements).take_for_address(address, now)
    }

    /// Counts a bad token or proof.
    pub(crate) fn note_bad_token(&self, address: IpAddr, now: u64) {
        lock(&self.bad_tokens).take_for_address(address, now);
    }

    /// Whether `count` more bad tokens from `address` may be verified.
    pub(crate) fn allows_bad_tokens(&self, address: IpAddr, count: u64, now: u64) -> bool {
        let buckets = lock(&self.bad_tokens);
        Network::of(address).next().is_none_or(|address| buckets.has(address, count, now))
    }
}

impl Buckets {
    fn new(size: BucketSize) -> Self {
        Self { size, full_at: HashMap::new() }
    }

    fn has(&self, network: Network, count: u64, now: u64) -> bool {
        self.size.left(self.full_at.get(&network).copied().unwrap_or_default(), now) >= count
    }

    /// Charges one unit to the narrowest network of `address`.
    fn take_for_address(&mut self, address: IpAddr, now: u64) -> bool {
        Network::of(address).next().is_some_and(|address| self.take(address, now))
    }

    fn take(&mut self, network: Network, now: u64) -> bool {
        let is_available = self.has(network, 1, now) && self.has_capacity(network, now);
        if is_available {
            let full_at = self.full_at.entry(network).or_default();
            *full_at = self.size.take(*full_at, now);
        }
        is_available
    }

    fn has_capacity(&mut self, network: Network, now: u64) -> bool {
        let has_capacity = |all: &HashMap<_, _>| (all.len() as u64) < limits::SESSION_ADDRESSES_MAX;
        if !self.full_at.contains_key(&network) && !has_capacity(&self.full_at) {
            self.full_at.retain(|_, full_at| *full_at > now);
            return has_capacity(&self.full_at);
        }
        true
    }
}

impl BucketSize {
    /// Returns the units left at `now` in a bucket that is full at `full_at`.
    fn left(self, full_at: u64, now: u64) -> u64 {
        self.burst.saturating_sub(self.taken(full_at, now))
    }

    fn taken(self, full_at: u64, now: u64) -> u64 {
        let taken = full_at.saturating_sub(now).div_ceil(self.refill);
        // A deficit far above the capacity means that the clock was set back. That must not block
        // sessions.
        if taken / 2 > self.burst { 0 } else { taken }
    }

    /// Returns the time at which the bucket is full again after one more unit is taken.
    fn take(self, full_at: u64, now: u64) -> u64 {
        let full_at = if self.taken(full_at, now) == 0 { now } else { full_at };
        full_at.saturating_add(self.refill)
    }
}

impl ConsentBuckets {
    fn new(all: BucketSize) -> Self {
        // [SES-20] A wider network gets more, but less than the sum of its parts.
        let network = |wider: u32| {
            let more = limits::WIDER_NETWORK.pow(wider);
            let refill = SECOND * limits::GRANT_INTERVAL / more;
            Buckets::new(BucketSize { burst: limits::GRANT_BURST * more, refill })
        };
        let recent = BucketSize { burst: u64::MAX, refill: SECOND * limits::GRANT_COUNTS };
        let recent = Buckets::new(recent);
        Self { networks: [0, 1, 2].map(network), all, full_at: 0, recent }
    }

    fn take(&mut self, address: IpAddr, now: u64) -> bool {
        let left = self.all.left(self.full_at, now);
        let recent = |network| {
            let full_at = self.recent.full_at.get(&network).copied().unwrap_or_default();
            self.recent.size.taken(full_at, now)
        };
        let mut networks = self.networks.iter().zip(Network::of(address));
        // [SES-20] When the node runs low, networks with few recent consents go first.
        if !networks
            .all(|(it, network)| it.has(network, 1, now) && is_fair(recent(network), 1, left))
        {
            return false;
        }
        for (buckets, network) in self.networks.iter_mut().zip(Network::of(address)) {
            if !(buckets.take(network, now) && self.recent.take(network, now)) {
                return false;
            }
        }
        self.full_at = self.all.take(self.full_at, now);
        true
    }
}

const SECOND: u64 = 1_000_000;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn a_bucket_allows_a_burst_and_refills() {
        // [SES-4] [QUI-29]
        let mut buckets = Buckets::new(BucketSize { burst: 3, refill: 10 });
        let (here, there) = (ip("192.0.2.1"), ip("192.0.2.2"));
        let has = |buckets: &Buckets, address, count, now| {
            buckets.has(Network::of(address).next().unwrap(), count, now)
        };
        let taken = |buckets: &mut Buckets, now| {
            (0..5).filter(|_| buckets.take_for_address(here, now)).count()
        };
        assert_eq!(taken(&mut buckets, 1_000), 3);
        assert_eq!(taken(&mut buckets, 1_009), 0);
        assert!(has(&buckets, here, 2, 1_020) && !has(&buckets, here, 3, 1_020));
        assert_eq!(taken(&mut buckets, 1_020), 2);
        assert!(has(&buckets, there, 3, 1_020));
        assert!(buckets.take_for_address(there, 1_020));
        assert_eq!(taken(&mut buckets, 9_000), 3);
        // IPv6 addresses are counted by their first 64 bits.
        let neighbours = ["2001:db8::1", "2001:db8::2", "2001:db8::3", "2001:db8::4"];
        assert_eq!(
            neighbours.iter().filter(|it| buckets.take_for_address(ip(it), 9_000)).count(),
            3
        );
    }

    #[test]
    fn setting_the_clock_back_blocks_no_address() {
        // [SES-4]
        let (addresses, here) = (AddressLimits::default(), ip("192.0.2.1"));
        let hour = 3_600 * SECOND;
        for now in [2 * hour, hour, hour + 1] {
            assert!(addresses.take_request(here, now) && addresses.take_consent(here, now));
            addresses.note_bad_token(here, now);
            assert!(addresses.allows_bad_tokens(here, limits::BAD_TOKENS_MAX, now), "{now}");
        }
        let left = (0..1_000).filter(|_| addresses.take_request(here, hour + 1)).count() as u64;
        assert_eq!(left, limits::SESSION_BURST - 2, "counting continues");
    }

    /// Charges consents to the addresses in turn until all fail, and returns how many succeeded.
    fn take(consents: &mut ConsentBuckets, now: u64, addresses: impl Fn(u64) -> String) -> u64 {
        let all: Vec<_> = (0..2_000).map(|host| ip(&addresses(host))).collect();
        let round = |consents: &mut ConsentBuckets| {
            all.iter().filter(|address| consents.take(**address, now)).count() as u64
        };
        std::iter::from_fn(|| Some(round(consents)).filter(|taken| *taken > 0)).sum()
    }

    #[test]
    fn a_wider_network_gets_more_consents_but_less_than_its_parts() {
        // [SES-4] [SES-20]
        let consents = || {
            ConsentBuckets::new(BucketSize {
                burst: 1 << 40,
                refill: SECOND * limits::NODE_GRANT_INTERVAL,
            })
        };
        let (one, more) = (limits::GRANT_BURST, limits::WIDER_NETWORK);
        assert_eq!(take(&mut consents(), 0, |_| "192.0.2.1".to_owned()), one);
        assert_eq!(take(&mut consents(), 0, |it| format!("192.0.2.{}", it % 256)), one * more);
        assert_eq!(take(&mut consents(), 0, |it| format!("2001:db8:1:{it:x}::1")), one * more);
        let provider = |it| format!("2001:db8:{it:x}::1");
        assert_eq!(take(&mut consents(), 0, provider), one * more * more);
    }

    #[test]
    fn exhausted_consents_do_not_block_revocation() {
        // [SES-4]
        let (addresses, here) = (AddressLimits::default(), ip("192.0.2.1"));
        let taken = (0..100).filter(|_| addresses.take_consent(here, 0)).count() as u64;
        assert_eq!(taken, limits::GRANT_BURST);
        assert!(addresses.take_statement(here, 0));
    }

    #[test]
    fn newcomers_go_first_when_consents_are_scarce() {
        // [SES-20]
        let refill = SECOND * limits::NODE_GRANT_INTERVAL;
        let mut consents = ConsentBuckets::new(BucketSize { burst: 256, refill });
        let many = |it: u64| format!("198.{}.{}.1", 18 + it % 100 / 50, it % 50);
        assert_eq!(take(&mut consents, 0, many), 253, "a hundred networks");
        // The busy networks compete with each other, and leave enough for a newcomer.
        let mut now = 0;
        for newcomer in 0..100 {
            now += refill;
            take(&mut consents, now, many);
            let newcomer = ip(&format!("10.0.{newcomer}.1"));
            assert!(consents.take(newcomer, now), "{newcomer}");
        }
    }
}
