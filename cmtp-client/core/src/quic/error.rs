//! Connection errors.

use std::error::Error;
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
        "the node rejected the connection. This address may have too many connections, so close some \
         and retry: its callers share a limit ({} by default, connections-per-address-max under \
         [limits]). Otherwise the node is stopping or full, has blocked the address for a while \
         after many invalid tokens, or is a cluster without a leader, which needs a majority of its \
         members (cmtpd cluster status)",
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
        "no response from {}; {CHECK_NODE}; without UDP, the node needs `cmtpd serve --tunnel`",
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
    /// A tunnel to the node's HTTPS listener failed.
    #[error("no tunnel to {address}: {cause}")]
    Tunnel {
        /// The host and the TCP port.
        address: String,
        /// The reason.
        cause: TunnelFault,
    },
    /// Both UDP and the tunnel failed.
    #[error("{udp}. TCP failed too: {tunnel}")]
    Unreachable {
        /// The error of UDP.
        udp: Box<ConnectError>,
        /// The error of the tunnel, or of the connection in it.
        tunnel: Box<ConnectError>,
    },
    /// `CMTP_TRANSPORT` has this unknown value.
    #[error("CMTP_TRANSPORT is {0:?}; set it to udp or tcp, or unset it to try both")]
    Transport(String),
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

/// The reason that a tunnel did not open.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TunnelFault {
    /// The proxy is unreachable, or did not connect to the listener.
    #[error(
        "{0}; check the address, user and password in HTTPS_PROXY, or add the host to NO_PROXY"
    )]
    Proxy(io::Error),
    /// The connection to the listener failed.
    #[error("{0}; {CHECK_LISTENER}")]
    Io(#[from] io::Error),
    /// The listener did not accept the upgrade, and sent this HTTP status.
    #[error("HTTP status {status}; {hint}", status = .0, hint = status_hint(*.0))]
    Status(u16),
    /// The listener opened another kind of WebSocket.
    #[error("the server there speaks another protocol; {CHECK_LISTENER}")]
    OtherProtocol,
    /// The node is not pinned, and its listener has no valid certificate.
    #[error(
        "TLS failed: {0}; a node without a valid certificate needs its DID in the URL, as in \
         cmtp://DID@HOST"
    )]
    Certificate(rustls::Error),
    /// The node is not pinned, and its listener closed the connection in the TLS handshake.
    #[error(
        "TLS failed: {0}; a listener without TLS needs the node's DID in the URL, as in cmtp://DID@HOST"
    )]
    NoTls(io::Error),
    /// The tunnel closed during the handshake.
    #[error("it closed during the handshake")]
    Closed,
    /// The tunnel and its handshake took too long.
    #[error("no response in {} seconds; {CHECK_LISTENER}", limits::TUNNEL_HANDSHAKE_TIMEOUT)]
    TimedOut,
    /// The client's settings allow no tunnel, so nothing was sent.
    #[error(transparent)]
    Unusable(Box<dyn Error + Send + Sync>),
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
            | Self::Unanswered { .. }
            | Self::Unreachable { .. } => true,
            // A load balancer may send any status while the node restarts.
            Self::Tunnel { cause, .. } => {
                !matches!(cause, TunnelFault::Certificate(_) | TunnelFault::Unusable(_))
            }
            Self::Control(error) => error.is_retryable(),
            Self::Tls(_)
            | Self::Address(_)
            | Self::Untrusted(_)
            | Self::Log(_)
            | Self::Transport(_)
            | Self::NoExporter => false,
        }
    }
}

const fn status_hint(status: u16) -> &'static str {
    match status {
        404 => "the node needs `cmtpd serve --tunnel`, or `tunnel = true` under [https]",
        429 => "this address has too many connections, or has sent many invalid tokens",
        502..=504 => {
            "the node is stopping, full or down. In a cluster only the leader accepts tunnels: list \
             all members in the URL, and check that a majority is running"
        }
        _ => "check that the node runs with --tunnel, and that each proxy passes WebSockets",
    }
}

const CHECK_LISTENER: &str = "check that the node runs with --tunnel, and has its gateway there";
/// A member is silent for its first seconds without a leader, and only then rejects connections.
const CHECK_NODE: &str = "check that the node is running, that firewalls allow UDP to that port, and that \
                          the network's MTU is at least 1280; a cluster also needs a leader, and so a \
                          majority of its members";
