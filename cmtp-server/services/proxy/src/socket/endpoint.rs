//! The addresses of one server, and the lookup of a host name's servers.

use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fmt, io, thread};

use tokio::sync::oneshot;

/// One server of a host name.
///
/// DNS does not tell which IPv4 and IPv6 addresses belong to the same server, unless there is one of
/// each. In all other cases, the IPv4 addresses are the servers, and the IPv6 addresses are fallbacks.
#[derive(Debug)]
pub(crate) struct Endpoint {
    /// One address, or the name's only IPv4 address and its only IPv6 address.
    addresses: Vec<SocketAddr>,
    prefers_ipv6: AtomicBool,
    /// Whether it gets requests only if no other server works.
    pub(crate) is_fallback: bool,
}

impl Endpoint {
    /// Looks up the servers of `host`. The result is not empty.
    pub(crate) async fn all_of(host: &str, port: u16) -> io::Result<Vec<Self>> {
        let mut addresses = lookup(host, port).await?;
        let prefers_ipv6 = addresses.first().is_some_and(SocketAddr::is_ipv6);
        // A name server rotates its response, which must not change the turns. IPv4 comes first.
        addresses.sort_unstable();
        addresses.dedup();
        if let [SocketAddr::V4(_), SocketAddr::V6(_)] = addresses[..] {
            return Ok(vec![Self {
                addresses,
                prefers_ipv6: prefers_ipv6.into(),
                is_fallback: false,
            }]);
        }
        let has_ipv4 = addresses.iter().any(SocketAddr::is_ipv4);
        let single = |address: SocketAddr| Self {
            addresses: vec![address],
            prefers_ipv6: false.into(),
            is_fallback: has_ipv4 && address.is_ipv6(),
        };
        Ok(addresses.into_iter().map(single).collect())
    }

    /// Returns the addresses in the order in which to try them.
    pub(super) fn in_order(&self) -> Vec<SocketAddr> {
        let mut addresses = self.addresses.clone();
        if self.prefers_ipv6.load(Ordering::Relaxed) {
            addresses.reverse();
        }
        addresses
    }

    /// Tries `address` first from now on.
    pub(super) fn prefer(&self, address: SocketAddr) {
        self.prefers_ipv6.store(address.is_ipv6(), Ordering::Relaxed);
    }
}

impl Clone for Endpoint {
    fn clone(&self) -> Self {
        let prefers_ipv6 = self.prefers_ipv6.load(Ordering::Relaxed).into();
        Self { addresses: self.addresses.clone(), prefers_ipv6, is_fallback: self.is_fallback }
    }
}

impl PartialEq for Endpoint {
    fn eq(&self, other: &Self) -> bool {
        self.addresses == other.addresses && self.is_fallback == other.is_fallback
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Vec::from_iter(self.addresses.iter().map(|it| it.ip().to_string())).join(","))
    }
}

/// Uses a thread of its own, because the runtime would wait for a slow resolver when the node stops.
async fn lookup(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let name = (host.to_owned(), port);
    let (sender, receiver) = oneshot::channel();
    let thread = thread::Builder::new().name("cmtpd-dns".to_owned());
    thread.spawn(move || drop(sender.send(name.to_socket_addrs())))?;
    let addresses = Vec::from_iter(receiver.await.map_err(io::Error::other)??);
    if addresses.is_empty() { Err(super::no_address()) } else { Ok(addresses) }
}
