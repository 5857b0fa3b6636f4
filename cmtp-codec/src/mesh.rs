//! Forwarding between nodes (`cmtp-spec/spec/34-mesh.md`).
//!
//! The *forwarder* is the caller's node, and the *server* is the node that executes the request.

use cmtp_spec::{Opcode, Step};

use crate::key::PublicKey;

mod evidence;
mod peer_seal;
mod peers;
mod target;

pub use evidence::Forwarding;
pub use peer_seal::{PeerSeal, PeerSealError};
pub use peers::{PeerError, PeerList, PeerSettings};
pub use target::{ForwardedTarget, ForwardedTargetError, served_target};

/// Returns the bytes that a forwarder signs to authenticate a link.
pub fn link_payload(exporter: &[u8; 32], server: &PublicKey, forwarder: &PublicKey) -> Vec<u8> {
    [*exporter, server.0, forwarder.0].concat()
}

/// Returns whether a message was served for a peer, and so is the server's copy.
///
/// `opcode` is that of the message's entries, and `steps` are those of its layers from the origin on.
pub fn is_served(opcode: Opcode, steps: impl IntoIterator<Item = Step>) -> bool {
    // [MSH-16] The entries of a served message have the opcode of its inner target.
    !ForwardedTarget::is_opcode(opcode)
        && steps.into_iter().nth(FORWARDED_LAYERS - 1) == Some(Step::FORWARD)
}

/// Number of layers that a forwarder sends: origin, admit and forward.
pub const FORWARDED_LAYERS: usize = 3;
