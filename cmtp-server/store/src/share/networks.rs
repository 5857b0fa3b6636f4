//! The networks that contain an address. The owner of a network controls all of its addresses.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// A network prefix, which may be a single address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Network {
    first: IpAddr,
    /// Prefix length.
    bits: u8,
}

impl Network {
    /// Returns the networks of `address`, narrowest first: subscriber, site and, for IPv6,
    /// provider.
    pub fn of(address: IpAddr) -> impl Iterator<Item = Self> {
        let address = address.to_canonical();
        let all: &[u8] = if address.is_ipv4() { &[32, 24] } else { &[64, 48, 32] };
        all.iter().map(move |&bits| Self { first: first(address, bits), bits })
    }
}

/// Returns the key under which `address` is counted. For IPv6 it is the /64, one subscriber's
/// share.
pub fn address_key(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => {
            let network = address.to_bits() & !u128::from(u64::MAX);
            IpAddr::V6(Ipv6Addr::from_bits(network))
        }
        v4 => v4,
    }
}

/// Returns the network's first address.
fn first(address: IpAddr, bits: u8) -> IpAddr {
    let bits = u32::from(bits);
    match address {
        IpAddr::V4(v4) => {
            let mask = u32::MAX.checked_shl(u32::BITS - bits).unwrap_or_default();
            Ipv4Addr::from_bits(v4.to_bits() & mask).into()
        }
        IpAddr::V6(v6) => {
            let mask = u128::MAX.checked_shl(u128::BITS - bits).unwrap_or_default();
            Ipv6Addr::from_bits(v6.to_bits() & mask).into()
        }
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn neighbouring_addresses_share_their_wider_networks() {
        let shared = |one: &str, other: &str| {
            let [one, other] = [one, other].map(|it| Network::of(it.parse().unwrap()));
            one.zip(other).map(|(one, other)| one == other).collect::<Vec<_>>()
        };
        assert_eq!(shared("192.0.2.1", "192.0.2.2"), [false, true]);
        assert_eq!(shared("192.0.2.1", "192.0.3.1"), [false, false]);
        assert_eq!(shared("192.0.2.1", "::ffff:192.0.2.1"), [true, true]);
        assert_eq!(shared("2001:db8:1:1::1", "2001:db8:1:1::2"), [true, true, true]);
        assert_eq!(shared("2001:db8:1:1::1", "2001:db8:1:2::1"), [false, true, true]);
        assert_eq!(shared("2001:db8:1::1", "2001:db8:2::1"), [false, false, true]);
        assert_eq!(shared("2001:db8::1", "2001:db9::1"), [false, false, false]);
    }
}
