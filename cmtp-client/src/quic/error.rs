//! Why a node can't be connected to.

use std::io;
use std::net::SocketAddr;

use cmtp_spec::limits;

use crate::quic::control::ControlError;
use crate::quic::tls::TlsError;
use crate::trust::Untrusted;

/// Why there is no connection.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// No socket could be opened here.
    #[error("no UDP socket can be opened here: {0}")]
    Socket(#[source] io::Error),
    /// TLS can't be configured.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The name could not be looked up.
    #[error("{host}: {source}")]
    Lookup {
        /// The name.
        host: String,
        /// Why.
        source: io::Error,
    },
    /// The name has no address.
    #[error("{host} has no address")]
    NoAddress {
        /// The name.
        host: String,
    },
    /// The address or the name is none that can be called.
    #[error("the address can't be called: {0}")]
    Address(#[from] quinn::ConnectError),
    /// Nobody answers, or who answers speaks something else.
    #[error("no connection: {0}")]
    Connection(#[from] quinn::ConnectionError),
    /// The node takes no more connections, in all or from the caller's address.
    #[error(
        "the node takes no more connections from this address for now: all who call from behind it may have {} at a time, or \
         what the operator set (connections-per-address-max under [limits]), and none for a while after many bad tokens; end \
         some, then call again",
        limits::CONNECTIONS_PER_ADDRESS_MAX
    )]
    Refused,
    /// Nobody answers in time.
    #[error(
        "nobody answers at {address}; is the node running there? Firewalls must allow UDP to that port"
    )]
    TimedOut {
        /// The address that was called.
        address: SocketAddr,
    },
    /// Nobody answered for as long as the caller waited.
    #[error(
        "nobody answered in time on port {port} of {host}; is the node running there? Firewalls must allow UDP to that port"
    )]
    Unanswered {
        /// The name or address that was called.
        host: String,
        /// The UDP port.
        port: u16,
    },
    /// The peer does not begin as a node does.
    #[error(transparent)]
    Control(#[from] ControlError),
    /// The peer is not the node that was meant.
    #[error(transparent)]
    Untrusted(#[from] Untrusted),
    /// TLS gave no exporter value.
    #[error("the connection has no TLS exporter value")]
    NoExporter,
}

impl ConnectError {
    /// Whether the same may work later: nobody answered, or the connection was lost.
    pub const fn is_retryable(&self) -> bool {
        match self {
            Self::Socket(_)
            | Self::Lookup { .. }
            | Self::NoAddress { .. }
            | Self::Connection(_)
            | Self::Refused
            | Self::TimedOut { .. }
            | Self::Unanswered { .. } => true,
            Self::Control(error) => error.is_retryable(),
            Self::Tls(_) | Self::Address(_) | Self::Untrusted(_) | Self::NoExporter => false,
        }
    }
}
