//! The receive windows of an HTTP/2 connection, which grow for a user's single large upload.
//!
//! h2 has one size for all streams, and a client can refuse to acknowledge a smaller one. Only the connection's
//! window binds it, and that cannot be taken back. So streams widen only on a connection whose window has never
//! exceeded [`WIDE`], and that window grows only once they are narrow again. A [`Permit`] thus covers at most
//! [`WIDE`] unread bytes more than narrow streams would have.

use std::net::IpAddr;

use bytes::Bytes;
use h2::server::Connection;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::server::http2::frames::OpenBodies;
use crate::server::http2::{STREAM_WINDOW, STREAMS_MAX};

/// The windows of one connection.
#[derive(Default)]
pub(super) struct Windows {
    streams: Streams,
    /// Whether the connection's window has ever had room for all streams.
    is_crowded: bool,
    /// The connection's window as last set, in bytes.
    target: u32,
}

/// The size of the streams' windows. Each state but the first has a [`Permit`].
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

/// The address of each [`Permit`].
struct Permits(Mutex<Vec<IpAddr>>);

/// The right of one connection to have wide streams. It returns on drop.
pub(super) struct Permit {
    all: &'static Permits,
    address: IpAddr,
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

impl Permits {
    const fn new() -> Self {
        Self(Mutex::new(Vec::new()))
    }

    fn take(&'static self, address: IpAddr) -> Option<Permit> {
        let mut taken = self.0.lock();
        let own = taken.iter().filter(|it| **it == address).count();
        if taken.len() >= PERMITS_MAX || own >= ADDRESS_PERMITS_MAX {
            return None;
        }
        taken.push(address);
        Some(Permit { all: self, address })
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut taken = self.all.0.lock();
        if let Some(index) = taken.iter().position(|it| *it == self.address) {
            taken.swap_remove(index);
        }
    }
}

static PERMITS: Permits = Permits::new();

/// The window of a wide stream, and of a connection with few bodies: 40 MB/s at a round trip of 50 ms.
pub(super) const WIDE: u32 = 2 << 20;
/// The narrow streams that fill half of [`WIDE`].
const FEW: usize = (WIDE / STREAM_WINDOW / 2) as usize;
/// 32 MiB for the process.
const PERMITS_MAX: usize = 16;
/// 8 MiB for one address.
pub(super) const ADDRESS_PERMITS_MAX: usize = 4;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permits_are_bounded_for_each_address_and_for_all() {
        static ALL: Permits = Permits::new();
        let take_all = |host: u8| {
            Vec::from_iter(std::iter::from_fn(|| ALL.take(IpAddr::from([192, 0, 2, host]))))
        };
        for _round in 0..2 {
            let permits = [1, 2, 3, 4, 5].map(take_all);
            assert_eq!(permits.each_ref().map(Vec::len), [4, 4, 4, 4, 0]);
        }
    }
}
