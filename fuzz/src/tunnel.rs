//! The messages of a tunnel.

use bytes::{Bytes, BytesMut};
use cmtp_base::tunnel::{append_datagram, split_message};
use cmtp_spec::limits;

/// Reads the input as a message, and as the sizes of datagrams to send.
///
/// - `[TUN-2]` A message is accepted exactly if it is valid, and its datagrams encode to the same bytes.
/// - A sender builds only messages that a receiver accepts, and rejects only datagrams that would break a rule.
pub fn tunnel(data: &[u8]) {
    let split = split_message(Bytes::copy_from_slice(data));
    assert_eq!(split.is_ok(), is_valid(data), "{split:?}");
    if let Ok(datagrams) = split {
        let mut again = BytesMut::new();
        for datagram in datagrams {
            append_datagram(&mut again, &datagram).expect("it was in a valid message");
        }
        assert_eq!(again, data);
    }
    check_sender(data);
}

fn is_valid(message: &[u8]) -> bool {
    let mut at = 0;
    while let Some(&[high, low]) = message.get(at..at + 2) {
        let length = u16::from_be_bytes([high, low]);
        if length == 0 || u64::from(length) > limits::TUNNEL_DATAGRAM_MAX {
            return false;
        }
        at += 2 + usize::from(length);
    }
    at == message.len() && (1..=limits::TUNNEL_MESSAGE_MAX).contains(&(at as u64))
}

fn check_sender(sizes: &[u8]) {
    let mut message = BytesMut::new();
    let mut sent = Vec::new();
    for size in sizes.chunks_exact(2).take(64) {
        let length = u16::from_be_bytes([size[0], size[1]]) % 4096;
        let datagram = vec![size[1]; length.into()];
        let longer = [&message[..], &length.to_be_bytes(), &datagram].concat();
        let appended = append_datagram(&mut message, &datagram);
        assert_eq!(appended.is_ok(), is_valid(&longer), "{appended:?}");
        if appended.is_ok() {
            sent.push(datagram);
        }
    }
    assert_eq!(split_message(message.freeze()).unwrap_or_default(), sent);
}
