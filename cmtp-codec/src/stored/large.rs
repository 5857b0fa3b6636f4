//! The stored form of a message, without a copy of its bodies.

use std::io::{self, Write};
use std::mem;

use bytes::{BufMut, Bytes, BytesMut};
use cmtp_spec::{FrameType, LayerFlags, limits};

use crate::body::{BODY_CHUNK, Body, End};
use crate::chain::Link;
use crate::error::DecodeErrorKind as Kind;
use crate::layer::Layer;
use crate::message::Message;
use crate::stored::{StoredError, StoredHeader};
use crate::trust::Unverified;
use crate::{framing, varint};

impl Message {
    /// Writes the bytes of [`Message::to_stored`] in pieces.
    ///
    /// # Errors
    /// The error of `out`.
    pub fn write_stored(&self, out: &mut dyn Write) -> io::Result<()> {
        let mut buffer = BytesMut::new();
        StoredHeader::of(&self.links).encode(&mut buffer);
        let mut interims = self.interims.iter().peekable();
        for (number, link) in (1..).zip(&self.links) {
            match link {
                Link::Layer(layer) if layer.has(LayerFlags::BODY) => {
                    layer.encode_head(&mut buffer);
                    for chunk in layer.data().into_iter().flat_map(|it| it.chunks(BODY_CHUNK)) {
                        framing::write_header(FrameType::BODY, chunk.len(), &mut buffer);
                        buffer.put_slice(chunk);
                        if buffer.len() >= BUFFER {
                            out.write_all(&buffer)?;
                            buffer.clear();
                        }
                    }
                    End::write(&layer.body, layer.signature.as_ref(), &mut buffer);
                }
                _ => link.encode(&mut buffer),
            }
            while let Some((_, seal)) = interims.next_if(|(covered, _)| *covered == number) {
                framing::write(FrameType::INTERIM, &mut buffer, |out| seal.encode(out));
            }
        }
        framing::write(FrameType::SEAL, &mut buffer, |out| self.seal.encode(out));
        out.write_all(&buffer)
    }

    /// Returns the message as a reader of its stored form gets it. The two share their bodies.
    ///
    /// # Errors
    /// As [`Unverified::from_stored`], except that the offset does not count the bodies.
    pub fn reread(&self) -> Result<Unverified<Self>, StoredError> {
        // The decoder does not look into a body.
        let mut outline = self.clone();
        let bodies = Vec::from_iter(outline.bodies_mut().map(mem::take));
        let file = outline.to_stored();
        let frames = bodies.iter().flat_map(|body| body.chunks(BODY_CHUNK)).map(|chunk| {
            let header =
                varint::length_of(FrameType::BODY.0) + varint::length_of(chunk.len() as u64);
            (header + chunk.len()) as u64
        });
        // [STO-4]
        if file.len() as u64 + frames.sum::<u64>() > limits::STORED_MAX {
            return Err(StoredError { error: Kind::LimitExceeded.at(0), place: None });
        }
        let mut message = Unverified::from_stored(file)?.into_untrusted();
        message.bodies_mut().zip(bodies).for_each(|(place, body)| *place = body);
        Ok(Unverified::new(message))
    }

    fn bodies_mut(&mut self) -> impl Iterator<Item = &mut Bytes> {
        self.links.iter_mut().filter_map(|link| match link {
            Link::Layer(Layer { body: Body::Present { data, .. }, .. }) => Some(data),
            _ => None,
        })
    }
}

/// Bytes that are written at once.
const BUFFER: usize = 256 << 10;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use cmtp_spec::{FieldIndex, Step};

    use super::*;
    use crate::field::Field;
    use crate::hash::{Digest, Salt};
    use crate::key::{PublicKey, Signature};
    use crate::seal::Seal;

    /// Returns an unverifiable message with a body of `length` bytes.
    fn message(length: usize) -> Message {
        let key = PublicKey([1; 32]);
        let time = 1_790_000_000_000_000;
        let mut origin = Layer::new(Step::ORIGIN, key, time, Salt([2; 16]))
            .with_public(Field::bytes(FieldIndex::MESSAGE_ID, ID.to_be_bytes().to_vec()))
            .with_public(Field::key(FieldIndex::AUDIENCE, key))
            .with_public(Field::bytes(FieldIndex::TARGET, "0xS:echo"))
            .with_public(Field::number(FieldIndex::NOT_AFTER, time))
            .with_body(Salt([3; 16]), Vec::from_iter((0..=250_u8).cycle().take(length)));
        origin.flags = LayerFlags(origin.flags.0 | LayerFlags::SIGNED.0);
        origin.signature = Some(Signature([4; 64]));
        let seal = Seal { unlogged: true, ..Seal::new(key, Digest::ZERO) };
        Message { links: vec![Link::Layer(origin)], interims: Vec::new(), seal }
    }

    #[test]
    fn a_body_is_written_and_read_without_a_copy() {
        for length in [1, BODY_CHUNK, BODY_CHUNK + 1, 2 * BODY_CHUNK, 2 * BUFFER + 7] {
            let message = message(length);
            let mut file = Vec::new();
            message.write_stored(&mut file).unwrap();
            assert!(file == message.to_stored(), "{length}");
            let body = |it: &Message| it.origin().unwrap().data().unwrap().as_ptr();
            let memory = file.as_ptr_range();
            let read = Unverified::from_stored(file).unwrap().into_untrusted();
            assert!(read == message && memory.contains(&body(&read)), "{length}");
            let reread = message.reread().unwrap().into_untrusted();
            assert!(reread == message && body(&reread) == body(&message), "{length}");
        }
    }

    const ID: u128 = 0x01a0_c435_f000_7000_8000_0000_0000_0001;
}
