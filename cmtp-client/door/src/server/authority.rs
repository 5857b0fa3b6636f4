//! Replacement of a socket's path in the `:authority` of HTTP/2 requests.
//!
//! gRPC's C core and grpc-java send the path of a Unix socket there. h2 resets such a stream before
//! the door sees it, so the header blocks are rewritten on their way in.

use std::io;

use bytes::{Buf, BufMut, Bytes};
use futures::stream;
use loona_hpack::Decoder;
use loona_hpack::encoder::encode_integer;
use tokio::io::{AsyncRead, AsyncReadExt, BufReader};
use tokio_util::io::StreamReader;

use crate::server::http2::{HEAD_MAX, PREFACE};
use crate::server::pacing::{FRAME_HEADER_SIZE, HEADERS};

/// Returns the bytes of an HTTP/2 client, with `localhost` for each authority that is a path.
pub(super) fn without_socket_path(client: impl AsyncRead + Unpin) -> impl AsyncRead {
    let mut decoder = Decoder::new();
    decoder.set_max_allowed_table_size(TABLE_SIZE);
    let frames = Frames { client: BufReader::new(client), decoder, has_preface: false };
    let frames = stream::try_unfold(frames, |mut frames| async {
        match frames.next().await {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
            bytes => bytes.map(|bytes| Some((Bytes::from(bytes), frames))),
        }
    });
    StreamReader::new(futures::StreamExt::fuse(frames))
}

struct Frames<R> {
    client: BufReader<R>,
    decoder: Decoder<'static>,
    has_preface: bool,
}

impl<R: AsyncRead + Unpin> Frames<R> {
    /// Returns the preface, the next frame, or all frames of the next header block.
    async fn next(&mut self) -> io::Result<Vec<u8>> {
        if !std::mem::replace(&mut self.has_preface, true) {
            let mut preface = vec![0; PREFACE.len()];
            return self.client.read_exact(&mut preface).await.map(|_| preface);
        }
        let first = self.frame().await?;
        if first[TYPE] != HEADERS {
            return Ok(first);
        }
        let mut block = fragment(&first).ok_or_else(invalid)?.to_vec();
        let mut flags = first[FLAGS];
        while flags & END_HEADERS == 0 {
            let next = self.frame().await?;
            if next[TYPE] != CONTINUATION
                || stream_id(&next) != stream_id(&first)
                || block.len() > HEAD_MAX
            {
                return Err(invalid());
            }
            block.extend(&next[FRAME_HEADER_SIZE..]);
            flags = next[FLAGS];
        }
        Ok(frames_of(&self.rewrite(&block)?, &first))
    }

    async fn frame(&mut self) -> io::Result<Vec<u8>> {
        let mut frame = vec![0; FRAME_HEADER_SIZE];
        self.client.read_exact(&mut frame).await?;
        let length = Some((&frame[..]).get_uint(3) as usize).filter(|it| *it <= PAYLOAD_MAX);
        frame.resize(FRAME_HEADER_SIZE + length.ok_or_else(invalid)?, 0);
        self.client.read_exact(&mut frame[FRAME_HEADER_SIZE..]).await?;
        Ok(frame)
    }

    /// Encodes each header as a literal without indexing (RFC 7541 section 6.2.2).
    fn rewrite(&mut self, block: &[u8]) -> io::Result<Vec<u8>> {
        let mut literals = Vec::new();
        let decoded = self.decoder.decode_with_cb(block, |name, value| {
            // h2 rejects a head long before this, and needs only the start for that.
            if literals.len() > 2 * HEAD_MAX {
                return;
            }
            let is_path = *name == *b":authority" && value.iter().any(|it| b"%/".contains(it));
            literals.push(0);
            for text in [&name[..], if is_path { b"localhost" } else { &value }] {
                literals.extend(encode_integer(text.len(), 7));
                literals.extend(text);
            }
        });
        decoded.map(|()| literals).map_err(io::Error::other)
    }
}

/// Returns the part of a HEADERS frame that belongs to the header block (RFC 9113 section 6.2).
fn fragment(frame: &[u8]) -> Option<&[u8]> {
    let mut payload = &frame[FRAME_HEADER_SIZE..];
    let padding = if frame[FLAGS] & PADDED == 0 { 0 } else { payload.try_get_u8().ok()? };
    let priority = if frame[FLAGS] & PRIORITY == 0 { 0 } else { 5 };
    payload.get(priority..payload.len().checked_sub(padding.into())?)
}

/// Returns the frames that carry `block` in place of the HEADERS frame `first`.
fn frames_of(block: &[u8], first: &[u8]) -> Vec<u8> {
    let mut frames = Vec::new();
    let mut rest = block;
    let mut kind = HEADERS;
    let mut flags = first[FLAGS] & END_STREAM;
    while kind == HEADERS || !rest.is_empty() {
        let payload;
        (payload, rest) = rest.split_at(rest.len().min(PAYLOAD_MAX));
        frames.put_uint(payload.len() as u64, 3);
        frames.extend([kind, if rest.is_empty() { flags | END_HEADERS } else { flags }]);
        frames.extend(stream_id(first).iter().chain(payload));
        kind = CONTINUATION;
        flags = 0;
    }
    frames
}

fn stream_id(frame: &[u8]) -> &[u8] {
    &frame[FLAGS + 1..FRAME_HEADER_SIZE]
}

fn invalid() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "invalid HTTP/2 frame")
}

/// Offsets in a frame.
const TYPE: usize = 3;
const FLAGS: usize = 4;
const CONTINUATION: u8 = 0x09;
const END_STREAM: u8 = 0x01;
const END_HEADERS: u8 = 0x04;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;
/// The defaults of RFC 9113 section 6.5.2, which the door does not change.
const PAYLOAD_MAX: usize = 16_384;
const TABLE_SIZE: usize = 4096;
