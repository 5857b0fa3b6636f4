//! The datagrams in one message of a tunnel.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use cmtp_spec::limits;

/// The rule that a message of a tunnel breaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FramingError {
    /// The message, or a datagram in it, has no bytes.
    #[error("a message or a datagram is empty")]
    Empty,
    /// The message ends within a length or a datagram.
    #[error("a message ends within a datagram")]
    Truncated,
    /// The message exceeds `tunnel-message-max`.
    #[error("a message is longer than {MESSAGE_MAX} bytes")]
    MessageTooLong,
    /// A datagram exceeds `tunnel-datagram-max`.
    #[error("a datagram is longer than {DATAGRAM_MAX} bytes")]
    DatagramTooLong,
}

/// Returns the datagrams of a message, without copying them.
///
/// # Errors
/// The first rule that the message breaks.
pub fn split_message(mut message: Bytes) -> Result<Vec<Bytes>, FramingError> {
    // [TUN-2] A message MUST be one or more datagrams, each after its length.
    if message.is_empty() {
        return Err(FramingError::Empty);
    }
    if message.len() > MESSAGE_MAX {
        return Err(FramingError::MessageTooLong);
    }
    let mut datagrams = Vec::new();
    while !message.is_empty() {
        let length = message.try_get_u16().map_err(|_one_byte| FramingError::Truncated)?;
        let length = usize::from(length);
        check_length(length)?;
        if length > message.len() {
            return Err(FramingError::Truncated);
        }
        datagrams.push(message.split_to(length));
    }
    Ok(datagrams)
}

/// Adds a datagram to a message.
///
/// # Errors
/// If the message would break a rule. It is then unchanged.
pub fn append_datagram(message: &mut BytesMut, datagram: &[u8]) -> Result<(), FramingError> {
    check_length(datagram.len())?;
    if message.len() + LENGTH_BYTES + datagram.len() > MESSAGE_MAX {
        return Err(FramingError::MessageTooLong);
    }
    message.put_u16(datagram.len() as u16);
    message.put_slice(datagram);
    Ok(())
}

const fn check_length(length: usize) -> Result<(), FramingError> {
    match length {
        0 => Err(FramingError::Empty),
        1..=DATAGRAM_MAX => Ok(()),
        _ => Err(FramingError::DatagramTooLong),
    }
}

pub(super) const LENGTH_BYTES: usize = size_of::<u16>();
pub(super) const MESSAGE_MAX: usize = limits::TUNNEL_MESSAGE_MAX as usize;
pub(super) const DATAGRAM_MAX: usize = limits::TUNNEL_DATAGRAM_MAX as usize;
