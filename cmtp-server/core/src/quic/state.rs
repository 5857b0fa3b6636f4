//! Per-connection accounting and limits: `cmtp-spec/spec/15-limits.md`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cmtp_codec::PublicKey;
use cmtp_server_store::share::connection::ConnectionMemory;
use cmtp_server_store::share::streams::StreamShare;
use cmtp_spec::{CloseCode, binding, limits};
use parking_lot::Mutex;
use quinn::{Connection, SendStream, VarInt};
use tokio::sync::watch;
use tokio_util::task::task_tracker::TaskTrackerToken;

use crate::limits::Limits;
use crate::pipeline::budget::Budget;
use crate::pipeline::credentials::{Credentials, CredentialsConfig};
use crate::pipeline::stops::Stops;
use crate::pipeline::windows::Windows;
use crate::quic::fair_queue::FairQueue;
use crate::quic::outbox::{Deliveries, Outbox};
use crate::transport::Transport;

/// A connection's credentials, its stream and memory limits, and its undelivered responses.
pub(crate) struct ConnectionState {
    pub(crate) credentials: Credentials,
    connection: Connection,
    streams: StreamShare,
    /// Memory for incomplete request heads.
    pub(crate) heads: ConnectionMemory,
    pub(crate) stops: Arc<Stops>,
    pub(crate) windows: Windows,
    queue: Arc<FairQueue>,
    outbox: Outbox,
    /// Number of waiting requests.
    waiting: AtomicU64,
    /// Each duplex call holds a reference, and adds a stream to the limit.
    duplex_calls: Arc<()>,
    /// Whether a token was accepted.
    accepted: watch::Sender<bool>,
    /// Excess of failed streams over those that delivered a response.
    failed_streams: Mutex<u64>,
}

impl ConnectionState {
    /// Creates the state, or returns `None` if TLS provides no exporter. `peer` is set for a link.
    pub(crate) fn new(
        connection: Connection,
        transport: Transport,
        peer: Option<PublicKey>,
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
        // Keep the address of the handshake. A later packet's address may be forged.
        let address =
            peer.as_ref().map_or(connection.remote_address().ip(), Credentials::address_of);
        let account = budget.account(address);
        let mut credentials = Credentials::new(CredentialsConfig {
            exporter: auth,
            session_exporter: session,
            address,
            account,
            bad_max: limits.bad_tokens_max,
        });
        credentials.transport = Some(transport);
        credentials.peer = peer;
        Some(Self {
            streams: StreamShare::new(&credentials.account),
            credentials,
            connection,
            heads: ConnectionMemory::new(limits.head_memory_max),
            stops: Arc::default(),
            windows: Windows::default(),
            queue,
            outbox: Outbox::default(),
            waiting: AtomicU64::new(0),
            duplex_calls: Arc::default(),
            accepted: watch::Sender::new(false),
            failed_streams: Mutex::default(),
        })
    }

    /// Waits until a token was accepted on the connection.
    pub(crate) async fn accepted(&self) {
        // `self` owns the sender, so the channel cannot close.
        let mut accepted = self.accepted.subscribe();
        let _never_closed = accepted.wait_for(|&accepted| accepted).await;
    }

    /// Waits in the fair queue with a request whose head is `bytes` long.
    pub(crate) async fn take_turn(&self, bytes: usize) {
        self.queue.take(&self.credentials.account, bytes).await;
    }

    /// Returns the code to close the connection with, if it has exceeded a limit.
    pub(crate) fn close_code(&self, limits: &Limits) -> Option<CloseCode> {
        if *self.failed_streams.lock() > limits.stream_resets_max {
            // Responses that were delivered in the meantime count too.
            self.sweep(limits);
        }
        // [QUI-14] A node MUST close a connection that presented too many bad tokens or proofs.
        if self.credentials.has_too_many_bad_tokens() {
            return Some(CloseCode::AUTH_FAILED);
        }
        // [LIM-8] Failed streams may outnumber delivered responses by `stream-resets-max` at most.
        (*self.failed_streams.lock() > limits.stream_resets_max)
            .then_some(CloseCode::LIMIT_EXCEEDED)
    }

    /// Registers a new request stream. [`ConnectionState::sent`], [`ConnectionState::stream_ended`]
    /// or [`ConnectionState::stream_failed`] must follow.
    pub(crate) fn stream_opened(&self, limits: &Limits) {
        self.outbox.begin();
        if self.streams.count(limits.request_streams) {
            self.update_stream_limit(limits);
        }
    }

    /// Records a request stream that ended without a response, through no fault of the peer.
    pub(crate) fn stream_ended(&self) {
        self.outbox.end();
    }

    /// Counts a request stream that ended without a response.
    ///
    /// Each reset frees a stream slot, so a peer that opens and resets streams could cause
    /// unbounded work (HTTP/2's "rapid reset"). A peer that reads its responses pays for its
    /// requests.
    pub(crate) fn stream_failed(&self) {
        self.outbox.end();
        self.count(Deliveries { delivered: 0, lost: 1 });
    }

    /// Tracks a finished stream until the client has the whole response, and counts completed
    /// streams.
    pub(crate) fn sent(&self, stream: SendStream, exchange: TaskTrackerToken, limits: &Limits) {
        self.count(self.outbox.put(stream, exchange, limits.answer_timeout));
    }

    /// Counts the responses that were delivered or lost.
    ///
    /// Returns whether any stream is still open.
    pub(crate) fn sweep(&self, limits: &Limits) -> bool {
        self.streams.start_period();
        self.update_stream_limit(limits);
        let (deliveries, is_busy) = self.outbox.sweep(limits.answer_timeout);
        self.count(deliveries);
        self.windows.sweep(is_busy);
        is_busy
    }

    /// Counts a request as waiting, so that it no longer uses up the connection's share of streams.
    pub(crate) fn begin_wait(&self, limits: &Limits) {
        self.waiting.fetch_add(1, Ordering::Relaxed);
        self.update_stream_limit(limits);
    }

    /// [LIM-13] Allows one more request stream, for as long as a duplex call holds the result.
    pub(crate) fn add_stream(&self) -> Arc<()> {
        Arc::clone(&self.duplex_calls)
    }

    /// Records the end of a waiting request.
    pub(crate) fn end_wait(&self) {
        self.waiting.fetch_sub(1, Ordering::Relaxed);
    }

    /// Raises the stream limit and the windows once a token is accepted.
    pub(crate) fn raise_limits(&self, limits: &Limits, budget: &Budget) {
        if *self.accepted.borrow() {
            return;
        }
        self.accepted.send_replace(true);
        self.update_stream_limit(limits);
        let base = limits.connection_window.max(limits.stranger_window);
        let payer = budget.windows.portion(&self.credentials.account);
        self.windows.raise(&self.connection, base, &payer);
    }

    /// Sets the connection's limit on request streams to its current share.
    fn update_stream_limit(&self, limits: &Limits) {
        if self.credentials.is_shared() {
            self.connection.set_max_concurrent_bi_streams(window(limits::DOOR_STREAMS));
        } else if *self.accepted.borrow() {
            let waiting = self.waiting.load(Ordering::Relaxed);
            let calls = Arc::strong_count(&self.duplex_calls) as u64 - 1;
            let share = self.streams.limit(limits.request_streams, waiting.saturating_sub(calls));
            // quinn announces a new limit only once it has grown by an eighth.
            let streams = share + calls + calls.div_ceil(7);
            self.connection.set_max_concurrent_bi_streams(window(streams));
        }
    }

    fn count(&self, deliveries: Deliveries) {
        // [DOR-8] One user's cancellations must not close the connection of all.
        if deliveries == Deliveries::default() || self.credentials.is_shared() {
            return;
        }
        let mut failed_streams = self.failed_streams.lock();
        *failed_streams =
            failed_streams.saturating_add(deliveries.lost).saturating_sub(deliveries.delivered);
    }
}

/// Converts a window size for QUIC. All of the node's windows are below 2^32.
pub fn window(bytes: u64) -> VarInt {
    VarInt::from_u64(bytes).unwrap_or(VarInt::MAX)
}
