//! The choice among a node's addresses. See `cmtp-spec/spec/31-cluster.md`.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cmtp_base::runtime::{self, JoinSet};
use futures::future::BoxFuture;

use crate::connection::Connection;
use crate::connection::client::Client;
use crate::quic::error::ConnectError;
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
    pub(super) socket: SocketAddr,
    /// Whether other addresses may lead to other members of a cluster, or another dial to another node of a fleet.
    pub(super) has_alternatives: bool,
}

/// A new connection and its address.
#[derive(Debug)]
pub(super) struct Dialed {
    pub(super) connection: Connection,
    pub(super) address: Address,
}

impl Dialer {
    /// [CLU-30] Tries the addresses with staggered starts, and returns the first connection that
    /// succeeds.
    #[inline(never)]
    pub(super) fn dial(&self) -> BoxFuture<'_, Result<Dialed, ConnectError>> {
        Box::pin(self.dial_members())
    }

    async fn dial_members(&self) -> Result<Dialed, ConnectError> {
        let mut members = match url::addresses(&self.host) {
            Ok(members) if members.len() > 1 => members,
            _ => return self.clone().dial_host(false).await,
        };
        // [CLU-45] A silent address is tried last.
        members.sort_by_key(|(host, port)| {
            self.silent.as_ref().is_some_and(|it| it.host == *host && it.socket.port() == *port)
        });
        let dial = |(host, port)| Self { host, port, ..self.clone() }.dial_host(true);
        race(&self.host, members.into_iter().map(dial)).await
    }

    /// Connects to one address.
    pub(super) async fn dial_address(self, address: Address) -> Result<Dialed, ConnectError> {
        let keep_alive = address.has_alternatives.then_some(KEEP_ALIVE);
        let connecting =
            self.client.connect_with(address.socket, &address.host, self.trust, keep_alive);
        let connection = connecting.await?;
        Ok(Dialed { connection, address })
    }

    /// Connects to an address of `self.host`, which is one name. `is_listed` is whether the URL
    /// has other names too.
    async fn dial_host(self, is_listed: bool) -> Result<Dialed, ConnectError> {
        let found = system::lookup(&self.host, self.port).await;
        let mut sockets =
            found.map_err(|source| ConnectError::Lookup { host: self.host.clone(), source })?;
        sockets.sort_by_key(|socket| self.silent.as_ref().is_some_and(|it| it.socket == *socket));
        let has_alternatives =
            is_listed || self.trust.fleet().is_some() || are_several_machines(&sockets);
        let dial = |socket| {
            self.clone().dial_address(Address { host: self.host.clone(), socket, has_alternatives })
        };
        race(&self.host, sockets.into_iter().map(dial)).await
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
        ConnectError::Refused | ConnectError::NodeMissed { .. } => earlier.is_retryable(),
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
