//! The receive windows of an HTTP/2 connection, which grow for a user's single large upload.
//!
//! h2 has one size for all streams, and a client can refuse to acknowledge a smaller one. Only the connection's
//! window binds it, and that cannot be taken back. So streams widen only on a connection whose window has never
//! exceeded [`WIDE`], and that window grows only once they are narrow again. A permit thus covers at most
//! [`WIDE`] unread bytes more than narrow streams would have.

use bytes::Bytes;
use h2::server::Connection;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::server::http2::frames::OpenBodies;
use crate::server::http2::permits::PERMITS;
use crate::server::http2::sizes::{STREAM_WINDOW, STREAMS_MAX};

/// The windows of one connection.
#[derive(Default)]
pub(super) struct Windows {
    streams: Streams,
    /// Whether the connection's window has ever had room for all streams.
    is_crowded: bool,
    /// The connection's window as last set, in bytes.
    target: u32,
}

/// The size of the streams' windows. Each state but the first has a permit.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Streams {
    #[default]
    Narrow,
    Wide,
    /// The client has yet to acknowledge the narrow size.
    Narrowing,
    /// h2 enforces the narrow size, but a body may have more unread bytes.
    Draining,
}

impl Windows {
    /// Sets the sizes that suit `bodies`, and returns whether the connection must be polled again.
    ///
    /// A handler must have read a body, and every request that has arrived must be accepted.
    pub(super) fn adjust(
        &mut self,
        connection: &mut Connection<impl AsyncRead + AsyncWrite + Unpin, Bytes>,
        bodies: &OpenBodies,
    ) -> bool {
        let streams = self.streams;
        // It fails until the client has acknowledged the previous size, which wakes the connection.
        let mut announce = |size| connection.set_initial_window_size(size).is_ok();
        match streams {
            Streams::Narrow if !self.is_crowded => {
                if let Some(permit) = bodies.single_upload().and_then(|it| PERMITS.take(it))
                    && announce(WIDE)
                {
                    bodies.set_permit(Some(permit));
                    self.streams = Streams::Wide;
                }
            }
            Streams::Wide if bodies.single_upload().is_none() && announce(STREAM_WINDOW) => {
                self.streams = Streams::Narrowing;
            }
            // h2 reports an acknowledgment in no other way.
            Streams::Narrowing if announce(STREAM_WINDOW) => self.streams = Streams::Draining,
            _ => {}
        }
        if self.streams == Streams::Draining && !bodies.any_holds_more_than(STREAM_WINDOW) {
            bodies.set_permit(None);
            self.streams = Streams::Narrow;
        }
        // The uploads that wait for memory must never fill the connection's window.
        self.is_crowded = self.is_crowded
            || match self.streams {
                Streams::Narrow => bodies.are_more_than(FEW),
                Streams::Wide | Streams::Narrowing => false,
                Streams::Draining => bodies.are_more_than(1),
            };
        let target = match (self.is_crowded, self.streams) {
            (false, _) => WIDE,
            (true, Streams::Narrow) => STREAMS_MAX * STREAM_WINDOW,
            (true, _) => STREAMS_MAX * STREAM_WINDOW + WIDE,
        };
        let is_new = std::mem::replace(&mut self.target, target) != target;
        if is_new {
            connection.set_target_window_size(target);
        }
        is_new || self.streams != streams
    }
}

/// The window of a wide stream, and of a connection with few bodies: 40 MB/s at a round trip of 50 ms.
pub(super) const WIDE: u32 = 2 << 20;
/// The narrow streams that fill half of [`WIDE`].
const FEW: usize = (WIDE / STREAM_WINDOW / 2) as usize;
