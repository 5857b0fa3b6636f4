//! How a connection behaves, and what it may have for it. `cmtp-spec/spec/15-limits.md`.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use cmtp_spec::{CloseCode, binding};
use quinn::{Connection, SendStream, VarInt};
use tokio::sync::watch;
use tokio_util::task::task_tracker::TaskTrackerToken;

use crate::doors::quic::fair_queue::FairQueue;
use crate::doors::quic::outbox::{Deliveries, Outbox};
use crate::limits::Limits;
use crate::pipeline::budget::{Budget, ConnectionMemory};
use crate::pipeline::credentials::Credentials;

/// A connection: what it proved, how many streams and how much memory it has for that, and what became of its answers.
pub(crate) struct ConnectionState {
    pub(crate) credentials: Credentials,
    connection: Connection,
    /// For requests whose head is not whole yet.
    pub(crate) heads: ConnectionMemory,
    queue: Arc<FairQueue>,
    outbox: Outbox,
    /// Its requests that only wait.
    waiting: AtomicU64,
    /// Whether a token was accepted.
    accepted: watch::Sender<bool>,
    /// Streams without an answer taken, beyond those with one.
    failed_streams: Mutex<u64>,
}

impl ConnectionState {
    /// `None` where TLS gives no exporter.
    pub(crate) fn new(
        connection: Connection,
        limits: &Limits,
        budget: &Budget,
        queue: Arc<FairQueue>,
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
        let account = budget.account(address);
        Some(Self {
            credentials: Credentials::new(auth, session, address, account, limits.bad_tokens_max),
            connection,
            heads: ConnectionMemory::new(limits.head_memory_max),
            queue,
            outbox: Outbox::default(),
            waiting: AtomicU64::new(0),
            accepted: watch::Sender::new(false),
            failed_streams: Mutex::default(),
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
        self.queue.take(&self.credentials.account, bytes).await;
    }

    /// Why the connection is to be closed, if it is.
    pub(crate) fn close_code(&self, limits: &Limits) -> Option<CloseCode> {
        if *self.failed_streams() > limits.stream_resets_max {
            // Answers that were taken meanwhile count, too.
            self.sweep(limits);
        }
        // [QUI-14] A node MUST close a connection that showed too many bad tokens or proofs.
        if self.credentials.has_too_many_bad_tokens() {
            return Some(CloseCode::AUTH_FAILED);
        }
        // [LIM-8] Streams without an answer taken outnumber those with one by more than `stream-resets-max`.
        (*self.failed_streams() > limits.stream_resets_max).then_some(CloseCode::LIMIT_EXCEEDED)
    }

    /// A request stream was opened; it comes to [`ConnectionState::sent`] or [`ConnectionState::stream_failed`].
    pub(crate) fn stream_opened(&self) {
        self.outbox.begin();
    }

    /// Counts a request stream that is over without an answer.
    ///
    /// A peer that opens streams and resets them makes work without limit, because each reset frees a place for a new
    /// one (HTTP/2's "rapid reset"); one that takes answers pays for what it asks.
    pub(crate) fn stream_failed(&self) {
        self.outbox.end();
        self.count(Deliveries { delivered: 0, lost: 1 });
    }

    /// Keeps a stream whose answer was sent until the client has all of it, and counts those that came to their end.
    pub(crate) fn sent(&self, stream: SendStream, exchange: TaskTrackerToken, limits: &Limits) {
        self.count(self.outbox.put(stream, exchange, limits.answer_timeout));
    }

    /// Looks for answers that came to their end.
    ///
    /// Whether any stream is not over yet is given back.
    pub(crate) fn sweep(&self, limits: &Limits) -> bool {
        self.update_stream_limit(limits);
        let (deliveries, is_busy) = self.outbox.sweep(limits.answer_timeout);
        self.count(deliveries);
        is_busy
    }

    /// A request only waits from now on, and takes none of the connection's streams from others.
    pub(crate) fn begin_wait(&self, limits: &Limits) {
        self.waiting.fetch_add(1, Ordering::Relaxed);
        self.update_stream_limit(limits);
    }

    /// One that only waited is over.
    pub(crate) fn end_wait(&self) {
        self.waiting.fetch_sub(1, Ordering::Relaxed);
    }

    /// Gives a connection that has a token the room that only callers get.
    pub(crate) fn raise_limits(&self, limits: &Limits) {
        if *self.accepted.borrow() {
            return;
        }
        self.accepted.send_replace(true);
        self.update_stream_limit(limits);
        if limits.connection_window > limits.stranger_window {
            self.connection.set_receive_window(window(limits.connection_window));
            self.connection.set_send_window(limits.connection_window);
        }
    }

    /// Lets the connection have as many request streams as it may now.
    fn update_stream_limit(&self, limits: &Limits) {
        if *self.accepted.borrow() {
            let account = &self.credentials.account;
            // What waits for memory counts, too, for as long as it does.
            let connections = Arc::strong_count(account) as u64;
            let shares = if account.is_alone() { connections } else { 2 * connections };
            let waiting = self.waiting.load(Ordering::Relaxed);
            let streams = stream_limit(limits.request_streams, shares, waiting);
            self.connection.set_max_concurrent_bi_streams(window(streams));
        }
    }

    fn count(&self, deliveries: Deliveries) {
        if deliveries == Deliveries::default() {
            return;
        }
        let mut failed_streams = self.failed_streams();
        *failed_streams =
            failed_streams.saturating_add(deliveries.lost).saturating_sub(deliveries.delivered);
    }

    fn failed_streams(&self) -> MutexGuard<'_, u64> {
        self.failed_streams.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// [LIM-13] Connections of one address MUST share the request streams that one may have; those that only wait are beside them.
fn stream_limit(max: u64, shares: u64, waiting: u64) -> u64 {
    ((max / shares).max(1) + waiting).min(max)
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
        for ((max, shares, waiting), streams) in table {
            assert_eq!(stream_limit(max, shares, waiting), streams, "{shares}, {waiting}");
        }
    }
}
