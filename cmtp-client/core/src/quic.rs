//! The QUIC transport: handshake, control stream and request streams.

pub(crate) mod authentication;
pub(crate) mod control;
pub(crate) mod error;
pub(crate) mod exchange;
pub(crate) mod outgoing;
pub(crate) mod pieces;
pub(crate) mod response_reader;
pub(crate) mod tls;
pub(crate) mod wire;

use cmtp_spec::CloseCode;
use quinn::VarInt;

/// Encodes a code for RESET_STREAM, STOP_SENDING and CONNECTION_CLOSE.
pub(crate) fn varint(code: CloseCode) -> VarInt {
    // All registered codes are far below 2^62, the limit of a varint.
    VarInt::from_u64(code.0).unwrap_or(VarInt::MAX)
}

/// Decodes a code from the peer.
pub(crate) const fn received(code: VarInt) -> CloseCode {
    CloseCode(code.into_inner())
}
