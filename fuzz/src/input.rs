//! The input of a duplex call: a node accepts exactly what the caller has signed.

use bytes::{Bytes, BytesMut};

use cmtp_codec::input::{InputChain, InputLength};
use cmtp_codec::{Digest, Frame, FrameReader, Salt, SigningKey};

/// Cuts the input into pieces at each zero byte, signs and encodes them, and changes the stream. The first
/// four bytes choose the change.
///
/// - `[DUP-7]` Whatever a node accepts is a prefix of the caller's bytes.
/// - `[DUP-6]` `[DUP-8]` It accepts a last piece only after all of them.
pub fn input(data: &[u8]) {
    let Some((&[kind, bit, high, low], bytes)) = data.split_first_chunk() else { return };
    let key = SigningKey::from_seed(&[7; 32]).expect("any seed is a key");
    let length = InputLength((bit & 0x80 != 0).then_some(bytes.len() as u64));
    let mut caller = InputChain::new(key.public(), Digest([1; 32]), length);
    let mut node = caller.clone();
    let mut parts: Vec<_> = bytes.splitn(PIECES_MAX, |byte| *byte == 0).map(<[u8]>::len).collect();
    let last = parts.len() - 1;
    parts[..last].iter_mut().for_each(|length| *length += 1);
    // Only the last piece may reach an announced length.
    if parts.len() > 1 && parts[last] == 0 && length.0.is_some() {
        parts.pop();
    }
    let (mut rest, mut frames) = (Bytes::copy_from_slice(bytes), Vec::new());
    for (number, length) in parts.iter().enumerate() {
        let total_salt = (number + 1 == parts.len()).then_some(Salt([2; 16]));
        let signed = caller.sign(&key, Salt([3; 16]), rest.split_to(*length), total_salt);
        let mut frame = BytesMut::new();
        Frame::Input(Box::new(signed.piece().clone())).encode(&mut frame);
        frames.push(frame.to_vec());
    }
    let original = frames.concat();
    let position = usize::from(u16::from_be_bytes([high, low]));
    let at = position % frames.len();
    match kind % 5 {
        1 => frames.insert(at, frames[at].clone()),
        2 => drop(frames.remove(at)),
        3 => frames.swap(0, at),
        _ => {}
    }
    let mut stream = frames.concat();
    if kind % 5 == 4 {
        stream[position % original.len()] ^= 1 << (bit % 8);
    }

    let mut reader = FrameReader::new(0).with_input();
    reader.push(&stream);
    let (mut accepted, mut is_complete) = (Vec::new(), false);
    while let Ok(Some(Frame::Input(piece))) = reader.next_frame()
        && let Ok(signed) = node.verify(*piece)
    {
        accepted.extend_from_slice(&signed.piece().data);
        is_complete = signed.is_last();
    }
    assert!(bytes.starts_with(&accepted));
    assert!(!is_complete || accepted == bytes);
    assert_eq!(is_complete, stream.starts_with(&original));
}

/// Signatures are slow, and longer chains have no new cases.
const PIECES_MAX: usize = 8;
