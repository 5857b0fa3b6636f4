//! Usage counts by caller and by network. Keys are free to create, so networks count too.

use std::collections::HashMap;
use std::net::IpAddr;

use cmtp_codec::PublicKey;

use crate::share::is_fair;
use crate::share::networks::Network;

/// The number of units held by each caller, and by each network of the callers' addresses.
#[derive(Debug, Default)]
pub struct Holders(HashMap<Holder, u64>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Holder {
    Caller(PublicKey),
    Network(Network),
}

impl Holders {
    /// Whether one more of the `free` units is fair for the caller and each of their networks.
    pub fn allow(&self, caller: PublicKey, address: Option<IpAddr>, free: u64) -> bool {
        holders(caller, address)
            .all(|holder| is_fair(self.0.get(&holder).copied().unwrap_or(0), 1, free))
    }

    pub fn add(&mut self, caller: PublicKey, address: Option<IpAddr>) {
        for holder in holders(caller, address) {
            *self.0.entry(holder).or_default() += 1;
        }
    }

    pub fn remove(&mut self, caller: PublicKey, address: Option<IpAddr>) {
        for holder in holders(caller, address) {
            if let Some(count) = self.0.get_mut(&holder) {
                *count -= 1;
                if *count == 0 {
                    self.0.remove(&holder);
                }
            }
        }
    }
}

fn holders(caller: PublicKey, address: Option<IpAddr>) -> impl Iterator<Item = Holder> {
    let networks = address.into_iter().flat_map(Network::of).map(Holder::Network);
    [Holder::Caller(caller)].into_iter().chain(networks)
}
