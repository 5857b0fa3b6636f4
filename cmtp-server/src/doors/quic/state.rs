//! How a connection behaves, and what it may have for it. `cmtp-spec/spec/15-limits.md`.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use cmtp_spec::{CloseCode, binding};
use quinn::{Connection, SendStream, VarInt};
use tokio::sync::watch;
use tokio_util::task::task_tracker::TaskTrackerToken;

use crate::doors::quic::fair_queue::Turns;
use crate::doors::quic::outbox::{Ended, Outbox};
use crate::limits::Limits;
use crate::pipeline::budget::{Memory, Room};
use crate::pipeline::credentials::Credentials;

/// A connection: what it proved, how many streams and how much memory it has for that, and what became of its answers.
pub(crate) struct Conduct {
    pub(crate) credentials: Credentials,
    connection: Connection,
    /// For requests whose head is not whole yet.
    pub(crate) heads: Memory,
    turns: Arc<Turns>,
    outbox: Outbox,
    /// Its requests that only wait.
    waiting: AtomicU64,
    /// Whether a token was accepted.
    accepted: watch::Sender<bool>,
    /// Streams without an answer taken, beyond those with one.
    fruitless: Mutex<u64>,
}

impl Conduct {
    /// `None` where TLS gives no exporter.
    pub(crate) fn new(
        connection: Connection,
        limits: &Limits,
        room: &Room,
        turns: Arc<Turns>,
    ) -> Option<Self> {
        let exporter = |label: &str| {
            let mut exporter = [0; 32];
            connection.export_keying_material(&mut exporter, label.as_bytes(), &[]).ok()?;
            Some(exporter)
        };
        let auth = exporter(binding::EXPORTER_LABEL_AUTH)?;
        let session = exporter(binding::EXPORTER_LABEL_SESSION);
        // A packet from elsewhere may be forged.
        let address = connection.remote_address().ip();
        let account = room.account(address);
        Some(Self {
            credentials: Credentials::new(auth, session, address, account, limits.bad_tokens_max),
            connection,
            heads: Memory::new(limits.head_memory_max),
            turns,
            outbox: Outbox::default(),
            waiting: AtomicU64::new(0),
            accepted: watch::Sender::new(false),
            fruitless: Mutex::default(),
        })
    }

    /// Waits until a token was accepted on the connection.
    pub(crate) async fn accepted(&self) {
        // The sender is kept as long as this.
        let mut accepted = self.accepted.subscribe();
        let _never_closed = accepted.wait_for(|&accepted| accepted).await;
    }

    /// Waits until it is the turn of a request whose head has so many bytes.
    pub(crate) async fn take_turn(&self, bytes: usize) {
        self.turns.take(&self.credentials.account, bytes).await;
    }

    /// Why the connection is to be closed, if it is.
    pub(crate) fn verdict(&self, limits: &Limits) -> Option<CloseCode> {
        if *self.fruitless() > limits.stream_resets_max {
            // Answers that were taken meanwhile count, too.
            self.look_through(limits);
        }
        // [QUI-14] A node MUST close a connection that showed too many bad tokens or proofs.
        if self.credentials.are_exhausted() {
            return Some(CloseCode::AUTH_FAILED);
        }
        // [LIM-8] Streams without an answer taken outnumber those with one by more than `stream-resets-max`.
        (*self.fruitless() > limits.stream_resets_max).then_some(CloseCode::LIMIT_EXCEEDED)
    }

    /// A request stream was opened; it comes to [`Conduct::sent`] or [`Conduct::stream_failed`].
    pub(crate) fn stream_began(&self) {
        self.outbox.begin();
    }

    /// Counts a request stream that is over without an answer.
    ///
    /// A peer that opens streams and resets them makes work without limit, because each reset frees a place for a new
    /// one (HTTP/2's "rapid reset"); one that takes answers pays for what it asks.
    pub(crate) fn stream_failed(&self) {
        self.outbox.end();
        self.count(Ended { taken: 0, lost: 1 });
    }

    /// Keeps a stream whose answer was sent until the client has all of it, and counts those that came to their end.
    pub(crate) fn sent(&self, stream: SendStream, exchange: TaskTrackerToken, limits: &Limits) {
        self.count(self.outbox.put(stream, exchange, limits.answer_timeout));
    }

    /// Looks for answers that came to their end.
    ///
    /// Whether any stream is not over yet is given back.
    pub(crate) fn look_through(&self, limits: &Limits) -> bool {
        self.share_streams(limits);
        let (ended, is_busy) = self.outbox.look_through(limits.answer_timeout);
        self.count(ended);
        is_busy
    }

    /// A request only waits from now on, and takes none of the connection's streams from others.
    pub(crate) fn begin_wait(&self, limits: &Limits) {
        self.waiting.fetch_add(1, Ordering::Relaxed);
        self.share_streams(limits);
    }

    /// One that only waited is over.
    pub(crate) fn end_wait(&self) {
        self.waiting.fetch_sub(1, Ordering::Relaxed);
    }

    /// Gives a connection that has a token the room that only callers get.
    pub(crate) fn widen(&self, limits: &Limits) {
        if *self.accepted.borrow() {
            return;
        }
        self.accepted.send_replace(true);
        self.share_streams(limits);
        if limits.connection_window > limits.stranger_window {
            self.connection.set_receive_window(window(limits.connection_window));
            self.connection.set_send_window(limits.connection_window);
        }
    }

    /// Lets the connection have as many request streams as it may now.
    fn share_streams(&self, limits: &Limits) {
        if *self.accepted.borrow() {
            let account = &self.credentials.account;
            // What waits for memory counts, too, for as long as it does.
            let connections = Arc::strong_count(account) as u64;
            let shares = if account.is_alone() { connections } else { 2 * connections };
            let waiting = self.waiting.load(Ordering::Relaxed);
            let streams = streams_of(limits.request_streams, shares, waiting);
            self.connection.set_max_concurrent_bi_streams(window(streams));
        }
    }

    fn count(&self, ended: Ended) {
        if ended == Ended::default() {
            return;
        }
        let mut fruitless = self.fruitless();
        *fruitless = fruitless.saturating_add(ended.lost).saturating_sub(ended.taken);
    }

    fn fruitless(&self) -> MutexGuard<'_, u64> {
        self.fruitless.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// [LIM-13] Connections of one address MUST share the request streams that one may have; those that only wait are beside them.
fn streams_of(most: u64, shares: u64, waiting: u64) -> u64 {
    ((most / shares).max(1) + waiting).min(most)
}

/// A QUIC window; all of ours are below 2^32.
pub(crate) fn window(bytes: u64) -> VarInt {
    VarInt::from_u64(bytes).unwrap_or(VarInt::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_of_an_address_share_its_streams() {
        // [LIM-13]
        let table = [
            ((256, 1, 0), 256),
            ((256, 2, 0), 128),
            ((256, 512, 0), 1),
            ((256, 512, 3), 4),
            ((256, 2, 200), 256),
        ];
        for ((most, shares, waiting), streams) in table {
            assert_eq!(streams_of(most, shares, waiting), streams, "{shares}, {waiting}");
        }
    }
}
