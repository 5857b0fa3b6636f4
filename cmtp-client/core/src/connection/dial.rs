//! The choice among a node's addresses. See `cmtp-spec/spec/31-cluster.md`.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cmtp_base::runtime::{self, JoinSet};
use futures::future::BoxFuture;

use crate::connection::Connection;
use crate::connection::carrier::Carrier;
use crate::connection::client::Client;
use crate::connection::fallback::{self, HeadStart, Transport};
use crate::connection::tunnel::{Listener, UNRESOLVED};
use crate::quic::error::{ConnectError, TunnelFault};
use crate::system;
use crate::trust::Trust;
use crate::url;

/// Connects to a node at any of its addresses.
#[derive(Clone, Debug)]
pub(super) struct Dialer {
    pub(super) client: Arc<Client>,
    /// A host name, an IP address, or a list of a cluster's members.
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) trust: Trust,
    /// The address to try last, because it has stopped responding.
    pub(super) silent: Option<Address>,
}

/// One of a node's addresses.
#[derive(Clone, Debug)]
pub(super) struct Address {
    /// The name that resolved to `socket`.
    pub(super) host: String,
    /// The address for UDP, from which that of a tunnel is derived.
    pub(super) socket: SocketAddr,
    pub(super) is_tunnel: bool,
    /// Whether other addresses may lead to other members of a cluster, or another dial to another node of a fleet.
    pub(super) has_alternatives: bool,
}

/// A new connection and its address.
#[derive(Debug)]
pub(super) struct Dialed {
    pub(super) connection: Connection,
    pub(super) address: Address,
}

/// The settings that all attempts of one kind share.
#[derive(Clone)]
struct Attempts {
    is_tunnel: bool,
    head_start: HeadStart,
}

impl Dialer {
    /// [CLU-30] Tries the addresses with staggered starts, and returns the first connection that
    /// succeeds.
    #[inline(never)]
    pub(super) fn dial(&self) -> BoxFuture<'_, Result<Dialed, ConnectError>> {
        Box::pin(async {
            let dialed = self.dial_transports().await?;
            // [TUN-21] A client MUST NOT send a request on a connection before it has chosen it.
            dialed.connection.authenticator.resume_session().await;
            Ok(dialed)
        })
    }

    async fn dial_transports(&self) -> Result<Dialed, ConnectError> {
        let transport = self.client.transport()?;
        let head_start =
            if transport == Transport::Both { HeadStart::new() } else { HeadStart::none() };
        let dial =
            |is_tunnel| self.dial_members(Attempts { is_tunnel, head_start: head_start.clone() });
        match transport {
            Transport::Udp => dial(false).await,
            Transport::Tunnel => dial(true).await,
            Transport::Both => fallback::first_of(&head_start, || dial(false), dial(true)).await,
        }
    }

    async fn dial_members(&self, attempts: Attempts) -> Result<Dialed, ConnectError> {
        let mut members = match url::addresses(&self.host) {
            Ok(members) if members.len() > 1 => members,
            _ => return self.clone().dial_host(false, attempts).await,
        };
        // [CLU-45] A silent address is tried last.
        members.sort_by_key(|(host, port)| {
            self.silent.as_ref().is_some_and(|it| it.host == *host && it.socket.port() == *port)
        });
        attempts.announce(members.len());
        let dial =
            |(host, port)| Self { host, port, ..self.clone() }.dial_host(true, attempts.clone());
        race(&self.host, members.into_iter().map(dial)).await
    }

    /// Connects to an address of `self.host`, which is one name. `is_listed` is whether the URL
    /// has other names too.
    async fn dial_host(self, is_listed: bool, attempts: Attempts) -> Result<Dialed, ConnectError> {
        let mut sockets = self.sockets(attempts.is_tunnel).await?;
        sockets.sort_by_key(|socket| self.silent.as_ref().is_some_and(|it| it.socket == *socket));
        attempts.announce(sockets.len());
        if attempts.is_tunnel {
            // After a slow lookup, the attempts over UDP have only just started.
            attempts.head_start.over().await;
        }
        let has_alternatives =
            is_listed || self.trust.fleet().is_some() || are_several_machines(&sockets);
        let dial = |socket| {
            let host = self.host.clone();
            let address = Address { host, socket, has_alternatives, is_tunnel: attempts.is_tunnel };
            self.clone().dial_address(address, attempts.head_start.clone())
        };
        race(&self.host, sockets.into_iter().map(dial)).await
    }

    /// Resolves `self.host`, unless a tunnel leaves that to a proxy.
    async fn sockets(&self, is_tunnel: bool) -> Result<Vec<SocketAddr>, ConnectError> {
        if is_tunnel {
            let unresolved = SocketAddr::new(UNRESOLVED, self.port);
            let listener = Listener::of(url::without_zone(&self.host), unresolved, self.trust);
            if !Carrier::is_direct(&listener).map_err(|cause| listener.error(cause))? {
                return Ok(vec![unresolved]);
            }
        }
        let found = system::lookup(&self.host, self.port).await;
        found.map_err(|source| ConnectError::Lookup { host: self.host.clone(), source })
    }

    /// Connects to one address, and sends no request.
    pub(super) async fn dial_address(
        self,
        address: Address,
        head_start: HeadStart,
    ) -> Result<Dialed, ConnectError> {
        let connection = self.client.connect_with(&address, self.trust, &head_start).await?;
        Ok(Dialed { connection, address })
    }
}

impl Address {
    /// Returns whether both lead to the same member, by whichever transport.
    pub(super) fn is_same_member(&self, other: &Self) -> bool {
        if self.socket.ip() == UNRESOLVED || other.socket.ip() == UNRESOLVED {
            return self.host == other.host && self.socket.port() == other.socket.port();
        }
        self.socket == other.socket
    }
}

impl Attempts {
    /// Delays the tunnels until the last of `count` staggered attempts over UDP has had its head start.
    fn announce(&self, count: usize) {
        if !self.is_tunnel {
            self.head_start.include(HEAD_START * count.saturating_sub(1) as u32);
        }
    }
}

/// Starts the attempts to reach `host` one after another, and returns the first that succeeds.
pub(super) async fn race<T: Send + 'static, F>(
    host: &str,
    attempts: impl Iterator<Item = F>,
) -> Result<T, ConnectError>
where
    F: Future<Output = Result<T, ConnectError>> + Send + 'static,
{
    let mut running = JoinSet::new();
    for (turn, attempt) in (0..).zip(attempts) {
        running.spawn(async move {
            runtime::sleep(HEAD_START * turn).await;
            attempt.await
        });
    }
    let mut failed: Option<ConnectError> = None;
    while let Some(attempt) = running.join_next().await {
        match attempt {
            Ok(Ok(connection)) => return Ok(connection),
            Ok(Err(error)) if failed.as_ref().is_none_or(|it| says_more(&error, it)) => {
                failed = Some(error);
            }
            // An aborted task counts as a failed attempt.
            Ok(Err(_)) | Err(_) => {}
        }
    }
    Err(failed.unwrap_or_else(|| ConnectError::NoAddress { host: host.to_owned() }))
}

/// Returns whether to report `error` in place of an `earlier` one. A member that rejects the
/// connection explains more than one that cannot be found, or an address family without a route.
const fn says_more(error: &ConnectError, earlier: &ConnectError) -> bool {
    match error {
        _ if !error.is_retryable() => true,
        ConnectError::Refused
        | ConnectError::NodeMissed { .. }
        | ConnectError::Tunnel { cause: TunnelFault::Status(_), .. } => earlier.is_retryable(),
        _ => matches!(earlier, ConnectError::NoRoute { .. }),
    }
}

/// Returns whether two addresses have the same family. A name with one address of each family,
/// such as `localhost`, is one machine.
fn are_several_machines(sockets: &[SocketAddr]) -> bool {
    let is_other =
        |one: &SocketAddr, other: &SocketAddr| one != other && one.is_ipv4() == other.is_ipv4();
    sockets.iter().any(|one| sockets.iter().any(|other| is_other(one, other)))
}

/// [CLU-45] The longest time without a packet on a connection that has alternatives. A waiting
/// client would otherwise not notice a failed member.
pub(super) const KEEP_ALIVE: Duration = Duration::from_secs(1);
/// RFC 8305 section 5 suggests 250 ms between attempts.
pub(super) const HEAD_START: Duration = Duration::from_millis(250);

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn one_address_of_each_family_is_one_machine() {
        let table = [
            ("192.0.2.1:1", false),
            ("192.0.2.1:1 192.0.2.1:1", false),
            ("[2001:db8::1]:1 192.0.2.1:1", false),
            ("192.0.2.1:1 192.0.2.2:1", true),
            ("[2001:db8::1]:1 192.0.2.1:1 [2001:db8::2]:1", true),
        ];
        for (list, expected) in table {
            let sockets: Vec<_> = list.split(' ').map(|it| it.parse().unwrap()).collect();
            assert_eq!(are_several_machines(&sockets), expected, "{list}");
        }
    }
}
