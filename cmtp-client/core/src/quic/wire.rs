//! The QUIC half of a connection. See `cmtp-spec/spec/09-quic.md`.

use std::sync::Arc;

use bytes::Bytes;
use cmtp_base::runtime::{self, JoinHandle};
use cmtp_codec::{Digest, KeyList, PublicKey, Verified};
use cmtp_spec::{CloseCode, KeyUse, binding};
use futures::FutureExt;
use tokio::sync::{mpsc, watch};

use crate::message::error::CallError;
use crate::message::request::PreparedRequest;
use crate::quic;
use crate::quic::authentication::Authentication;
use crate::quic::control::{Control, LogChecker, Settings, UpdateSender, Updates};
use crate::quic::error::ConnectError;
use crate::quic::exchange::{Exchange, ResponseLimits};
use crate::quic::outgoing::Outgoing;
use crate::system::LocalMark;
use crate::trust::known_logs::{KnownLogs, LogSeen};
use crate::trust::{KeyListNumbers, TrustedBy};

/// A QUIC connection to an authenticated node. It opens request streams and tracks the node's
/// control stream. Dropping it closes the connection.
#[derive(Debug)]
pub(crate) struct Wire {
    pub(crate) quic: quinn::Connection,
    pub(crate) settings: Settings,
    pub(crate) trusted_by: TrustedBy,
    /// Whether the connection is in a tunnel whose outer certificate is valid for the host.
    pub(crate) has_certified_host: bool,
    /// The node's root key.
    pub(crate) node: PublicKey,
    /// The key of the fleet as whose node it is trusted.
    pub(crate) fleet: Option<PublicKey>,
    limits: ResponseLimits,
    /// The node's latest key list.
    keys: watch::Receiver<Arc<Verified<KeyList>>>,
    goaway: watch::Receiver<Option<u64>>,
    log: watch::Receiver<Option<LogSeen>>,
    pub(crate) logs: Arc<KnownLogs>,
    /// Whether a checkpoint was stored when the connection started.
    pub(crate) knows_log: bool,
    /// Ids of the streams for which to send STOP.
    stops: mpsc::UnboundedSender<u64>,
    watcher: JoinHandle<()>,
    local_mark: Option<LocalMark>,
}

/// A newly authenticated connection, with the node's initial settings and keys.
#[derive(Debug)]
pub(crate) struct Established {
    pub(crate) quic: quinn::Connection,
    pub(crate) control: Control,
    pub(crate) settings: Settings,
    pub(crate) keys: Verified<KeyList>,
    pub(crate) trusted_by: TrustedBy,
    /// The frames that follow SETTINGS on the control stream. Empty, except on a link between nodes.
    pub(crate) credentials: Bytes,
}

impl Wire {
    /// Spawns the task that reads the control stream.
    pub(crate) fn new(
        established: Established,
        limits: ResponseLimits,
        logs: Arc<KnownLogs>,
        numbers: Arc<KeyListNumbers>,
    ) -> Self {
        let Established { quic, control, settings, keys, trusted_by, credentials } = established;
        let node = keys.root;
        let (sender, updates) = UpdateSender::channels(Arc::new(keys), numbers);
        let Updates { keys, goaway, log } = updates;
        // A read error is reported later, when the node's checkpoint is stored.
        let known = logs.last(&node).ok().flatten();
        let knows_log = known.is_some();
        let log_checker =
            LogChecker { logs: Arc::clone(&logs), keys: keys.clone(), credentials, known };
        let (stops, stopped) = mpsc::unbounded_channel();
        let watcher = runtime::spawn(control.watch(quic.clone(), log_checker, sender, stopped));
        Self {
            quic,
            settings,
            trusted_by,
            has_certified_host: false,
            node,
            fleet: None,
            limits,
            keys,
            goaway,
            log,
            logs,
            knows_log,
            stops,
            watcher,
            local_mark: None,
        }
    }

    /// [POL-19] Lets a node on this machine tell the connection from one that comes through a proxy.
    pub(crate) fn mark_if_local(&mut self) -> Result<(), ConnectError> {
        if self.quic.remote_address().ip().to_canonical().is_loopback() {
            let exporter = self.exporter(binding::EXPORTER_LABEL_AUTH)?;
            // Few calls need the mark, and the node's rejection of those names the cure.
            self.local_mark = LocalMark::set(&Digest::of(&exporter)).ok();
        }
        Ok(())
    }

    /// Exports a secret that only the two endpoints know: E of chapter 9, or E_s of chapter 22.
    pub(crate) fn exporter(&self, label: &str) -> Result<[u8; 32], ConnectError> {
        let mut value = [0; 32];
        // The library's error has no details to preserve.
        self.quic
            .export_keying_material(&mut value, label.as_bytes(), b"")
            .map_err(|_no_value| ConnectError::NoExporter)?;
        Ok(value)
    }

    /// Returns the node's latest key list.
    pub(crate) fn keys(&self) -> Arc<Verified<KeyList>> {
        Arc::clone(&self.keys.borrow())
    }

    /// Waits until the key list has `key` as a layer key. May never complete.
    pub(crate) async fn keys_with(&self, key: PublicKey) {
        self.keys_that(|keys| keys.lists(KeyUse::LAYER, &key)).await;
    }

    /// Waits until the key list satisfies `condition`. May never complete.
    pub(crate) async fn keys_that(&self, condition: impl Fn(&Verified<KeyList>) -> bool) {
        let mut keys = self.keys.clone();
        if keys.wait_for(|keys| condition(keys)).await.is_err() {
            // The connection is closed, so no other list can arrive.
            std::future::pending().await
        }
    }

    /// Opens a request stream. Nothing is sent until the exchange is polled.
    pub(crate) async fn exchange(
        &self,
        request: &PreparedRequest,
        authentication: &Authentication,
        whole_token: bool,
    ) -> Result<Exchange, CallError> {
        if request.audience() != self.node {
            return Err(CallError::OtherNode(request.audience()));
        }
        // An external key may take time, so the checks follow.
        let auth = authentication.frame(whole_token).await?;
        // [MSH-25] An expired forwarded write can still fetch its outcome.
        if request.is_over() && !request.is_forwarded_write() {
            return Err(CallError::TooLate);
        }
        // [DUP-13] A client MUST NOT send the origin again once it has received a CREDIT.
        if request.input.as_ref().is_some_and(|input| input.has_started()) {
            return Err(CallError::Lost);
        }
        // Fast path: a stream is usually available without waiting.
        let may_open = self.goaway.borrow().is_none();
        let (send, recv) = match may_open.then(|| self.quic.open_bi().now_or_never()).flatten() {
            Some(streams) => streams.map_err(CallError::NotSent)?,
            None => Box::pin(self.wait_for_stream()).await?,
        };
        // [IDM-12] A client that has seen a new log MUST NOT send FIRST with an answer to events.
        let is_first = request.attempts.begin()
            && !(request.names_events && self.logs.has_outlived_restore(&self.node));
        // [IDM-6] The same origin bytes, whether sent before or not.
        Ok(Exchange::new(Outgoing::new(send, auth, is_first, request), recv, self.limits))
    }

    async fn wait_for_stream(&self) -> Result<(quinn::SendStream, quinn::RecvStream), CallError> {
        tokio::select! {
            biased;
            // [QUI-22] After GOAWAY a client MUST NOT open request streams on this connection.
            () = self.going_away() => {
                Err(self.quic.close_reason().map_or(CallError::GoingAway, CallError::NotSent))
            }
            // [QUI-4] Each exchange is one bidirectional stream that the client opens.
            streams = self.quic.open_bi() => streams.map_err(CallError::NotSent),
        }
    }

    /// [QUI-30] Asks the node to end the streamed response on `stream`.
    pub(crate) fn stop(&self, stream: u64) {
        // If the connection is closed, the stream's reader gets that error.
        let _closed = self.stops.send(stream);
    }

    /// Returns whether a GOAWAY excludes this request stream from processing.
    pub(crate) fn is_unprocessed(&self, stream: u64) -> bool {
        self.goaway.borrow().is_some_and(|first| stream >= first)
    }

    /// Waits until a GOAWAY excludes this request stream. May never complete.
    pub(crate) async fn not_processed(&self, stream: u64) {
        let mut goaway = self.goaway.clone();
        // [QUI-22] Requests on streams from that id on were not processed.
        let is_excluded = |first: &Option<u64>| first.is_some_and(|first| stream >= first);
        if goaway.wait_for(is_excluded).await.is_err() {
            // The connection is closed, and the stream's reader gets that error.
            std::future::pending().await
        }
    }

    /// Waits for the result of the log check. Returns `None` if the connection closes first.
    pub(crate) async fn log_seen(&self) -> Option<LogSeen> {
        let mut log = self.log.clone();
        // The sender is dropped when the connection closes. Its last value stays readable.
        let _over = log.wait_for(Option::is_some).await;
        self.log.borrow().clone()
    }

    /// Closes the connection to a node that has failed a check.
    pub(crate) fn distrust(&self) {
        self.quic.close(quic::varint(CloseCode::UNTRUSTED), b"");
    }

    /// Returns whether the connection can still send requests, as far as the client knows.
    pub(crate) fn is_open(&self) -> bool {
        self.goaway.borrow().is_none() && self.quic.close_reason().is_none()
    }

    /// Waits until the node sends GOAWAY or the connection closes.
    pub(crate) async fn going_away(&self) {
        let mut goaway = self.goaway.clone();
        // The sender is dropped when the connection closes.
        let _over = goaway.wait_for(Option::is_some).await;
    }

    /// Closes the connection.
    pub(crate) fn close(&self) {
        self.watcher.abort();
        self.quic.close(quic::varint(CloseCode::NO_ERROR), b"");
    }
}

impl Drop for Wire {
    fn drop(&mut self) {
        // The watcher task also holds the connection and would keep it open.
        self.close();
    }
}
