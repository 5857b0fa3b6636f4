//! A real node with a dishonest peer, which the test plays.

mod forwarder;
mod server;

use bytes::Bytes;
use cmtp_codec::{Assembler, FrameReader, Part, SigningKey};
use cmtp_tests::wire::salt;

fn new_key() -> SigningKey {
    let seed = [salt().0, salt().0].concat().try_into().unwrap();
    SigningKey::from_seed(&seed).unwrap()
}

/// Decodes one direction of a request stream.
fn parts(mut assembler: Assembler, bytes: impl Into<Bytes>) -> Vec<Part> {
    let (mut reader, mut parts) = (FrameReader::new(0), Vec::new());
    reader.push_bytes(bytes.into());
    while let Some(frame) = reader.next_frame().unwrap() {
        parts.extend(assembler.take(frame).unwrap());
    }
    assembler.finish().unwrap();
    parts
}
