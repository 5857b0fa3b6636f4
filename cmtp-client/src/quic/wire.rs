//! The QUIC half of a connection: `cmtp-spec/spec/09-quic.md`.

use std::sync::Arc;

use cmtp_codec::{KeyList, PublicKey, Verified};
use cmtp_spec::{CloseCode, KeyUse};
use futures::FutureExt;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::message::error::CallError;
use crate::message::request::PreparedRequest;
use crate::quic;
use crate::quic::authentication::Authentication;
use crate::quic::control::{Control, LogKeeper, Settings, UpdateSender, Updates};
use crate::quic::error::ConnectError;
use crate::quic::exchange::{AnswerLimits, Exchange};
use crate::trust::known_logs::{KnownLogs, LogSeen};
use crate::trust::{Numbers, TrustedBy};

/// A QUIC connection to a node that is trusted: opens request streams, and has what the node says on its control stream.
/// Dropped, it is closed.
#[derive(Debug)]
pub(crate) struct Wire {
    pub(crate) quic: quinn::Connection,
    pub(crate) settings: Settings,
    pub(crate) trusted_by: TrustedBy,
    /// The node's root key.
    pub(crate) node: PublicKey,
    limits: AnswerLimits,
    /// The node's key list, as it was shown last.
    keys: watch::Receiver<Arc<Verified<KeyList>>>,
    goaway: watch::Receiver<Option<u64>>,
    log: watch::Receiver<Option<LogSeen>>,
    watcher: JoinHandle<()>,
}

/// A connection to a node that is trusted, and what the node showed when it began.
#[derive(Debug)]
pub(crate) struct Established {
    pub(crate) quic: quinn::Connection,
    pub(crate) control: Control,
    pub(crate) settings: Settings,
    pub(crate) keys: Verified<KeyList>,
    pub(crate) trusted_by: TrustedBy,
}

impl Wire {
    /// Reads the control stream from now on.
    pub(crate) fn new(
        established: Established,
        limits: AnswerLimits,
        logs: Arc<KnownLogs>,
        numbers: Arc<Numbers>,
    ) -> Self {
        let Established { quic, control, settings, keys, trusted_by } = established;
        let node = keys.root;
        let (sender, updates) = UpdateSender::channels(Arc::new(keys), numbers);
        let Updates { keys, goaway, log } = updates;
        let log_keeper = LogKeeper { logs, keys: keys.clone() };
        let watcher = tokio::spawn(control.watch(quic.clone(), log_keeper, sender));
        Self { quic, settings, trusted_by, node, limits, keys, goaway, log, watcher }
    }

    /// A value that only the two ends of this connection have: E of chapter 9, or E_s of chapter 22.
    pub(crate) fn exporter(&self, label: &str) -> Result<[u8; 32], ConnectError> {
        let mut value = [0; 32];
        // The library's error says nothing more than that there is no value.
        self.quic
            .export_keying_material(&mut value, label.as_bytes(), b"")
            .map_err(|_no_value| ConnectError::NoExporter)?;
        Ok(value)
    }

    /// The node's key list, as it was shown last.
    pub(crate) fn keys(&self) -> Arc<Verified<KeyList>> {
        Arc::clone(&self.keys.borrow())
    }

    /// Waits until the list has `key` as a layer key; forever where it never does.
    pub(crate) async fn keys_with(&self, key: PublicKey) {
        let mut keys = self.keys.clone();
        if keys.wait_for(|keys| keys.lists(KeyUse::LAYER, &key)).await.is_err() {
            // The control stream is gone, and the connection with it: no other list comes.
            std::future::pending().await
        }
    }

    /// Opens a request stream; nothing is sent before the exchange is asked for what comes.
    pub(crate) async fn exchange(
        &self,
        request: &PreparedRequest,
        authentication: &Authentication,
        whole_token: bool,
    ) -> Result<Exchange, CallError> {
        if request.audience() != self.node {
            return Err(CallError::OtherNode(request.audience()));
        }
        if request.is_over() {
            return Err(CallError::TooLate);
        }
        // Most often a stream is there, and nothing has to be watched.
        let may_open = self.goaway.borrow().is_none();
        let streams = match may_open.then(|| self.quic.open_bi().now_or_never()).flatten() {
            Some(streams) => streams.map_err(CallError::NotSent)?,
            None => Box::pin(self.wait_for_stream()).await?,
        };
        let auth = authentication.frame(whole_token);
        // [IDM-6] The same origin bytes, whether sent before or not.
        Ok(Exchange::new(streams, auth, request.origin(), self.limits))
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

    /// Whether the node said that it does not process the request stream with this number.
    pub(crate) fn refuses(&self, stream: u64) -> bool {
        self.goaway.borrow().is_some_and(|first| stream >= first)
    }

    /// Waits until the node says so; forever where it never does.
    pub(crate) async fn not_processed(&self, stream: u64) {
        let mut goaway = self.goaway.clone();
        // [QUI-22] Requests on streams from that id on were not processed.
        let refused = |first: &Option<u64>| first.is_some_and(|first| stream >= first);
        if goaway.wait_for(refused).await.is_err() {
            // The control stream is gone, and the connection with it: whoever reads the stream is told.
            std::future::pending().await
        }
    }

    /// What the node showed of its log, as soon as it did; `None` where the connection ended before.
    pub(crate) async fn log_seen(&self) -> Option<LogSeen> {
        let mut log = self.log.clone();
        // Where the sender is gone the control stream is, and the connection with it; what it said stays.
        let _over = log.wait_for(Option::is_some).await;
        self.log.borrow().clone()
    }

    /// Whether requests can be sent, as far as is known here.
    pub(crate) fn is_open(&self) -> bool {
        self.goaway.borrow().is_none() && self.quic.close_reason().is_none()
    }

    /// Waits until the node takes no more requests, by its own word or because the connection is over.
    pub(crate) async fn going_away(&self) {
        let mut goaway = self.goaway.clone();
        // Where the sender is gone the control stream is, and the connection with it.
        let _over = goaway.wait_for(Option::is_some).await;
    }

    /// Ends the connection.
    pub(crate) fn close(&self) {
        self.watcher.abort();
        self.quic.close(quic::varint(CloseCode::NO_ERROR), b"");
    }
}

impl Drop for Wire {
    fn drop(&mut self) {
        // The watcher holds the connection, too, which would keep it open.
        self.close();
    }
}
