//! Backpressure on the new requests of an HTTP/2 connection.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use tokio::io::{AsyncRead, ReadBuf};

/// The stream of an HTTP/2 server, which yields a few request heads at a time.
///
/// h2 decodes every head that it can read before any is handled, and header compression makes
/// one of 64 KiB as short as 2 KiB. With pacing, a rejected request is gone before many more are
/// decoded.
pub(super) struct Paced<'a, S> {
    stream: S,
    /// Set by [`in_turns`].
    is_new_turn: &'a AtomicBool,
    heads: Heads,
    /// Bytes that were read after the last head of a turn.
    held: Bytes,
}

/// A scanner of frames, which counts those that begin a head.
struct Heads {
    allowed: usize,
    header: [u8; FRAME_HEADER_SIZE],
    filled: usize,
    /// Bytes before the next frame.
    skip: usize,
}

impl<'a, S> Paced<'a, S> {
    /// Wraps a stream whose first frame follows `preface` bytes.
    pub(super) const fn new(stream: S, preface: usize, is_new_turn: &'a AtomicBool) -> Self {
        let heads =
            Heads { allowed: PER_TURN, header: [0; FRAME_HEADER_SIZE], filled: 0, skip: preface };
        Self { stream, is_new_turn, heads, held: Bytes::new() }
    }
}

/// Runs the connection that reads a [`Paced`] stream. Each poll is a turn.
pub(super) async fn in_turns<F: Future + Unpin>(
    mut connection: F,
    is_new_turn: &AtomicBool,
) -> F::Output {
    poll_fn(|context| {
        is_new_turn.store(true, Ordering::Relaxed);
        Pin::new(&mut connection).poll(context)
    })
    .await
}

impl Heads {
    /// Returns how many of `bytes` may pass in this turn.
    fn scan(&mut self, bytes: &[u8]) -> usize {
        let mut at = 0;
        while at < bytes.len() && self.allowed > 0 {
            if self.skip > 0 {
                let skipped = self.skip.min(bytes.len() - at);
                self.skip -= skipped;
                at += skipped;
                continue;
            }
            self.header[self.filled] = bytes[at];
            self.filled = (self.filled + 1) % FRAME_HEADER_SIZE;
            at += 1;
            if self.filled == 0 {
                self.skip = (&self.header[..]).get_uint(3) as usize;
                self.allowed -= usize::from(self.header[3] == HEADERS);
            }
        }
        at
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Paced<'_, S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.is_new_turn.swap(false, Ordering::Relaxed) {
            this.heads.allowed = PER_TURN;
        }
        if this.heads.allowed == 0 {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        if !this.held.is_empty() {
            let passed = this.heads.scan(&this.held[..this.held.len().min(buffer.remaining())]);
            buffer.put_slice(&this.held.split_to(passed));
            return Poll::Ready(Ok(()));
        }
        let start = buffer.filled().len();
        ready!(Pin::new(&mut this.stream).poll_read(context, buffer))?;
        let end = start + this.heads.scan(&buffer.filled()[start..]);
        this.held = Bytes::copy_from_slice(&buffer.filled()[end..]);
        buffer.set_filled(end);
        Poll::Ready(Ok(()))
    }
}

const PER_TURN: usize = 4;
/// RFC 9113 section 4.1: the length in three bytes, then the type.
pub(super) const FRAME_HEADER_SIZE: usize = 9;
pub(super) const HEADERS: u8 = 0x01;

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::io::AsyncReadExt;

    use super::*;

    /// A HEADERS frame, and a DATA frame whose payload looks like one.
    const REQUEST: &[u8] = b"\0\0\x01\x01\0\0\0\0\x01x\0\0\x09\0\0\0\0\0\x01\0\0\0\x01\0\0\0\0\x01";
    const TURN: usize = PER_TURN * REQUEST.len();
    const FIRST_TURN: usize = TURN - REQUEST.len() + FRAME_HEADER_SIZE;

    fn readable(stream: &mut (impl AsyncRead + Unpin), piece: usize) -> Vec<u8> {
        let (mut all, mut buffer) = (Vec::new(), vec![0; piece]);
        while let Some(Ok(length @ 1..)) = stream.read(&mut buffer).now_or_never() {
            all.extend(&buffer[..length]);
        }
        all
    }

    #[test]
    fn each_turn_yields_a_few_heads_and_no_byte_is_lost() {
        let sent = [b"pre", &REQUEST.repeat(2 * PER_TURN)[..]].concat();
        for piece in [1, 7, 4096] {
            let turn = AtomicBool::new(false);
            let mut paced = Paced::new(&sent[..], 3, &turn);
            let turns = [(); 3].map(|()| {
                turn.store(true, Ordering::Relaxed);
                readable(&mut paced, piece)
            });
            assert_eq!([turns[0].len(), turns[1].len()], [3 + FIRST_TURN, TURN]);
            assert_eq!(turns.concat(), sent);
        }
    }
}
