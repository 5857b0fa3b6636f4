//! Backpressure on the new requests and short frames of an HTTP/2 connection.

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
/// decoded. A turn also ends after many short DATA frames, so that those can be joined.
pub(super) struct Paced<'a, S> {
    stream: S,
    turns: &'a Turns,
    heads: Heads,
    /// Bytes that were read after the last head of a turn.
    held: Bytes,
}

/// The state that a [`Paced`] stream shares with the task that reads it.
#[derive(Default)]
pub(super) struct Turns {
    is_new: AtomicBool,
    /// Whether the last turn has ended because of short frames.
    has_short_frames: AtomicBool,
}

/// A scanner of frames, which counts those that begin a head, and short ones with data.
struct Heads {
    allowed: usize,
    /// Unlike `allowed`, this is renewed only once it is used up.
    short_allowed: usize,
    header: [u8; FRAME_HEADER_SIZE],
    filled: usize,
    /// Bytes before the next frame.
    skip: usize,
}

impl<'a, S> Paced<'a, S> {
    /// Wraps a stream whose first frame follows `preface` bytes.
    pub(super) const fn new(stream: S, preface: usize, turns: &'a Turns) -> Self {
        let heads = Heads {
            allowed: PER_TURN,
            short_allowed: SHORT_FRAMES_MAX,
            header: [0; FRAME_HEADER_SIZE],
            filled: 0,
            skip: preface,
        };
        Self { stream, turns, heads, held: Bytes::new() }
    }
}

impl Turns {
    /// Runs the connection that reads a [`Paced`] stream. Each poll is a turn. Calls `join` between two
    /// turns, whenever many short frames have arrived.
    pub(super) async fn run<F: Future + Unpin>(
        &self,
        mut connection: F,
        join: impl Fn(),
    ) -> F::Output {
        poll_fn(|context| {
            if self.has_short_frames.swap(false, Ordering::Relaxed) {
                join();
            }
            self.is_new.store(true, Ordering::Relaxed);
            Pin::new(&mut connection).poll(context)
        })
        .await
    }
}

impl Heads {
    const fn is_turn_over(&self) -> bool {
        self.allowed == 0 || self.short_allowed == 0
    }

    /// Returns how many of `bytes` may pass in this turn.
    fn scan(&mut self, bytes: &[u8]) -> usize {
        let mut at = 0;
        while at < bytes.len() && !self.is_turn_over() {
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
                let [_, _, _, kind, flags, ..] = self.header;
                self.allowed -= usize::from(kind == HEADERS);
                let may_be_short = self.skip < SHORT_FRAME || flags & PADDED != 0;
                self.short_allowed -= usize::from(kind == DATA && may_be_short);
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
        if this.turns.is_new.swap(false, Ordering::Relaxed) {
            this.heads.allowed = PER_TURN;
            if this.heads.short_allowed == 0 {
                this.heads.short_allowed = SHORT_FRAMES_MAX;
            }
        }
        if this.heads.is_turn_over() {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        if !this.held.is_empty() {
            let passed = this.heads.scan(&this.held[..this.held.len().min(buffer.remaining())]);
            buffer.put_slice(&this.held.split_to(passed));
        } else {
            let start = buffer.filled().len();
            ready!(Pin::new(&mut this.stream).poll_read(context, buffer))?;
            let end = start + this.heads.scan(&buffer.filled()[start..]);
            this.held = Bytes::copy_from_slice(&buffer.filled()[end..]);
            buffer.set_filled(end);
        }
        this.turns.has_short_frames.store(this.heads.short_allowed == 0, Ordering::Relaxed);
        Poll::Ready(Ok(()))
    }
}

const PER_TURN: usize = 4;
/// The short frames that h2 holds for one connection, at about 256 bytes each.
const SHORT_FRAMES_MAX: usize = 128;
/// The payload in bytes below which a frame costs h2 more than its data.
pub(super) const SHORT_FRAME: usize = 256;
/// RFC 9113 section 4.1: the length in three bytes, then the type.
pub(super) const FRAME_HEADER_SIZE: usize = 9;
const DATA: u8 = 0x00;
pub(super) const HEADERS: u8 = 0x01;
const PADDED: u8 = 0x08;

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};
    use std::pin::pin;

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
            let turn = Turns::default();
            let mut paced = Paced::new(&sent[..], 3, &turn);
            let turns = [(); 3].map(|()| {
                turn.is_new.store(true, Ordering::Relaxed);
                readable(&mut paced, piece)
            });
            assert_eq!([turns[0].len(), turns[1].len()], [3 + FIRST_TURN, TURN]);
            assert_eq!(turns.concat(), sent);
        }
    }

    #[tokio::test]
    async fn short_frames_are_joined_before_many_more_are_read() {
        let frame = b"\0\0\x01\0\0\0\0\0\x01x";
        let sent = frame.repeat(3 * SHORT_FRAMES_MAX + 1);
        let turns = Turns::default();
        let mut paced = Paced::new(&sent[..], 0, &turns);
        let read = Cell::new(0);
        let joins = RefCell::new(Vec::new());
        let reading = async {
            while let Ok(length @ 1..) = paced.read(&mut [0; 4096]).await {
                read.set(read.get() + length);
            }
        };
        turns
            .run(pin!(reading), || joins.borrow_mut().push(read.get().div_ceil(frame.len())))
            .await;
        assert_eq!(joins.into_inner(), [1, 2, 3].map(|turn| turn * SHORT_FRAMES_MAX));
        assert_eq!(read.get(), sent.len());
    }
}
