//! The client's address and scheme, directly or behind trusted proxies.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use axum::http::HeaderMap;
use cmtp_server_core::config::ProxyNetwork;
use cmtp_server_store::share::networks::address_key;

/// The settings for the load balancers before a listener.
#[derive(Debug, Default)]
pub struct Balancers {
    pub proxies: Vec<ProxyNetwork>,
    /// Whether `proxies` name their clients with the PROXY protocol, and not with HTTP headers.
    pub use_proxy_protocol: bool,
    pub idle_timeout: Option<Duration>,
}

impl Balancers {
    pub(crate) fn has(&self, address: IpAddr) -> bool {
        is_proxy(address, &self.proxies)
    }

    /// Returns the proxies whose `X-Forwarded-For` and `X-Forwarded-Proto` count.
    pub(crate) fn http_proxies(&self) -> &[ProxyNetwork] {
        // [DOR-39] A proxy that passes bytes on leaves those headers to its client.
        if self.use_proxy_protocol { &[] } else { &self.proxies }
    }

    /// Returns the idle timeout for a connection from `peer`, unless it is that of any HTTP connection.
    pub(crate) fn idle_timeout_of(&self, peer: IpAddr) -> Option<Duration> {
        self.idle_timeout.or(is_proxy(peer, self.http_proxies()).then_some(PROXY_IDLE_TIMEOUT))
    }
}

/// The HTTP client of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientInfo {
    pub ip: IpAddr,
    /// The address that limits count by. For IPv6 it is the /64.
    pub(crate) address: IpAddr,
    pub(crate) is_https: bool,
}

impl ClientInfo {
    /// Determines the client of a request from `peer`, and removes a trusted proxy's headers.
    pub(crate) fn of(
        peer: IpAddr,
        has_tls: bool,
        headers: &mut HeaderMap,
        proxies: &[ProxyNetwork],
    ) -> Self {
        if !is_proxy(peer, proxies) {
            return Self { ip: peer, address: address_key(peer), is_https: has_tls };
        }
        let from_last = |name| {
            let lines = headers.get_all(name).iter().rev().map(|line| line.as_bytes());
            let items = lines.flat_map(|line| line.rsplit(|byte| *byte == b','));
            items.map(|item| std::str::from_utf8(item).unwrap_or_default().trim())
        };
        // Each proxy appends its peer. What precedes the first stranger is that stranger's claim.
        let mut address = peer;
        for hop in from_last(FOR).take(HOPS_MAX).map_while(parse_address) {
            address = hop;
            if !is_proxy(hop, proxies) {
                break;
            }
        }
        // Traefik sends `wss` with a WebSocket's handshake.
        let is_secure =
            |scheme: &str| ["https", "wss"].iter().any(|it| scheme.eq_ignore_ascii_case(it));
        let is_https = from_last(PROTO).next().map_or(has_tls, is_secure);
        for name in [FOR, PROTO, "x-forwarded-host", "x-forwarded-port", "forwarded"] {
            headers.remove(name);
        }
        Self { ip: address.to_canonical(), address: address_key(address), is_https }
    }
}

fn is_proxy(address: IpAddr, proxies: &[ProxyNetwork]) -> bool {
    proxies.iter().any(|proxy| proxy.0.contains(&address.to_canonical()))
}

/// Some proxies add the port.
fn parse_address(text: &str) -> Option<IpAddr> {
    let with_port = || text.parse().ok().map(|address: SocketAddr| address.ip());
    text.trim_matches(['[', ']']).parse().ok().or_else(with_port)
}

/// A request can meet the close unless the proxy closes first, which Google's does after 600 seconds.
const PROXY_IDLE_TIMEOUT: Duration = Duration::from_secs(620);
/// More than any chain of proxies has.
const HOPS_MAX: usize = 32;
const FOR: &str = "x-forwarded-for";
const PROTO: &str = "x-forwarded-proto";

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn only_trusted_proxies_name_the_client() {
        let proxies = ["10.0.0.0/8".parse().unwrap()];
        for (peer, header, client) in [
            ("192.0.2.1", "198.51.100.1", "192.0.2.1"),
            ("10.0.0.1", "198.51.100.1", "198.51.100.1"),
            ("::ffff:10.0.0.1", "198.51.100.1:5000", "198.51.100.1"),
            ("10.0.0.1", "203.0.113.9, 198.51.100.1, 10.0.0.2", "198.51.100.1"),
            ("10.0.0.1", "é, 198.51.100.1", "198.51.100.1"),
            ("10.0.0.1", "198.51.100.1, unknown", "10.0.0.1"),
            ("10.0.0.1", "[2001:db8::7]", "2001:db8::"),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(FOR, header.as_bytes().try_into().unwrap());
            let found = ClientInfo::of(peer.parse().unwrap(), false, &mut headers, &proxies);
            assert_eq!(found.address.to_string(), client, "{header}");
        }
    }
}
