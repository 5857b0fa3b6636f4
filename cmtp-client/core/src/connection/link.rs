//! A link from one node to a peer. See `cmtp-spec/spec/34-mesh.md`.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use cmtp_base::clock;
use cmtp_base::runtime;
use cmtp_codec::mesh::{FORWARDED_LAYERS, link_payload};
use cmtp_codec::{
    Assembler, Auth, DecodeErrorKind, Frame, FrameReader, KeyList, Part, PublicKey, SigningKey,
    Source, Verified,
};
use cmtp_spec::{CloseCode, binding, limits, uses};
use quinn::{ConnectionError, RecvStream};
use rustls::client::Resumption;
use rustls::pki_types::CertificateDer;

use crate::connection::client::{CONNECT_TIMEOUT, transport};
use crate::connection::dial::race;
use crate::quic;
use crate::quic::control::{Control, Settings};
use crate::quic::error::ConnectError;
use crate::quic::exchange::ResponseLimits;
use crate::quic::tls::{self, NodeVerifier};
use crate::quic::wire::{Established, Wire};
use crate::system;
use crate::trust::Trust;
use crate::trust::known_logs::{KnownLogs, LogSeen};
use crate::url::{self, UrlError};

/// An authenticated connection on which a node forwards requests to a peer. Dropping it closes the
/// connection.
#[derive(Debug)]
pub struct PeerLink(Wire);

/// The two ends of a [`PeerLink`].
#[derive(Debug)]
pub struct LinkConfig<'a> {
    /// The peer's `host:port`, or a comma-separated list for a cluster.
    pub address: &'a str,
    /// The peer's root key.
    pub peer: PublicKey,
    /// The number of the peer's newest known key list. A lower one is rejected.
    pub known_list: u64,
    /// The last known checkpoint of the peer's log.
    pub logs: Arc<KnownLogs>,
    /// This node's key list.
    pub own_keys: KeyList,
    /// A currently valid TLS key of that list.
    pub tls_key: &'a SigningKey,
}

/// The unverified response to a forwarded request. Dropping it cancels the request.
#[derive(Debug)]
pub struct LinkResponse {
    stream: RecvStream,
    reader: FrameReader,
    assembler: Assembler,
}

impl PeerLink {
    /// Connects to a peer, and waits until it has accepted the link. Also returns the result of
    /// checking its log. If the log is broken, the link is closed.
    ///
    /// # Errors
    /// [`LinkError`] if the peer is unreachable, is another node, or rejects this one.
    pub async fn connect(config: LinkConfig<'_>) -> Result<(Self, LogSeen), LinkError> {
        let timed_out = |_elapsed| LinkError::TimedOut(config.address.to_owned());
        runtime::timeout(CONNECT_TIMEOUT, Self::open(&config)).await.map_err(timed_out)?
    }

    async fn open(config: &LinkConfig<'_>) -> Result<(Self, LogSeen), LinkError> {
        let trust = Trust::Known { root: config.peer, number: config.known_list };
        let connect = |(host, port): (String, u16)| async move {
            let found = system::lookup(&host, port).await;
            let found =
                found.map_err(|source| ConnectError::Lookup { host: host.clone(), source })?;
            race(&host, found.into_iter().map(|address| establish(address, trust))).await
        };
        let members = url::addresses(config.address)?.into_iter();
        let mut established = race(config.address, members.map(connect)).await?;

        let mut exporter = [0; 32];
        let label = binding::EXPORTER_LABEL_AUTH.as_bytes();
        let exported = established.quic.export_keying_material(&mut exporter, label, b"");
        exported.map_err(|_no_value| ConnectError::NoExporter)?;
        let payload = link_payload(&exporter, &config.peer, &config.own_keys.root);
        let proof = config.tls_key.sign(uses::LINK, &payload);
        let token = Bytes::copy_from_slice(&config.tls_key.public().0);
        let mut frames = BytesMut::new();
        Frame::Keys(config.own_keys.clone()).encode(&mut frames);
        Frame::Auth(Auth::Shown { proof, token }).encode(&mut frames);
        established.credentials = frames.freeze();

        // `LinkResponse` leaves the limit on a whole response to its caller.
        let limits = ResponseLimits { body_max: limits::BODY_MAX, answer_max: u64::MAX };
        let wire = Wire::new(established, limits, Arc::clone(&config.logs), Arc::default());
        match wire.log_seen().await {
            Some(seen) => Ok((Self(wire), seen)),
            None => Err(match wire.quic.closed().await {
                ConnectionError::ApplicationClosed(close)
                    if quic::received(close.error_code) == CloseCode::AUTH_FAILED =>
                {
                    LinkError::Rejected(String::from_utf8_lossy(&close.reason).into_owned())
                }
                other => ConnectError::from(other).into(),
            }),
        }
    }

    /// Returns the peer's latest key list.
    pub fn keys(&self) -> Arc<Verified<KeyList>> {
        self.0.keys()
    }

    /// Waits until the peer sends a key list with a number above `number`. May never complete.
    pub async fn newer_keys(&self, number: u64) -> Arc<Verified<KeyList>> {
        self.0.keys_that(|keys| keys.number > number).await;
        self.keys()
    }

    /// Returns the settings that the peer announced.
    pub const fn settings(&self) -> Settings {
        self.0.settings
    }

    /// Returns whether the link can still send requests, as far as this node knows.
    pub fn is_open(&self) -> bool {
        self.0.is_open()
    }

    /// Waits until the peer sends GOAWAY or the link closes.
    pub async fn ended(&self) {
        self.0.going_away().await;
    }

    /// Sends the frames of a request's three layers.
    ///
    /// # Errors
    /// [`LinkError::Lost`]. The peer may still have received the request.
    pub async fn send(&self, frames: Bytes) -> Result<LinkResponse, LinkError> {
        self.send_chunks(&mut [frames]).await
    }

    /// [IDM-12] Like [`PeerLink::send`], for a write that has never been sent.
    ///
    /// # Errors
    /// As [`PeerLink::send`].
    pub async fn send_first(&self, frames: Bytes) -> Result<LinkResponse, LinkError> {
        let mut first = BytesMut::new();
        Frame::First.encode(&mut first);
        self.send_chunks(&mut [first.freeze(), frames]).await
    }

    async fn send_chunks(&self, chunks: &mut [Bytes]) -> Result<LinkResponse, LinkError> {
        let (mut send, stream) = self.0.quic.open_bi().await.map_err(|_closed| LinkError::Lost)?;
        send.write_all_chunks(chunks).await.map_err(|_stopped| LinkError::Lost)?;
        send.finish().map_err(|_closed| LinkError::Lost)?;
        let assembler =
            Assembler::new(Source::Answer, limits::BODY_MAX).after(FORWARDED_LAYERS as u32);
        Ok(LinkResponse { stream, reader: FrameReader::default(), assembler })
    }
}

impl LinkResponse {
    /// Returns the next part among the bytes received so far.
    ///
    /// # Errors
    /// The rule that the peer's frames violate.
    pub fn next_part(&mut self) -> Result<Option<Part>, DecodeErrorKind> {
        while let Some(frame) = self.reader.next_frame().map_err(|error| error.kind)? {
            if let Some(part) = self.assembler.take(frame)? {
                return Ok(Some(part));
            }
        }
        Ok(None)
    }

    /// Waits for more bytes, and passes them to `inspect` before they are decoded. Cancel safe.
    ///
    /// # Errors
    /// [`LinkError::Lost`] if the stream ends or the link breaks.
    pub async fn receive(&mut self, inspect: impl FnOnce(&[u8])) -> Result<(), LinkError> {
        let chunk = self.stream.read_chunk(READ_MAX, true).await.ok().flatten();
        let bytes = chunk.ok_or(LinkError::Lost)?.bytes;
        inspect(&bytes);
        self.reader.push_bytes(bytes);
        Ok(())
    }
}

/// Connects to one address and authenticates the node there.
async fn establish(address: SocketAddr, trust: Trust) -> Result<Established, ConnectError> {
    let provider = system::tls_provider();
    let verifier = Arc::new(NodeVerifier::new(&provider, None, false));
    let crypto =
        tls::quic_config(provider, verifier.clone(), Resumption::disabled(), binding::PEER_ALPN)?;
    let mut config = quinn::ClientConfig::new(Arc::new(crypto));
    let mut transport = transport(IDLE_TIMEOUT);
    transport.stream_receive_window(STREAM_WINDOW.into());
    config.transport_config(Arc::new(transport));
    let any: SocketAddr = match address {
        SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
        SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
    };
    // The socket lives as long as its connection.
    let endpoint = system::udp_endpoint(any).map_err(ConnectError::Socket)?;
    let quic = endpoint.connect_with(config, address, SERVER_NAME)?.await?;
    let (control, settings, keys) = Control::open(&quic).await.inspect_err(|it| it.close(&quic))?;
    let chain = quic.peer_identity();
    let chain = chain.and_then(|chain| chain.downcast::<Vec<CertificateDer<'static>>>().ok());
    let certificate =
        verifier.certificate(chain.as_deref().map_or(&[], Vec::as_slice), SERVER_NAME);
    let (keys, trusted_by) = trust
        .decide(keys, certificate, None, clock::now())
        .inspect_err(|_| quic.close(quic::varint(CloseCode::UNTRUSTED), b""))?;
    Ok(Established { quic, control, settings, keys, trusted_by, credentials: Bytes::new() })
}

/// An error on a [`PeerLink`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LinkError {
    /// The address is malformed.
    #[error("invalid address: {0}")]
    Address(#[from] UrlError),
    /// The connection failed, or the node there is not the peer.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// Nothing responded at this address.
    #[error("no response from {0}; check that the peer is running and that firewalls allow UDP")]
    TimedOut(String),
    /// The peer does not accept this node, for the given reason.
    #[error("the peer rejected the link: {0:?}")]
    Rejected(String),
    /// The link or the stream broke.
    #[error("the link was lost")]
    Lost,
}

/// A peer is known by its key, so the name is only a placeholder.
const SERVER_NAME: &str = "cmtp.invalid";
/// Shorter than a client's, so that a caller soon learns that the peer is down.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// Bytes that are buffered for a response which the node is not reading yet. A link has thousands.
const STREAM_WINDOW: u32 = 256 * 1024;
const READ_MAX: usize = 64 * 1024;
