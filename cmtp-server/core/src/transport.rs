//! The ways in which the datagrams of a QUIC connection reach the node.

/// The transport of a connection. Exhaustive, so that a new one must get its own rights.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    Udp,
    /// A WebSocket on the HTTPS listener. Its caller never counts as local.
    Tunnel,
}
