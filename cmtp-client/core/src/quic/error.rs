//! Connection errors.

use std::io;
use std::net::SocketAddr;

use cmtp_codec::PublicKey;
use cmtp_spec::limits;

use crate::quic::control::ControlError;
use crate::quic::tls::TlsError;
use crate::trust::Untrusted;
use crate::trust::known_logs::UntrustedLog;

/// An error from connecting to a node.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// The local UDP socket could not be opened.
    #[error("can't open a UDP socket: {0}")]
    Socket(#[source] io::Error),
    /// TLS can't be configured.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The host name could not be resolved.
    #[error("{host}: {source}")]
    Lookup {
        /// The host name.
        host: String,
        /// The resolver's error.
        source: io::Error,
    },
    /// The host name has no address.
    #[error("{host} has no address")]
    NoAddress {
        /// The host name.
        host: String,
    },
    /// The address or server name is invalid.
    #[error("can't connect to this address: {0}")]
    Address(#[from] quinn::ConnectError),
    /// The QUIC handshake failed: the peer is unreachable or speaks another protocol.
    #[error("can't connect: {0}")]
    Connection(#[from] quinn::ConnectionError),
    /// The node rejected the connection. QUIC gives no reason: the node is a cluster without a
    /// leader, is stopping, or is at its connection limit, in total or for the caller's address.
    #[error(
        "the node rejected the connection. If it is a cluster, it may have no leader: check that a \
         majority of its members is running (cmtpd cluster status). Otherwise it is stopping, or \
         accepts no more connections from this address for now: all callers at one address share a \
         limit ({} by default, connections-per-address-max under [limits]), and many invalid \
         tokens block an address for a while; close some connections and retry",
        limits::CONNECTIONS_PER_ADDRESS_MAX
    )]
    Refused,
    /// The connection attempt timed out.
    #[error("no response from {address}; {CHECK_NODE}")]
    TimedOut {
        /// The remote address.
        address: SocketAddr,
    },
    /// The node replied, but the handshake timed out.
    #[error(
        "{address} replied, but the handshake did not finish; the link is slow or loses packets, or the node has stopped"
    )]
    Stalled {
        /// The remote address.
        address: SocketAddr,
    },
    /// This machine can't send to the address.
    #[error("no route to {address}: {source}; check this machine's network")]
    NoRoute {
        /// The remote address.
        address: SocketAddr,
        /// The system's error.
        source: io::Error,
    },
    /// The caller's deadline passed without a response from the node.
    #[error(
        "no response from {}; {CHECK_NODE}",
        if host.contains(',') { host.clone() } else { format!("{host} port {port}") }
    )]
    Unanswered {
        /// The remote host name or address.
        host: String,
        /// The UDP port.
        port: u16,
    },
    /// Another node responded in place of the only node of the fleet that can take the request.
    #[error(
        "only the node {node} can take this request, and the fleet's load balancer leads to others"
    )]
    NodeMissed {
        /// The root key of the wanted node.
        node: PublicKey,
    },
    /// The peer's control stream failed or violated the protocol.
    #[error(transparent)]
    Control(#[from] ControlError),
    /// The peer failed the trust check.
    #[error(transparent)]
    Untrusted(#[from] Untrusted),
    /// An earlier connection of the channel found the node's log inconsistent.
    #[error(transparent)]
    Log(#[from] UntrustedLog),
    /// TLS provided no exporter value.
    #[error("the connection has no TLS exporter value")]
    NoExporter,
}

impl ConnectError {
    /// Returns whether a later attempt may succeed, for example after a timeout or a lost
    /// connection.
    pub const fn is_retryable(&self) -> bool {
        match self {
            Self::Socket(_)
            | Self::Lookup { .. }
            | Self::NoAddress { .. }
            | Self::Connection(_)
            | Self::Refused
            | Self::TimedOut { .. }
            | Self::Stalled { .. }
            | Self::NoRoute { .. }
            | Self::NodeMissed { .. }
            | Self::Unanswered { .. } => true,
            Self::Control(error) => error.is_retryable(),
            Self::Tls(_)
            | Self::Address(_)
            | Self::Untrusted(_)
            | Self::Log(_)
            | Self::NoExporter => false,
        }
    }
}

/// A member is silent for its first seconds without a leader, and only then rejects connections.
const CHECK_NODE: &str = "check that the node is running, that firewalls allow UDP to that port, and that \
                          the network's MTU is at least 1280; a cluster also needs a leader, and so a \
                          majority of its members";
