//! The node's network interfaces, one module per protocol.

pub(crate) mod http;
pub(crate) mod quic;
