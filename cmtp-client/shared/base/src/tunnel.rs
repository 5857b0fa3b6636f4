//! QUIC datagrams in the messages of a WebSocket. See `cmtp-spec/spec/44-tunnel.md`.
//!
//! Each tunnel has a [`TunnelSocket`], and a QUIC endpoint of its own on that socket. This module neither dials nor
//! accepts HTTP.

mod framing;
mod settings;
mod socket;
#[cfg(feature = "websocket")]
mod websocket;

pub use self::framing::{FramingError, append_datagram, split_message};
pub use self::settings::{configure_endpoint, configure_transport};
pub use self::socket::{TunnelError, TunnelSocket};
#[cfg(feature = "websocket")]
pub use self::websocket::websocket_accept;
