//! Forwarding between nodes (`cmtp-spec/spec/34-mesh.md`).
//!
//! The *forwarder* is the caller's node, and the *server* is the node that executes the request.

use crate::key::PublicKey;

mod evidence;
mod peer_seal;
#[cfg(not(target_arch = "wasm32"))]
mod peers;
mod target;

pub use evidence::Forwarding;
pub use peer_seal::{PeerSeal, PeerSealError};
#[cfg(not(target_arch = "wasm32"))]
pub use peers::{PeerError, PeerList, PeerSettings};
pub use target::{ForwardedTarget, ForwardedTargetError, served_target};

/// Returns the bytes that a forwarder signs to authenticate a link.
pub fn link_payload(exporter: &[u8; 32], server: &PublicKey, forwarder: &PublicKey) -> Vec<u8> {
    [*exporter, server.0, forwarder.0].concat()
}

/// Number of layers that a forwarder sends: origin, admit and forward.
pub const FORWARDED_LAYERS: usize = 3;
