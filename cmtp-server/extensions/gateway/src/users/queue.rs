//! The bounds on the requests that wait for a limit, for each user and for a whole listener.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

/// The number and the memory of the waiting requests.
#[derive(Debug, Default)]
pub(crate) struct Queue(Mutex<Totals>);

/// The bytes of a listener's waiting requests. Strangers count apart, so that they cannot crowd out users.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    strangers: AtomicU64,
    users: AtomicU64,
}

#[derive(Debug, Default)]
struct Totals {
    requests: u64,
    bytes: u64,
}

/// The memory that a request holds while it waits.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestSize {
    pub(crate) head: usize,
    /// The number of its headers.
    pub(crate) headers: usize,
    /// `None` if the client has not announced it.
    pub(crate) body: Option<u64>,
    /// Whether its account is an address, so that its sender may have any number of queues.
    pub(crate) counts_by_address: bool,
    /// Whether it opens a WebSocket, which takes no slot from other requests.
    pub(crate) is_websocket: bool,
}

/// A request in a [`Queue`]. It leaves on drop.
pub(crate) struct Place<'a> {
    queue: &'a Queue,
    shared: &'a AtomicU64,
    bytes: u64,
}

/// The reason that a request can't wait.
pub(crate) enum Full {
    Queue,
    /// The listener has no memory for further waiting requests.
    Listener,
}

impl Queue {
    /// Adds a request of a user who may have `rate` requests a second, and `in_flight` at once.
    pub(crate) fn join<'a>(
        &'a self,
        backlog: &'a Backlog,
        size: RequestSize,
        rate: u32,
        in_flight: u32,
    ) -> Result<Place<'a>, Full> {
        let bytes = OVERHEAD
            + (size.head + size.headers * HEADER_OVERHEAD) as u64
            + size.body.unwrap_or(UNREAD_MAX).min(UNREAD_MAX);
        let mut totals = self.0.lock();
        if totals.requests >= u64::from(rate) * BACKLOG_MAX.as_secs() {
            return Err(Full::Queue);
        }
        // One stranger must leave room for the others.
        let ceiling = if size.counts_by_address { SHARED_MAX / 2 } else { u64::MAX };
        if totals.bytes + bytes > (u64::from(in_flight) * 2 * UNREAD_MAX).clamp(BYTES_MIN, ceiling)
        {
            return Err(Full::Queue);
        }
        // Every request passes through its queue, so a few must fit however many others wait.
        let shared = if size.counts_by_address { &backlog.strangers } else { &backlog.users };
        if totals.bytes >= OWN_BYTES && shared.load(Ordering::Relaxed) + bytes > SHARED_MAX {
            return Err(Full::Listener);
        }
        shared.fetch_add(bytes, Ordering::Relaxed);
        totals.requests += 1;
        totals.bytes += bytes;
        Ok(Place { queue: self, shared, bytes })
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let mut totals = self.queue.0.lock();
        totals.requests -= 1;
        totals.bytes -= self.bytes;
        self.shared.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// About the bytes of a waiting request's task and stream.
const OVERHEAD: u64 = 16 << 10;
/// About the bytes of a header in a map, besides its text.
const HEADER_OVERHEAD: usize = 128;
/// The bytes of all waiting requests of a listener's users, and again of its strangers.
const SHARED_MAX: u64 = 128 << 20;
/// A queue with fewer bytes takes a request beyond [`SHARED_MAX`].
const OWN_BYTES: u64 = 256 << 10;
/// The window of an HTTP/2 stream, which a client can fill before its body is read.
const UNREAD_MAX: u64 = 256 << 10;
/// Room for about 1,700 reads, which is six HTTP/2 connections with 256 each, or for 120 large uploads.
const BYTES_MIN: u64 = 32 << 20;
/// A queue holds no more requests than the rate allows in this time.
const BACKLOG_MAX: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_queues_are_bounded_together_and_block_no_other() {
        let backlog = Backlog::default();
        let queues = Vec::from_iter((0..40).map(|_| Queue::default()));
        let mut places = Vec::new();
        for (queues, counts_by_address, shared) in
            [(&queues[..20], true, &backlog.strangers), (&queues[20..], false, &backlog.users)]
        {
            let size = RequestSize {
                head: 2048,
                headers: 10,
                body: Some(0),
                counts_by_address,
                is_websocket: false,
            };
            for queue in queues {
                let before = places.len();
                places.extend(std::iter::from_fn(|| queue.join(&backlog, size, 50, 64).ok()));
                assert!(places.len() > before);
            }
            let used = shared.load(Ordering::Relaxed);
            assert!((SHARED_MAX..SHARED_MAX + 20 * 2 * OWN_BYTES).contains(&used), "{used}");
        }
        drop(places);
        assert_eq!([backlog.strangers, backlog.users].map(AtomicU64::into_inner), [0; 2]);
    }
}
