//! Per-address rate limits for unauthenticated callers: `[SES-4]`, `[QUI-29]`.

use std::collections::HashMap;
use std::net::IpAddr;

use cmtp_server_store::share::bucket::{Rate, TokenBucket};
use cmtp_server_store::share::is_fair;
use cmtp_server_store::share::networks::Network;
use cmtp_spec::{SECOND, limits};
use parking_lot::Mutex;

/// Token buckets by address. Their number is bounded, and full buckets are evicted.
#[derive(Debug)]
pub(crate) struct AddressLimits {
    requests: Mutex<Buckets>,
    consents: Mutex<ConsentBuckets>,
    statements: Mutex<Buckets>,
    unchecked_calls: Mutex<Buckets>,
    bad_tokens: Mutex<Buckets>,
}

/// Buckets of one kind.
#[derive(Debug)]
struct Buckets {
    rate: Rate,
    by_network: HashMap<Network, TokenBucket>,
}

/// Rate limits on consents, for each network size and for the node as a whole.
#[derive(Debug)]
struct ConsentBuckets {
    /// The narrowest first.
    networks: [Buckets; 3],
    /// The node-wide bucket, and its rate.
    all: TokenBucket,
    rate: Rate,
    /// Each network's recent consents, which matter when the node-wide bucket runs low.
    recent: Buckets,
}

impl Default for AddressLimits {
    fn default() -> Self {
        let buckets = |burst, refill| Mutex::new(Buckets::new(Rate::every(refill, burst)));
        Self {
            requests: buckets(limits::SESSION_BURST, SECOND / limits::SESSION_RATE),
            consents: Mutex::new(ConsentBuckets::new(Rate::every(
                SECOND * limits::NODE_GRANT_INTERVAL,
                limits::NODE_GRANT_BURST,
            ))),
            statements: buckets(limits::GRANT_BURST, SECOND * limits::GRANT_INTERVAL),
            unchecked_calls: buckets(limits::GRANT_BURST, SECOND * limits::GRANT_INTERVAL),
            bad_tokens: buckets(limits::BAD_TOKENS_BURST, SECOND / limits::BAD_TOKENS_RATE),
        }
    }
}

impl AddressLimits {
    /// Charges one handshake request. Returns `false` if the address is over its limit.
    pub(crate) fn take_request(&self, address: IpAddr, now: u64) -> bool {
        self.requests.lock().take_for_address(address, now)
    }

    /// Charges one consent.
    pub(crate) fn take_consent(&self, address: IpAddr, now: u64) -> bool {
        self.consents.lock().take(address, now)
    }

    /// Charges one recovery statement. The bucket is separate, so that consents cannot block a
    /// revocation.
    pub(crate) fn take_statement(&self, address: IpAddr, now: u64) -> bool {
        self.statements.lock().take_for_address(address, now)
    }

    /// [DOR-50] Charges one call with credentials that its API may reject.
    pub(crate) fn take_unchecked_call(&self, address: IpAddr, now: u64) -> bool {
        self.unchecked_calls.lock().take_for_address(address, now)
    }

    /// Counts a bad token or proof.
    pub(crate) fn note_bad_token(&self, address: IpAddr, now: u64) {
        self.bad_tokens.lock().take_for_address(address, now);
    }

    /// Whether `count` more bad tokens from `address` may be verified.
    pub(crate) fn allows_bad_tokens(&self, address: IpAddr, count: u64, now: u64) -> bool {
        let buckets = self.bad_tokens.lock();
        Network::of(address).next().is_none_or(|address| buckets.has(address, count, now))
    }
}

impl Buckets {
    fn new(rate: Rate) -> Self {
        Self { rate, by_network: HashMap::new() }
    }

    fn bucket(&self, network: Network, now: u64) -> TokenBucket {
        corrected(self.by_network.get(&network).copied().unwrap_or_default(), self.rate, now)
    }

    fn has(&self, network: Network, count: u64, now: u64) -> bool {
        self.rate.burst.saturating_sub(self.bucket(network, now).used(self.rate, now)) >= count
    }

    /// Charges one unit to the narrowest network of `address`.
    fn take_for_address(&mut self, address: IpAddr, now: u64) -> bool {
        Network::of(address).next().is_some_and(|address| self.take(address, now))
    }

    fn take(&mut self, network: Network, now: u64) -> bool {
        let is_available = self.has(network, 1, now) && self.has_capacity(network, now);
        if is_available {
            let mut bucket = self.bucket(network, now);
            bucket.charge(self.rate, 1, now);
            self.by_network.insert(network, bucket);
        }
        is_available
    }

    fn has_capacity(&mut self, network: Network, now: u64) -> bool {
        let has_capacity = |all: &HashMap<_, _>| (all.len() as u64) < limits::SESSION_ADDRESSES_MAX;
        if !self.by_network.contains_key(&network) && !has_capacity(&self.by_network) {
            self.by_network.retain(|_, bucket| bucket.used(self.rate, now) > 0);
            return has_capacity(&self.by_network);
        }
        true
    }
}

impl ConsentBuckets {
    fn new(rate: Rate) -> Self {
        // [SES-20] A wider network gets more, but less than the sum of its parts.
        let network = |wider: u32| {
            let more = limits::WIDER_NETWORK.pow(wider);
            let refill = SECOND * limits::GRANT_INTERVAL / more;
            Buckets::new(Rate::every(refill, limits::GRANT_BURST * more))
        };
        let recent = Rate::every(SECOND * limits::GRANT_COUNTS, u64::MAX);
        let recent = Buckets::new(recent);
        Self { networks: [0, 1, 2].map(network), all: TokenBucket::default(), rate, recent }
    }

    fn take(&mut self, address: IpAddr, now: u64) -> bool {
        let mut all = corrected(self.all, self.rate, now);
        let left = self.rate.burst.saturating_sub(all.used(self.rate, now));
        let recent = |network| self.recent.bucket(network, now).used(self.recent.rate, now);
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
        all.charge(self.rate, 1, now);
        self.all = all;
        true
    }
}

/// Refills a bucket whose deficit is far above its capacity, which means that the clock was set
/// back. That must not block sessions.
fn corrected(bucket: TokenBucket, rate: Rate, now: u64) -> TokenBucket {
    if bucket.used(rate, now) / 2 > rate.burst { TokenBucket::default() } else { bucket }
}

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
        let mut buckets = Buckets::new(Rate::every(10, 3));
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
        let consents =
            || ConsentBuckets::new(Rate::every(SECOND * limits::NODE_GRANT_INTERVAL, 1 << 40));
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
        let mut consents = ConsentBuckets::new(Rate::every(refill, 256));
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
