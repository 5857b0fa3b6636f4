//! The client and its configuration.

use std::fmt;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use bytes::Bytes;
use cmtp_base::clock;
use cmtp_base::runtime::{self, Instant, timeout};
use cmtp_base::tunnel::{self, TunnelSocket};
use cmtp_spec::{CloseCode, limits};
use quinn::{ConnectionError, Endpoint, TransportConfig, TransportErrorCode, VarInt};
use rustls::pki_types::CertificateDer;

use crate::connection::Connection;
use crate::connection::carrier::Carrier;
use crate::connection::dial::{Address, Dialer, KEEP_ALIVE};
use crate::connection::fallback::{HeadStart, Transport};
use crate::connection::tls_sessions::{CaCheck, TlsProfile, TlsSessions};
use crate::connection::tunnel::{Listener, Tunnel};
use crate::identity::Identity;
use crate::identity::token::{Token, TokenError};
use crate::identity::token_source::TokenSource;
use crate::message::progress::WriteObserver;
use crate::quic;
use crate::quic::control::Control;
use crate::quic::error::{ConnectError, TunnelFault};
use crate::quic::exchange::ResponseLimits;
use crate::quic::wire::{Established, Wire};
use crate::session::{Authenticator, Login, Sessions};
use crate::system;
use crate::trust::known_fleets::KnownFleets;
use crate::trust::known_logs::KnownLogs;
use crate::trust::{KeyListNumbers, Trust, Untrusted};
use crate::url;

/// Configuration for a [`Client`].
#[derive(Clone)]
pub struct ClientConfig {
    /// The caller's identity.
    pub identity: Arc<Identity>,
    /// A token granted to that identity. Without a token or a session, a node responds with 511.
    pub token: Option<String>,
    /// Maximum size of one body in a response, in bytes.
    pub body_max: u64,
    /// Maximum size of a whole response, or of the unsealed part of a stream, in bytes. This much
    /// is buffered in memory.
    pub answer_max: u64,
    /// Time without a packet after which a connection counts as lost. The default and maximum is 30
    /// seconds. A node that disappears silently is detected no sooner, unless a
    /// [`Channel`](crate::Channel) reaches it at another address.
    pub idle_timeout: Duration,
    /// The last log checkpoint that this identity saw of each node. In memory by default.
    ///
    /// Do not share it between identities: a node could then link them to one user.
    pub logs: Arc<KnownLogs>,
    /// This identity's open sessions, used if `token` is `None`. In memory by default.
    ///
    /// Do not share it between identities.
    pub sessions: Arc<Sessions>,
    /// Credentials for automatic login. If set, the client opens a session when a node requires
    /// one, and then repeats the call.
    pub login: Option<Login>,
    /// The revoked nodes of each fleet. In memory by default.
    pub fleets: Arc<KnownFleets>,
}

impl ClientConfig {
    /// Creates a configuration for `identity` without a token. The limits admit the protocol's
    /// largest body plus additional layers.
    pub fn new(identity: Arc<Identity>) -> Self {
        Self {
            identity,
            token: None,
            body_max: limits::BODY_MAX,
            answer_max: RESPONSE_MAX,
            idle_timeout: IDLE_TIMEOUT,
            logs: Arc::default(),
            sessions: Arc::default(),
            login: None,
            fleets: Arc::default(),
        }
    }
}

impl fmt::Debug for ClientConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientConfig")
            .field("identity", &self.identity)
            .field("token", &self.token.as_ref().map(|_secret| "…"))
            .field("body_max", &self.body_max)
            .field("answer_max", &self.answer_max)
            .field("idle_timeout", &self.idle_timeout)
            .field("logs", &self.logs)
            .field("sessions", &self.sessions)
            .field("login", &self.login)
            .field("fleets", &self.fleets)
            .finish()
    }
}

/// A client that opens connections to nodes under one identity.
///
/// Two clients share no state that would let a node link them to the same user.
///
/// ```no_run
/// # use cmtp_client_core as cmtp_client;
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use std::sync::Arc;
///
/// use cmtp_client::{Client, ClientConfig, Identity, Request, Trust};
/// use cmtp_codec::Fqmn;
///
/// let identity = Arc::new(Identity::ephemeral()?);
/// let client = Client::new(ClientConfig { token: None, ..ClientConfig::new(identity) })?;
/// let connection =
///     client.connect("127.0.0.1:4433".parse()?, "localhost", Trust::FirstUse).await?;
/// let response = connection.call(Request::new(Fqmn::parse("0xS:echo")?)).await?;
/// println!("{}", response.status());
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Client {
    identity: Arc<Identity>,
    tokens: TokenSource,
    limits: ResponseLimits,
    idle_timeout: Duration,
    logs: Arc<KnownLogs>,
    sessions: Arc<Sessions>,
    login: Option<Login>,
    fleets: Arc<KnownFleets>,
    /// [IDY-7] A client is one persona, with its own connections, sockets, tickets and address
    /// tokens.
    tls: TlsSessions,
    endpoints: Mutex<Endpoints>,
    /// Tunnels that may still have datagrams to send.
    tunnels: Mutex<Vec<Weak<TunnelSocket>>>,
    is_udp_only: bool,
    /// Connections that may still be open.
    connections: Mutex<Vec<quinn::Connection>>,
    /// The highest key list number seen of each node: `[RCP-2]`.
    numbers: Arc<KeyListNumbers>,
    pub(crate) write_observer: Option<WriteObserver>,
}

/// One socket per address family, opened on first use.
#[derive(Debug, Default)]
struct Endpoints {
    v4: Option<Endpoint>,
    v6: Option<Endpoint>,
}

impl Client {
    /// Creates a client. It does not connect yet.
    ///
    /// # Errors
    /// [`TokenError`] if the token is invalid.
    pub fn new(config: ClientConfig) -> Result<Self, TokenError> {
        let ClientConfig {
            identity,
            token,
            body_max,
            answer_max,
            idle_timeout,
            logs,
            sessions,
            login,
            fleets,
        } = config;
        let initial = token.as_deref().map(Token::new).transpose()?;
        Ok(Self {
            identity,
            tokens: TokenSource::new(initial),
            limits: ResponseLimits { body_max, answer_max },
            idle_timeout: idle_timeout.min(IDLE_TIMEOUT),
            logs,
            sessions,
            login,
            fleets,
            tls: TlsSessions::new(),
            endpoints: Mutex::default(),
            tunnels: Mutex::default(),
            is_udp_only: false,
            connections: Mutex::default(),
            numbers: Arc::default(),
            write_observer: None,
        })
    }

    /// Makes the client use the token in the file at `path`, which it reads again every second and
    /// after a rejection. Running streams continue with the new token.
    ///
    /// While the file is missing or empty, the previous token stays in use. This has no effect
    /// unless `path` is a regular file now.
    #[must_use]
    pub fn with_token_file(mut self, path: &Path) -> Self {
        self.tokens.follow(path);
        self
    }

    /// Makes the client use only UDP, whatever `CMTP_TRANSPORT` says.
    #[must_use]
    pub fn without_tunnels(mut self) -> Self {
        self.is_udp_only = true;
        self
    }

    /// Connects to the node at the UDP socket `address`. `host` is the server name for the
    /// certificate authority check. Unlike [`Client::connect_to`], this never uses a tunnel.
    ///
    /// # Errors
    /// [`ConnectError`] if the peer is unreachable, does not speak CMTP, or does not satisfy
    /// `trust`.
    pub async fn connect(
        &self,
        address: SocketAddr,
        host: &str,
        trust: Trust,
    ) -> Result<Connection, ConnectError> {
        let host = host.to_owned();
        let address = Address { host, socket: address, has_alternatives: false, is_tunnel: false };
        let connection = self.connect_with(&address, trust, &HeadStart::none()).await?;
        connection.authenticator.resume_session().await;
        Ok(connection)
    }

    /// Connects to one address, and sends no request.
    pub(super) async fn connect_with(
        &self,
        address: &Address,
        trust: Trust,
        head_start: &HeadStart,
    ) -> Result<Connection, ConnectError> {
        let established = self.establish_with_fallback(address, trust, head_start).await?;
        let logs = Arc::clone(&self.logs);
        let numbers = Arc::clone(&self.numbers);
        let mut wire = Wire::new(established, self.limits, logs, numbers);
        wire.fleet = trust.fleet_of(&wire.keys());
        if let Some(fleet) = wire.fleet {
            self.fleets.admit(fleet, &wire.keys()).inspect_err(|_| wire.distrust())?;
        }
        if address.is_tunnel {
            wire.has_certified_host =
                Listener::of(&address.host, address.socket, trust).needs_certificate;
        } else {
            wire.mark_if_local()?;
        }
        let identity = &self.identity;
        let tokens = &self.tokens;
        let login = self.login.clone();
        let mut authenticator = Authenticator::new(wire, identity, tokens, &self.sessions, login)?;
        authenticator.write_observer = self.write_observer;
        authenticator.fleets = Arc::clone(&self.fleets);
        Ok(Connection::new(authenticator))
    }

    /// Resolves `host`, tries its addresses with staggered starts, and returns the first connection
    /// that succeeds. `host` may also list a cluster's members, as in [`NodeUrl`](crate::NodeUrl).
    ///
    /// If UDP gets no reply, a client with the feature `tunnel` also tries the node's HTTPS listener,
    /// through `HTTPS_PROXY` if that is set. `CMTP_TRANSPORT=udp` or `tcp` selects one of the two.
    ///
    /// # Errors
    /// As [`Client::connect`]. A trust error takes precedence over an unreachable address.
    pub async fn connect_to(
        self: &Arc<Self>,
        host: &str,
        port: u16,
        trust: Trust,
    ) -> Result<Connection, ConnectError> {
        let client = Arc::clone(self);
        let dialer = Dialer { client, host: host.to_owned(), port, trust, silent: None };
        Ok(dialer.dial().await?.connection)
    }

    /// Returns the caller's identity.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    pub(super) fn transport(&self) -> Result<Transport, ConnectError> {
        if self.is_udp_only {
            return Ok(Transport::Udp);
        }
        Ok(Transport::from_env()?.unwrap_or(Carrier::DEFAULT_TRANSPORT))
    }

    pub(crate) fn shared_identity(&self) -> Arc<Identity> {
        Arc::clone(&self.identity)
    }

    pub(crate) fn logs(&self) -> &KnownLogs {
        &self.logs
    }

    pub(crate) fn sessions(&self) -> &Sessions {
        &self.sessions
    }

    /// Closes all connections and waits until the close frames are sent. Call this before exiting.
    ///
    /// It does not wait for acknowledgements or for unfinished connection attempts. A node that
    /// misses the frame holds the connection until `idle-timeout`.
    pub async fn close(&self) {
        let code = quic::varint(CloseCode::NO_ERROR);
        let connections = std::mem::take(&mut *self.connections());
        let open = connections.into_iter().filter(|it| it.close_reason().is_none());
        let closed: Vec<_> = open
            .map(|connection| {
                let sent = connection.stats().udp_tx.datagrams;
                connection.close(code, b"");
                (connection, sent)
            })
            .collect();
        let endpoints = {
            let endpoints = self.endpoints.lock().unwrap_or_else(PoisonError::into_inner);
            [endpoints.v4.clone(), endpoints.v6.clone()]
        };
        for endpoint in endpoints.into_iter().flatten() {
            endpoint.close(code, b"");
        }
        // Let each connection's driver task send, including those of connections that were closed
        // just before.
        runtime::yield_now().await;
        let sending = async {
            for (connection, before) in closed {
                while connection.stats().udp_tx.datagrams <= before {
                    runtime::sleep(SEND_POLL).await;
                }
            }
            while self.has_unsent_datagrams() {
                runtime::sleep(SEND_POLL).await;
            }
        };
        // Give up if the operating system accepts no packets.
        let _elapsed = timeout(SEND_TIMEOUT, sending).await;
    }

    fn has_unsent_datagrams(&self) -> bool {
        self.tunnels().iter().filter_map(Weak::upgrade).any(|tunnel| !tunnel.is_flushed())
    }

    fn tunnels(&self) -> MutexGuard<'_, Vec<Weak<TunnelSocket>>> {
        self.tunnels.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn connections(&self) -> MutexGuard<'_, Vec<quinn::Connection>> {
        self.connections.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Connects, and retries once without resumption if a resumed TLS session may have failed the
    /// trust check.
    async fn establish_with_fallback(
        &self,
        address: &Address,
        trust: Trust,
        head_start: &HeadStart,
    ) -> Result<Established, ConnectError> {
        let ca_check = ca_check(address.socket, trust);
        let profile = self.tls.profile(ca_check)?;
        let established = self.establish(address, trust, head_start, &profile).await;
        // [IDY-9] If the key list lacks the certificate's key, the client MUST discard the session
        // and connect once without it. The node may have a new key.
        match established {
            Err(ConnectError::Untrusted(
                Untrusted::ForeignCertificate { .. } | Untrusted::NotVouched,
            )) if self.tls.forget(&profile) => {
                let profile = self.tls.profile(ca_check)?;
                self.establish(address, trust, head_start, &profile).await
            }
            established => established,
        }
    }

    async fn establish(
        &self,
        address: &Address,
        trust: Trust,
        head_start: &HeadStart,
        profile: &TlsProfile,
    ) -> Result<Established, ConnectError> {
        let mut transport = transport(self.idle_timeout);
        if address.has_alternatives && KEEP_ALIVE < self.idle_timeout / KEEP_ALIVES {
            transport.keep_alive_interval(Some(KEEP_ALIVE));
        }
        let host = url::without_zone(&address.host);
        if address.is_tunnel {
            let listener = Listener::of(host, address.socket, trust);
            let tunneling =
                Box::pin(self.establish_in_tunnel(&listener, transport, trust, profile));
            let established = timeout(TUNNEL_TIMEOUT, tunneling).await;
            return established.map_err(|_elapsed| listener.error(TunnelFault::TimedOut))?;
        }
        let address = address.socket;
        let config = profile.config(transport);
        let endpoint = match trust.fleet() {
            // A load balancer picks a node for each source port, so each dial needs its own.
            Some(_) => system::udp_endpoint(wildcard(address)).map_err(ConnectError::Socket)?,
            None => self.endpoint(address)?,
        };
        let mut connecting = endpoint.connect_with(config, address, host)?;
        let started = Instant::now();
        let replied = timeout(CONNECT_TIMEOUT, connecting.handshake_data()).await;
        replied.map_err(|_elapsed| explain_silence(address))?.map_err(handshake_error)?;
        head_start.note_reply();
        // The node has responded, so extend the timeout by the measured round-trip time.
        let limit = CONNECT_TIMEOUT + started.elapsed() * HANDSHAKE_ROUND_TRIPS;
        let authenticated =
            timeout(limit, self.authenticate(connecting, host, trust, profile)).await;
        authenticated.map_err(|_elapsed| ConnectError::Stalled { address })?
    }

    async fn establish_in_tunnel(
        &self,
        listener: &Listener<'_>,
        mut transport: TransportConfig,
        trust: Trust,
        profile: &TlsProfile,
    ) -> Result<Established, ConnectError> {
        tunnel::configure_transport(&mut transport);
        let Tunnel { connecting, socket } =
            Tunnel::open(listener, profile.config(transport)).await?;
        {
            let mut tunnels = self.tunnels();
            tunnels.retain(|it| it.strong_count() > 0);
            tunnels.push(Arc::downgrade(&socket));
        }
        match self.authenticate(connecting, listener.host, trust, profile).await {
            Err(ConnectError::Connection(ConnectionError::LocallyClosed)) => {
                Err(listener.error(TunnelFault::Closed))
            }
            established => established,
        }
    }

    /// Completes the handshake, and checks the node's keys against `trust`.
    async fn authenticate(
        &self,
        connecting: quinn::Connecting,
        host: &str,
        trust: Trust,
        profile: &TlsProfile,
    ) -> Result<Established, ConnectError> {
        let quic = connecting.await.map_err(handshake_error)?;
        let opened = Control::open(&quic).await;
        let (mut control, settings, mut keys) = opened.inspect_err(|error| error.close(&quic))?;
        let chain = quic.peer_identity();
        let chain = chain.and_then(|chain| chain.downcast::<Vec<CertificateDer<'static>>>().ok());
        let chain = chain.as_ref().map(|chain| chain.as_slice()).unwrap_or_default();
        let certificate = profile.verifier.certificate(chain, host);
        let mut seen = self.numbers.of(&keys.root);
        // Another connection has seen newer keys, so the node rotated them during this handshake
        // and sends the new list next.
        if seen.is_some_and(|seen| keys.number < seen)
            && let Ok(Ok(newer)) = timeout(NEWER_KEYS_TIMEOUT, control.keys()).await
        {
            keys = newer;
            seen = self.numbers.of(&keys.root);
        }
        let root = keys.root;
        let decided = trust.decide(keys, certificate, seen, clock::now());
        // Another connection may have received a newer list in the meantime.
        let decided = decided.and_then(|(keys, by)| {
            self.numbers.raise(&root, keys.number)?;
            Ok((keys, by))
        });
        match decided {
            Ok((keys, trusted_by)) => {
                let mut connections = self.connections();
                connections.retain(|it| it.close_reason().is_none());
                connections.push(quic.clone());
                Ok(Established {
                    quic,
                    control,
                    settings,
                    keys,
                    trusted_by,
                    credentials: Bytes::new(),
                })
            }
            Err(error) => {
                quic.close(quic::varint(CloseCode::UNTRUSTED), b"");
                Err(match (trust, error) {
                    (Trust::FleetNode { root, .. }, Untrusted::OtherNode { .. }) => {
                        ConnectError::NodeMissed { node: root }
                    }
                    _ => error.into(),
                })
            }
        }
    }

    fn endpoint(&self, address: SocketAddr) -> Result<Endpoint, ConnectError> {
        let mut endpoints = self.endpoints.lock().unwrap_or_else(PoisonError::into_inner);
        let slot = if address.is_ipv4() { &mut endpoints.v4 } else { &mut endpoints.v6 };
        if let Some(endpoint) = slot {
            return Ok(endpoint.clone());
        }
        let endpoint = system::udp_endpoint(wildcard(address)).map_err(ConnectError::Socket)?;
        *slot = Some(endpoint.clone());
        Ok(endpoint)
    }
}

/// Returns the local address from which to reach `address`.
fn wildcard(address: SocketAddr) -> SocketAddr {
    match address {
        SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
        SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
    }
}

/// Returns the error for an address that has not replied.
fn explain_silence(address: SocketAddr) -> ConnectError {
    // QUIC takes a failed send for a lost packet. Connecting a UDP socket looks up the route, and sends nothing.
    match UdpSocket::bind(wildcard(address)).map(|socket| socket.connect(address)) {
        Ok(Err(source)) => ConnectError::NoRoute { address, source },
        _ => ConnectError::TimedOut { address },
    }
}

fn handshake_error(error: ConnectionError) -> ConnectError {
    match error {
        ConnectionError::ConnectionClosed(close)
            if close.error_code == TransportErrorCode::CONNECTION_REFUSED =>
        {
            ConnectError::Refused
        }
        error => error.into(),
    }
}

/// Selects the certificate authority check for a connection to `address`.
const fn ca_check(address: SocketAddr, trust: Trust) -> CaCheck {
    match trust {
        Trust::Authorities => CaCheck::Required,
        // No authority attests a loopback address.
        Trust::FirstUse if !address.ip().is_loopback() => CaCheck::Optional,
        _ => CaCheck::Skip,
    }
}

pub(super) fn transport(idle_timeout: Duration) -> TransportConfig {
    let mut transport = cmtp_base::quic_transport();
    // [QUI-4] A node MUST NOT open bidirectional streams.
    transport.max_concurrent_bidi_streams(VarInt::from_u32(0));
    transport.max_concurrent_uni_streams(VarInt::from_u32(NODE_STREAMS));
    transport.stream_receive_window(VarInt::from_u32(STREAM_WINDOW));
    let millis = u32::try_from(idle_timeout.as_millis()).unwrap_or(u32::MAX);
    transport.max_idle_timeout(Some(VarInt::from_u32(millis).into()));
    // A slow service can leave the connection silent for up to `service-deadline` seconds.
    transport.keep_alive_interval(Some(idle_timeout / KEEP_ALIVES));
    transport
}

/// Poll interval and timeout for sending the close frames. Even a busy system sends within
/// milliseconds.
const SEND_POLL: Duration = Duration::from_millis(1);
const SEND_TIMEOUT: Duration = Duration::from_millis(250);
/// Four maximum-size bodies: enough for a response with several bodies, while memory stays bounded.
const RESPONSE_MAX: u64 = 4 * limits::BODY_MAX;
/// Timeout for a newer key list. A node announces new keys immediately.
const NEWER_KEYS_TIMEOUT: Duration = Duration::from_secs(1);
/// Time for the node's first reply. With quinn's initial RTT of 333 ms, lost initial packets are
/// retransmitted after about 1 and 3 seconds.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// [TUN-20] Time for a tunnel, from its TCP connection to the node's keys.
const TUNNEL_TIMEOUT: Duration = Duration::from_secs(limits::TUNNEL_HANDSHAKE_TIMEOUT);
/// After the node's first reply, its keys take at most one round trip. Two losses in a row add nine.
const HANDSHAKE_ROUND_TRIPS: u32 = 10;
/// The control stream, plus some streams of future types.
const NODE_STREAMS: u32 = 8;
/// Bytes that are buffered for a response which is not being read. They allow 50 MB/s at a round trip of 50 ms.
const STREAM_WINDOW: u32 = 2_500_000;
/// `idle-timeout` of chapter 15.
const IDLE_TIMEOUT: Duration = Duration::from_secs(limits::IDLE_TIMEOUT);
/// Keep-alive intervals in one idle timeout. This leaves time for a third PING after two are lost.
const KEEP_ALIVES: u32 = 4;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use cmtp_spec::binding;

    use super::*;
    use crate::testing::{FakeNode, NODE};

    #[tokio::test]
    async fn close_notifies_nodes_without_waiting_for_them() {
        let (node, silent) =
            (FakeNode::listen(NODE, binding::ALPN), UdpSocket::bind("127.0.0.1:0").unwrap());
        let identity = Arc::new(Identity::from_seed(&[2; 32]).unwrap());
        let client = Client::new(ClientConfig::new(identity)).unwrap();
        let connecting = client.connect(node.address(), "localhost", Trust::FirstUse);
        let (connection, (peer, _control)) = tokio::join!(connecting, node.greet());
        let _connection = connection.unwrap();
        let silent = silent.local_addr().unwrap();
        let attempt = client.connect(silent, "localhost", Trust::FirstUse);
        let (attempt, ()) = tokio::join!(attempt, client.close());
        attempt.unwrap_err();
        let endpoint = client.endpoint(silent).unwrap();
        assert!(endpoint.open_connections() > 0, "close did not wait for draining");
        assert_eq!(peer.close_code().await, CloseCode::NO_ERROR);
    }
}
