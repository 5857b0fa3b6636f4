//! Authentication of a link from a peer: `cmtp-spec/spec/34-mesh.md`.

use std::sync::Arc;
use std::time::Duration;

use cmtp_base::read_stream_type;
use cmtp_codec::mesh::link_payload;
use cmtp_codec::{Auth, Frame, FrameReader, PublicKey};
use cmtp_server_store::clock::now;
use cmtp_spec::{CloseCode, KeyUse, SettingId, StreamType, binding, uses};
use quinn::crypto::rustls::HandshakeData;
use quinn::{Connection, RecvStream, VarInt};
use tokio::time::{sleep, timeout};

use crate::pipeline::Pipeline;
use crate::pipeline::fault::code;
use crate::pipeline::unauthenticated::refusals::Reason;

/// An authenticated link from a forwarding node.
pub(super) struct InboundLink {
    /// The forwarder's root key.
    pub(super) peer: PublicKey,
    /// The size of this node's log that the forwarder knows.
    pub(super) log_size: u64,
    tls_key: PublicKey,
    control: ControlReader,
}

/// The forwarder's control stream.
struct ControlReader {
    stream: RecvStream,
    frames: FrameReader,
}

/// Whether the other end of `connection` asked for a link.
pub(super) fn is_link(connection: &Connection) -> bool {
    let handshake = connection.handshake_data().and_then(|it| it.downcast::<HandshakeData>().ok());
    handshake.is_some_and(|it| it.protocol.as_deref() == Some(binding::PEER_ALPN.as_bytes()))
}

impl InboundLink {
    /// [MSH-4] Authenticates the forwarder, or closes the connection.
    pub(super) async fn accept(pipeline: &Pipeline, connection: &Connection) -> Option<Self> {
        let accepting = Self::authenticate(pipeline, connection);
        let accepted = timeout(pipeline.limits.header_timeout, accepting).await;
        let reject = |why: &&str| {
            tracing::debug!(why, from = %connection.remote_address(), "link rejected");
            pipeline.unauthenticated.refusals.count(Reason::Handshake);
            close(connection, why);
        };
        accepted.unwrap_or(Err(MALFORMED)).inspect_err(reject).ok()
    }

    async fn authenticate(
        pipeline: &Pipeline,
        connection: &Connection,
    ) -> Result<Self, &'static str> {
        let Pipeline { iam, ledger, .. } = pipeline;
        let mut control = ControlReader::accept(connection).await.ok_or(MALFORMED)?;
        let (
            Some(Frame::Settings(settings)),
            Some(Frame::Keys(keys)),
            Some(Frame::Auth(Auth::Shown { proof, token })),
        ) = (control.next().await, control.next().await, control.next().await)
        else {
            return Err(MALFORMED);
        };
        let peer = keys.root;
        if !iam.peers.may_link(&peer, now()) {
            return Err(NOT_A_PEER);
        }
        let keys = Arc::new(keys.verify().map_err(|_forged| BAD_PROOF)?);
        let tls_key = PublicKey(token.as_ref().try_into().map_err(|_length| MALFORMED)?);
        let (mut exporter, label) = ([0; 32], binding::EXPORTER_LABEL_AUTH.as_bytes());
        connection.export_keying_material(&mut exporter, label, &[]).map_err(|_none| BAD_PROOF)?;
        let payload = link_payload(&exporter, &iam.keys.did(), &peer);
        if !keys.allows(KeyUse::TLS, &tls_key, now()) {
            return Err(KEY_ENDED);
        }
        tls_key.verify(uses::LINK, &payload, &proof).map_err(|_wrong| BAD_PROOF)?;
        let newest =
            iam.peers.learn(ledger, Arc::clone(&keys)).await.map_err(|_full| NO_JOURNAL)?;
        // [MSH-3] A list with a lower number MUST be rejected.
        if newest != keys {
            return Err(OLD_LIST);
        }
        let log_size =
            settings.iter().find(|(id, _)| *id == SettingId::LOG_SIZE).map_or(0, |it| it.1);
        Ok(Self { peer, log_size, tls_key, control })
    }

    /// [MSH-4] Closes the link once its key is no longer valid, or its node may no longer link.
    pub(super) async fn watch(mut self, pipeline: Arc<Pipeline>, connection: Connection) {
        let peers = &pipeline.iam.peers;
        let mut lists = peers.watch_keys();
        let why = loop {
            let keys = peers.keys(&self.peer);
            if !keys.is_some_and(|keys| keys.allows(KeyUse::TLS, &self.tls_key, now())) {
                break KEY_ENDED;
            }
            if !peers.may_link(&self.peer, now()) {
                break NOT_A_PEER;
            }
            tokio::select! {
                // The pipeline owns the sender, so the channel cannot close.
                _never_closed = lists.changed() => {}
                () = sleep(CHECK_INTERVAL) => {}
                // [QUI-7] The control stream must not end, and a forwarder sends nothing more.
                _frame = self.control.next() => break MALFORMED,
            }
        };
        close(&connection, why);
    }
}

impl ControlReader {
    async fn accept(connection: &Connection) -> Option<Self> {
        loop {
            let mut stream = connection.accept_uni().await.ok()?;
            // [QUI-5] A stream of an unknown type is not an error.
            if read_stream_type(&mut stream).await.ok()? == StreamType::CONTROL {
                return Some(Self { stream, frames: FrameReader::default() });
            }
        }
    }

    /// Returns the next frame, or `None` if the stream is malformed or has ended. Cancel safe.
    async fn next(&mut self) -> Option<Frame> {
        loop {
            if let Some(frame) = self.frames.next_frame().ok()? {
                return Some(frame);
            }
            self.frames.push_bytes(self.stream.read_chunk(READ_MAX, true).await.ok()??.bytes);
        }
    }
}

fn close(connection: &Connection, why: &str) {
    connection.close(VarInt::from(code(CloseCode::AUTH_FAILED)), why.as_bytes());
}

const MALFORMED: &str = "expected a control stream with SETTINGS, KEYS and AUTH";
const NOT_A_PEER: &str =
    "your node is not a peer of this one; its operator must run cmtpd peer add";
const BAD_PROOF: &str = "the key list or the proof is not validly signed";
const KEY_ENDED: &str = "the link's key is not valid now in your newest key list; check the clocks";
const OLD_LIST: &str = "this node knows a newer key list of yours; after a restore, run cmtpd keys rotate until the number is higher";
const NO_JOURNAL: &str =
    "this node cannot journal your key list now, or has had too many new ones from you";
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const READ_MAX: usize = 4096;
