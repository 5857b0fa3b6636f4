//! The address of a tunnel's client.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

/// [TUN-13] The address that limits, logs and services see. It is never one of the node's own.
///
/// Behind a proxy on the node's machine, all strangers have such an address. Their invalid tokens would lock out the
/// operator, and a service might trust them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TunnelAddress(IpAddr);

impl TunnelAddress {
    /// Returns the address for an HTTP client of the node whose UDP port has the address `own`.
    pub(super) fn new(client: IpAddr, own: IpAddr) -> Self {
        let client = client.to_canonical();
        // Multicast addresses are the accounts of peers and of the HTTPS listener's users.
        let is_reserved = client.is_loopback() || client.is_unspecified() || client.is_multicast();
        Self(if is_reserved || client == own.to_canonical() { DUMMY.into() } else { client })
    }

    pub(super) const fn ip(self) -> IpAddr {
        self.0
    }

    /// Returns the address with a port, which QUIC needs and nothing reads.
    pub(super) const fn peer(self) -> SocketAddr {
        SocketAddr::new(self.0, 1)
    }
}

/// The dummy address of RFC 7600, which no machine has.
const DUMMY: Ipv4Addr = Ipv4Addr::new(192, 0, 0, 8);

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn a_tunnel_never_has_an_address_of_the_node() {
        // [TUN-13]
        for (client, own, expected) in [
            ("127.0.0.1", "0.0.0.0", "192.0.0.8"),
            ("127.9.9.9", "127.0.0.1", "192.0.0.8"),
            ("::1", "::", "192.0.0.8"),
            ("::ffff:127.0.0.1", "::", "192.0.0.8"),
            ("0.0.0.0", "127.0.0.1", "192.0.0.8"),
            ("::", "127.0.0.1", "192.0.0.8"),
            ("ff02::1", "127.0.0.1", "192.0.0.8"),
            ("10.0.0.5", "10.0.0.5", "192.0.0.8"),
            ("::ffff:10.0.0.5", "10.0.0.5", "192.0.0.8"),
            ("10.0.0.5", "::ffff:10.0.0.5", "192.0.0.8"),
            ("10.0.0.6", "10.0.0.5", "10.0.0.6"),
            ("::ffff:198.51.100.1", "::", "198.51.100.1"),
            ("2001:db8::7", "::", "2001:db8::7"),
        ] {
            let address = TunnelAddress::new(client.parse().unwrap(), own.parse().unwrap());
            assert_eq!(address.ip().to_string(), expected, "{client} at {own}");
        }
    }
}
