//! Limits on connections to the member port whose key is unknown or not proved yet.

use std::collections::{HashMap, HashSet};
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;

/// The connections that have not shown a member key. Clones share them.
#[derive(Clone, Default)]
pub(super) struct Strangers(Arc<Mutex<Counts>>);

#[derive(Default)]
struct Counts {
    by_address: HashMap<IpAddr, usize>,
    /// Addresses from which a member has connected. A flood from elsewhere cannot lock them out.
    trusted: HashSet<IpAddr>,
}

/// One connection's share of the limits, which is released on drop.
pub(super) struct Slot {
    strangers: Strangers,
    address: IpAddr,
}

impl Strangers {
    /// [CLU-3] Returns a slot, unless the address or the port has too many strangers.
    pub(super) fn admit(&self, address: IpAddr) -> Option<Slot> {
        let mut counts = self.0.lock();
        let is_full = counts.by_address.values().sum::<usize>() >= TOTAL_MAX;
        let own = counts.by_address.get(&address).copied().unwrap_or(0);
        if own >= PER_ADDRESS_MAX || is_full && !counts.trusted.contains(&address) {
            return None;
        }
        counts.by_address.insert(address, own + 1);
        Some(Slot { strangers: self.clone(), address })
    }
}

impl Slot {
    /// Releases the slot of a connection that has shown a member key.
    pub(super) fn trust(self) {
        let mut counts = self.strangers.0.lock();
        if counts.trusted.len() >= TRUSTED_MAX {
            counts.trusted.clear();
        }
        counts.trusted.insert(self.address);
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let counts = &mut self.strangers.0.lock().by_address;
        if let Some(count) = counts.remove(&self.address).filter(|count| *count > 1) {
            counts.insert(self.address, count - 1);
        }
    }
}

const TOTAL_MAX: usize = 128;
/// A member opens four connections to another, and several members may share a host.
const PER_ADDRESS_MAX: usize = 32;
const TRUSTED_MAX: usize = 256;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn a_flood_does_not_lock_out_members() {
        let (strangers, host) = (Strangers::default(), |last: u8| IpAddr::from([192, 0, 2, last]));
        strangers.admit(host(1)).unwrap().trust();
        let flood =
            |last| (0..1_000).filter_map(|_| strangers.admit(host(last))).collect::<Vec<_>>();
        let one_host = flood(10);
        assert_eq!(one_host.len(), PER_ADDRESS_MAX);
        assert!(strangers.admit(host(2)).is_some());
        let many_hosts: Vec<_> = (11..20).map(flood).collect();
        assert!(strangers.admit(host(2)).is_none() && strangers.admit(host(1)).is_some());
        drop((one_host, many_hosts));
        assert!(strangers.0.lock().by_address.is_empty());
    }
}
