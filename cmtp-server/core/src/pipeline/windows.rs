//! The flow control windows of a connection: `cmtp-spec/spec/15-limits.md`.

use std::time::Instant;

use cmtp_server_store::share::pool::Portion;
use cmtp_server_store::share::window::{Sample, Window};
use parking_lot::Mutex;
use quinn::{Connection, VarInt};

/// [LIM-20] The windows of a connection. They change only once a token is accepted.
#[derive(Default)]
pub(crate) struct Windows(Mutex<Option<Box<Raised>>>);

struct Raised {
    connection: Connection,
    receive: Window,
    send: Window,
    /// The stream windows of the requests that are not being read, in bytes.
    paused: u64,
}

/// Keeps room in the receive window for a request that is not being read, until it is dropped.
pub(crate) struct Pause<'a> {
    windows: &'a Windows,
    bytes: u64,
}

impl Windows {
    /// Sets both windows to `base` bytes, and charges their growth to the pool and address of `payer`.
    pub(crate) fn raise(&self, connection: &Connection, base: u64, payer: &Portion<'_>) {
        connection.set_receive_window(VarInt::from_u64(base).unwrap_or(VarInt::MAX));
        connection.set_send_window(base);
        let window = || Window::new(base, payer, Sample { bytes: 0, at: Instant::now() });
        let connection = connection.clone();
        let raised = Raised { connection, receive: window(), send: window(), paused: 0 };
        *self.0.lock() = Some(Box::new(raised));
    }

    /// Counts bytes that were read from a stream, and so have used up their credit.
    pub(crate) fn received(&self, bytes: usize) {
        let Some(raised) = &mut *self.0.lock() else { return };
        raised.receive.release(bytes as u64);
        if raised.receive.count(bytes as u64) {
            raised.adapt();
        }
    }

    /// Counts bytes that QUIC has just accepted, which it does only within the send window.
    pub(crate) fn sent(&self, bytes: usize) {
        let Some(raised) = &mut *self.0.lock() else { return };
        raised.send.release(u64::MAX);
        if raised.send.count(bytes as u64) {
            raised.adapt();
        }
    }

    /// Adds the `stream_window` of a request that waits for memory, which would otherwise block the others.
    pub(crate) fn pause(&self, stream_window: u64) -> Option<Pause<'_>> {
        let Some(raised) = &mut *self.0.lock() else { return None };
        raised.paused += stream_window;
        raised.adapt();
        Some(Pause { windows: self, bytes: stream_window })
    }

    /// Shrinks the windows if they are not needed. `is_busy` is whether a stream is open or undelivered.
    pub(crate) fn sweep(&self, is_busy: bool) {
        let Some(raised) = &mut *self.0.lock() else { return };
        if is_busy {
            return raised.adapt();
        }
        let receive = raised.receive.reset();
        let send = raised.send.reset();
        raised.apply(receive, send);
        raised.send.release(u64::MAX);
    }
}

impl Raised {
    fn adapt(&mut self) {
        let stats = self.connection.stats();
        let round_trip = self.connection.min_rtt();
        let at = Instant::now();
        self.receive.measure(Sample { bytes: stats.udp_rx.bytes, at }, round_trip);
        self.send.measure(Sample { bytes: stats.udp_tx.bytes, at }, round_trip);
        let receive = self.receive.resize(at, self.paused);
        let send = self.send.resize(at, 0);
        self.apply(receive, send);
    }

    fn apply(&self, receive: Option<u64>, send: Option<u64>) {
        if let Some(bytes) = receive {
            self.connection.set_receive_window(VarInt::from_u64(bytes).unwrap_or(VarInt::MAX));
        }
        if let Some(bytes) = send {
            self.connection.set_send_window(bytes);
        }
    }
}

impl Drop for Pause<'_> {
    fn drop(&mut self) {
        if let Some(raised) = &mut *self.windows.0.lock() {
            raised.paused -= self.bytes;
        }
    }
}
