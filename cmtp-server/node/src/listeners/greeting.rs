//! The start of the node's control stream, which leaves during the handshake: `cmtp-spec/spec/09-quic.md`.

use std::slice;
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use cmtp_codec::Frame;
use cmtp_server_core::pipeline::Pipeline;
use cmtp_server_core::quic::connection;
use cmtp_server_core::quic::fair_queue::FairQueue;
use cmtp_server_core::transport::Transport;
use cmtp_server_store::clock::now;
use cmtp_server_store::node_keys::NodeKeys;
use cmtp_spec::{KeyUse, SettingId, StreamType, limits};
use futures::FutureExt;
use quinn::{Connecting, Connection, ConnectionError, SendStream, WriteError};
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use crate::listeners::stalled::close_if_silent;

/// A new connection, and the SETTINGS and KEYS that it starts with.
pub(super) struct Greeting {
    pub(super) connection: Connection,
    control: Option<SendStream>,
    unsent: Bytes,
    /// Reports a change if the node has a newer list than the one in KEYS.
    keys: watch::Receiver<Arc<NodeKeys>>,
}

impl Greeting {
    /// Completes a handshake that began with the keys `certified`.
    ///
    /// [QUI-6] SETTINGS and KEYS are public, so they need not wait for the handshake's end. QUIC limits the bytes to
    /// an address that is not validated.
    pub(super) async fn handshake(
        pipeline: &Pipeline,
        mut connecting: Connecting,
        certified: &NodeKeys,
    ) -> Result<Self, ConnectionError> {
        connecting.handshake_data().await?;
        // This fails only for a client.
        let (connection, ended) =
            connecting.into_0rtt().map_err(|_client| ConnectionError::LocallyClosed)?;
        let mut greeting = Self::new(pipeline, connection, certified);
        // After a HelloRetryRequest no stream can be opened yet. `serve` sends whatever is left.
        let _unfinished = greeting.send().now_or_never();
        ended.await;
        match greeting.connection.close_reason() {
            // Only a client that has completed the handshake can send an application's close code.
            None | Some(ConnectionError::ApplicationClosed(_)) => Ok(greeting),
            Some(error) => Err(error),
        }
    }

    /// Serves the connection until it closes.
    pub(super) async fn serve(
        mut self,
        pipeline: Arc<Pipeline>,
        transport: Transport,
        queue: Arc<FairQueue>,
    ) {
        if let Err(error) = self.send().await {
            return tracing::debug!(%error, "connection closed before its control stream was written");
        }
        if let Some(control) = self.control {
            // A task of its own, so that requests do not poll it.
            let closing = close_if_silent(Arc::clone(&pipeline), self.connection.clone());
            let _closing = AbortOnDropHandle::new(tokio::spawn(closing));
            connection::serve(pipeline, self.connection, transport, queue, control, self.keys)
                .await;
        }
    }

    fn new(pipeline: &Pipeline, connection: Connection, certified: &NodeKeys) -> Self {
        let mut keys = pipeline.iam.keys.watch();
        let current = Arc::clone(&keys.borrow_and_update());
        // [NKY-16] A rotation during the handshake may have removed the certificate's key.
        let list = if current.list().allows(KeyUse::TLS, &certified.tls_key(), now()) {
            current.key_list()
        } else {
            keys.mark_changed();
            certified.key_list()
        };
        let live = pipeline.live();
        let settings = vec![
            (SettingId::LAYER_FRAME_MAX, limits::LAYER_FRAME_MAX),
            (SettingId::BODY_MAX, live.body_max),
            (SettingId::ID_WINDOW, limits::ID_WINDOW),
            (SettingId::JOURNAL_MODE, u64::from(live.journal_mode.0)),
        ];
        let mut frames = BytesMut::new();
        // A stream type below 64 is a varint of one byte.
        frames.put_uint(StreamType::CONTROL.0, 1);
        Frame::Settings(settings).encode(&mut frames);
        Frame::Keys(list).encode(&mut frames);
        Self { connection, control: None, unsent: frames.freeze(), keys }
    }

    /// [QUI-6] The node MUST open one control stream at once, and send SETTINGS and then KEYS on it. Cancel safe.
    async fn send(&mut self) -> Result<(), WriteError> {
        let control = match self.control.take() {
            Some(control) => control,
            None => self.connection.open_uni().await?,
        };
        let control = self.control.insert(control);
        while !self.unsent.is_empty() {
            control.write_chunks(slice::from_mut(&mut self.unsent)).await?;
        }
        Ok(())
    }
}
