//! The QUIC endpoint: `cmtp-spec/spec/09-quic.md`.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use aws_lc_rs::{hkdf, hmac, rand};
use cmtp_base::enlarge_buffers;
use cmtp_base::tunnel::configure_transport;
use cmtp_codec::SignatureError;
use cmtp_server_core::pipeline::fault::code;
use cmtp_server_core::pipeline::unauthenticated::refusals::Reason;
use cmtp_server_core::quic::fair_queue::FairQueue;
use cmtp_server_core::quic::gate::Gate;
use cmtp_server_core::quic::state::window;
use cmtp_server_core::transport::Transport;
use cmtp_server_store::node_keys::NodeKeys;
use cmtp_spec::{CloseCode, binding};
use futures::future::BoxFuture;
use quinn::crypto::rustls::QuicServerConfig;
use quinn::{
    AsyncUdpSocket, BloomTokenLog, ConnectionError, Endpoint, EndpointConfig, IdleTimeout, Runtime,
    ServerConfig, TokioRuntime, TransportConfig, TransportErrorCode, ValidationTokenConfig, VarInt,
};
use quinn_proto::HashedConnectionIdGenerator;
use rcgen::{CertificateParams, KeyPair};
use rustls::crypto::aws_lc_rs::Ticketer;
use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use rustls::server::ProducesTickets;
use socket2::{Domain, Socket, Type};
use tokio::time::timeout;

use crate::Node;
use crate::listeners::connection_ids::EpochIds;
use crate::listeners::greeting::Greeting;

/// A node's QUIC endpoint.
pub struct Listener {
    endpoint: Endpoint,
    node: Arc<Node>,
    gate: Arc<Gate>,
    resumption: Resumption,
    queue: Arc<FairQueue>,
    /// The initial configuration for connections from an address that already has many.
    crowded: Arc<ServerConfig>,
    /// The keys of the initial certificate.
    certified: Arc<NodeKeys>,
}

/// A UDP socket of a node, bound and not yet served.
///
/// A [`Listener`] is tied to the runtime that creates it. Move this value to the serving thread
/// first, and call [`Bound::listen`] there.
pub struct Bound {
    socket: UdpSocket,
    entrance: Entrance,
}

/// A node, and the state that all of its listeners share.
#[derive(Clone)]
pub struct Entrance {
    node: Arc<Node>,
    gate: Arc<Gate>,
    resumption: Resumption,
}

impl Entrance {
    pub fn new(node: &Arc<Node>) -> Result<Self, ListenError> {
        let gate = Arc::new(Gate::new(node.pipeline().limits.clone()));
        Ok(Self { node: Arc::clone(node), gate, resumption: Resumption::new()? })
    }

    /// Starts listening on the current runtime. `epoch` is set on the leader of a cluster.
    pub fn listen(
        self,
        socket: Arc<dyn AsyncUdpSocket>,
        epoch: Option<u64>,
    ) -> Result<Listener, ListenError> {
        let Self { node, gate, resumption } = self;
        let keys = node.pipeline().iam.keys.get();
        let config = server_config(&keys, &node, &resumption, Transport::Udp)?;
        let crowded = crowded(&config, &node, Transport::Udp);
        let own = resetting(|purpose| keys.derived(purpose), epoch);
        let endpoint =
            Endpoint::new_with_abstract_socket(own, Some(config), socket, Arc::new(TokioRuntime));
        let endpoint = endpoint.map_err(ListenError::Socket)?;
        let queue = Arc::default();
        Ok(Listener { endpoint, node, gate, resumption, queue, crowded, certified: keys })
    }
}

impl Bound {
    /// Binds `count` sockets, at least one, to the same UDP address.
    ///
    /// The system assigns each client to a socket by its address. A client whose address changes
    /// may reach another socket, which does not know the connection and resets it.
    ///
    /// # Errors
    /// [`ListenError::Bind`] names the address.
    pub fn sockets(
        node: &Arc<Node>,
        listen: SocketAddr,
        count: usize,
    ) -> Result<Vec<Self>, ListenError> {
        let entrance = Entrance::new(node)?;
        let sockets = sockets(listen, count);
        let sockets = sockets.map_err(|source| ListenError::Bind { listen, source })?;
        let bound = |socket| Self { socket, entrance: entrance.clone() };
        Ok(sockets.into_iter().map(bound).collect())
    }

    /// Starts listening on the current runtime.
    ///
    /// # Errors
    /// Returns [`ListenError`] if TLS or the socket cannot be set up.
    pub fn listen(self) -> Result<Listener, ListenError> {
        enlarge_buffers(&self.socket);
        let socket = TokioRuntime.wrap_udp_socket(self.socket).map_err(ListenError::Socket)?;
        self.entrance.listen(socket, None)
    }
}

impl Listener {
    /// Binds the UDP address, and listens on the current runtime.
    ///
    /// # Errors
    /// Returns [`ListenError`] if the address cannot be bound or TLS cannot be set up.
    pub fn bind(node: Arc<Node>, listen: SocketAddr) -> Result<Self, ListenError> {
        let mut sockets = Bound::sockets(&node, listen, 1)?;
        sockets.pop().ok_or(ListenError::Socket(io::ErrorKind::NotFound.into()))?.listen()
    }

    /// Returns the bound address.
    ///
    /// # Errors
    /// Returns the system's error if the address cannot be read.
    pub fn address(&self) -> io::Result<SocketAddr> {
        self.endpoint.local_addr()
    }

    /// Serves connections until [`Listener::close`].
    pub async fn run(&self) {
        #[inline(never)]
        fn boxed(this: &Listener) -> BoxFuture<'_, ()> {
            Box::pin(this.accept_connections())
        }
        boxed(self).await;
    }

    async fn accept_connections(&self) {
        let pipeline = self.node.pipeline();
        let mut keys = pipeline.iam.keys.watch();
        // The keys may have been rotated since the listener was created.
        keys.mark_changed();
        let mut certified = Arc::clone(&self.certified);
        let mut crowded = Arc::clone(&self.crowded);
        loop {
            let incoming = tokio::select! {
                incoming = self.endpoint.accept() => incoming,
                // The listener owns the node, which owns the sender, so the channel cannot close.
                _never_closed = keys.changed() => {
                    let keys = Arc::clone(&keys.borrow_and_update());
                    if keys.tls_key() != certified.tls_key() {
                        crowded = self.renew(&keys).unwrap_or(crowded);
                    }
                    certified = keys;
                    continue;
                }
            };
            let Some(incoming) = incoming else { return };
            if pipeline.traffic.is_closed() {
                incoming.refuse();
                continue;
            }
            let entered = self.gate.admit(incoming, &crowded, &pipeline.unauthenticated);
            let Some((mut slot, connecting)) = entered else { continue };
            let pipeline = Arc::clone(pipeline);
            let queue = Arc::clone(&self.queue);
            let certified = Arc::clone(&certified);
            tokio::spawn(async move {
                // Boxed, so that the handshake does not enlarge the connection's task.
                let handshake = Box::pin(Greeting::handshake(&pipeline, connecting, &certified));
                let greeted = timeout(pipeline.limits.header_timeout, handshake).await;
                match greeted {
                    Ok(Ok(greeting)) => {
                        slot.end_handshake();
                        greeting.serve(pipeline, Transport::Udp, queue).await;
                    }
                    Ok(Err(error)) => {
                        tracing::debug!(%error, "handshake failed");
                        pipeline.unauthenticated.count_failed_handshake(failure_reason(&error));
                    }
                    Err(_elapsed) => {
                        pipeline.unauthenticated.count_failed_handshake(Reason::Handshake);
                    }
                }
            });
        }
    }

    /// Switches new connections to the current TLS key. Returns the configuration for crowded
    /// addresses.
    fn renew(&self, keys: &NodeKeys) -> Option<Arc<ServerConfig>> {
        // A resumed session would still use the old certificate, so invalidate all tickets.
        let resumption = self.resumption.with_new_ticket_key();
        let config = resumption
            .and_then(|resumption| server_config(keys, &self.node, &resumption, Transport::Udp));
        let error = |error: &_| tracing::error!(%error, "cannot renew the TLS certificate; new connections get the old one");
        let config = config.inspect_err(error).ok()?;
        let crowded = crowded(&config, &self.node, Transport::Udp);
        self.endpoint.set_server_config(Some(config));
        Some(crowded)
    }

    /// Stops accepting connections and requests, and waits up to `timeout` for the requests in
    /// progress. [`Node::stop_delay`] passes first.
    ///
    /// Returns the number that did not finish.
    pub async fn drain(&self, timeout: Duration) -> usize {
        let traffic = &self.node.pipeline().traffic;
        traffic.delay_stop(self.node.stop_delay()).await;
        let left = traffic.drain(timeout).await;
        if traffic.has_dropped_peer.load(Ordering::Acquire) {
            // [GRP-14] It may be a group's member that still runs its jobs.
            tracing::info!("the stop has not waited for a client that is silent");
        } else if left == 0 {
            self.node.forget_stream_ends();
        }
        left
    }

    /// Closes all connections and the node's tunnels, and gives the peers a moment to learn of it.
    pub async fn close(&self) {
        close_now(self);
        // A connection stays for three of its round trips, whose length its client controls.
        let idle = timeout(CLOSE_TIMEOUT, self.endpoint.wait_idle());
        let _slow_ones_remain = tokio::join!(idle, self.node.tunnels.close());
    }
}

/// Closes all connections, without waiting.
pub fn close_now(listener: &Listener) {
    listener.endpoint.close(VarInt::from(code(CloseCode::NO_ERROR)), b"the node is stopping");
}

/// An error that prevents a node from listening.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ListenError {
    /// The address cannot be bound.
    #[error(
        "can't listen on {listen}: {source}; choose another address with --listen (port 0 selects a free port)"
    )]
    Bind {
        /// The address.
        listen: SocketAddr,
        /// The system's error.
        source: io::Error,
    },
    /// A bound socket cannot be used.
    #[error("UDP socket: {0}")]
    Socket(#[source] io::Error),
    /// The TLS key cannot be created.
    #[error("TLS key: {0}")]
    Key(#[from] SignatureError),
    /// The certificate cannot be created.
    #[error("TLS certificate: {0}")]
    Certificate(#[from] rcgen::Error),
    /// TLS cannot be configured.
    #[error("TLS: {0}")]
    Tls(#[from] rustls::Error),
    /// TLS lacks the cipher suite that QUIC needs.
    #[error("TLS: {0}")]
    Cipher(#[from] quinn::crypto::rustls::NoInitialCipherSuite),
}

/// Binds sockets to one address.
pub fn sockets(listen: SocketAddr, count: usize) -> io::Result<Vec<UdpSocket>> {
    let first = UdpSocket::bind(listen)?;
    if count <= 1 {
        return Ok(vec![first]);
    }
    // The exclusive bind proved the address free. `SO_REUSEPORT` alone could share it with another
    // node.
    let address = first.local_addr()?;
    drop(first);
    let shared = |_| {
        let socket = Socket::new(Domain::for_address(address), Type::DGRAM, None)?;
        socket.set_reuse_port(true)?;
        socket.bind(&address.into())?;
        Ok(socket.into())
    };
    (0..count).map(shared).collect()
}

/// Returns the reason under which a failed handshake is counted.
pub(super) fn failure_reason(error: &ConnectionError) -> Reason {
    match error {
        ConnectionError::TransportError(error)
            if error.code == TransportErrorCode::crypto(NO_APPLICATION_PROTOCOL) =>
        {
            Reason::Alpn
        }
        _ => Reason::Handshake,
    }
}

pub(super) fn server_config(
    keys: &NodeKeys,
    node: &Node,
    resumption: &Resumption,
    transport: Transport,
) -> Result<ServerConfig, ListenError> {
    let limits = &node.pipeline().limits;
    let pkcs8 = PrivatePkcs8KeyDer::from(keys.tls_pkcs8()?);
    // [QUI-3] The certificate holds one of the node's TLS keys as an Ed25519 key; clients know it
    // by the key.
    let certificate = CertificateParams::new(vec!["cmtp.invalid".to_owned()])?
        .self_signed(&KeyPair::try_from(&pkcs8)?)?;
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let mut tls = rustls::ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_no_client_auth()
        .with_single_cert(vec![certificate.der().clone()], PrivateKeyDer::Pkcs8(pkcs8))?;
    // [QUI-1] Both sides MUST negotiate the ALPN `cmtp/0`, or `cmtp-peer/0` for a link.
    tls.alpn_protocols = match transport {
        Transport::Udp => [binding::ALPN, binding::PEER_ALPN].map(Vec::from).into(),
        // Links between nodes use no tunnels.
        Transport::Tunnel => vec![binding::ALPN.into()],
    };
    // [QUI-2] 0-RTT data MUST NOT be accepted.
    tls.max_early_data_size = 0;
    tls.ticketer = Arc::clone(&resumption.ticketer);
    let crypto = Arc::new(QuicServerConfig::try_from(tls)?);
    let mut config = ServerConfig::new(crypto, resumption.token_key.clone());
    config.validation_token_config(resumption.address_tokens());
    config.transport_config(Arc::new(transport_config(node, transport)));
    // Attempts are queued only until the accept loop takes them, and it never waits for a peer.
    config.max_incoming(usize::try_from(limits.handshakes_max).unwrap_or(usize::MAX));
    config.incoming_buffer_size(INCOMING_BUFFER);
    config.incoming_buffer_size_total(limits.handshakes_max.saturating_mul(INCOMING_BUFFER));
    Ok(config)
}

/// Adapts `config` for an address with many connections: one request stream until a token is
/// accepted.
pub(super) fn crowded(
    config: &ServerConfig,
    node: &Node,
    transport: Transport,
) -> Arc<ServerConfig> {
    let mut config = config.clone();
    let mut transport = transport_config(node, transport);
    transport.max_concurrent_bidi_streams(VarInt::from(1_u32));
    config.transport_config(Arc::new(transport));
    Arc::new(config)
}

/// The keys for TLS tickets and address tokens, which shorten a returning client's handshake. All
/// of the node's sockets share them.
///
/// [IDY-10] Tickets and address tokens hold only TLS session keys, an IP address and a time.
/// Neither identifies a caller.
#[derive(Clone)]
pub(super) struct Resumption {
    /// Clients store their sessions in tickets, so sessions use no memory on the node.
    ticketer: Arc<dyn ProducesTickets>,
    token_key: Arc<hkdf::Prk>,
    used: Arc<BloomTokenLog>,
}

impl Resumption {
    pub(super) fn new() -> Result<Self, ListenError> {
        let mut secret = [0; 32];
        rand::fill(&mut secret).map_err(|_no_entropy| SignatureError::Mismatch)?;
        let token_key = hkdf::Salt::new(hkdf::HKDF_SHA256, &[]).extract(&secret);
        Ok(Self {
            ticketer: Ticketer::new()?,
            token_key: Arc::new(token_key),
            used: Arc::new(BloomTokenLog::new_expected_items(USED_TOKENS_BYTES, USED_TOKENS)),
        })
    }

    /// Returns a copy with a new ticket key, so that no existing session can be resumed.
    fn with_new_ticket_key(&self) -> Result<Self, ListenError> {
        Ok(Self { ticketer: Ticketer::new()?, ..self.clone() })
    }

    fn address_tokens(&self) -> ValidationTokenConfig {
        let mut config = ValidationTokenConfig::default();
        config.sent(ADDRESS_TOKENS).lifetime(ADDRESS_TOKEN_LIFETIME).log(self.used.clone());
        config
    }
}

/// Returns an endpoint configuration whose keys come from `derived`, so that they survive a restart.
///
/// A client then gets a stateless reset at once (RFC 9000 section 10.3), instead of waiting for
/// `idle-timeout`.
pub fn resetting(derived: impl Fn(&str) -> [u8; 32], epoch: Option<u64>) -> EndpointConfig {
    let reset = derived("stateless reset");
    let mut config = EndpointConfig::new(Arc::new(hmac::Key::new(hmac::HMAC_SHA256, &reset)));
    let [a, b, c, d, e, f, g, h, ..] = derived("connection ids");
    let ids = u64::from_be_bytes([a, b, c, d, e, f, g, h]);
    config.cid_generator(move || {
        let hashed = HashedConnectionIdGenerator::from_key(ids);
        match epoch {
            Some(epoch) => Box::new(EpochIds { epoch, hashed }),
            None => Box::new(hashed),
        }
    });
    // After a restart, all clients need a reset at once. Only ids that this node issued get one,
    // and it is smaller than the packet that caused it.
    config.min_reset_interval(Duration::ZERO);
    config
}

fn transport_config(node: &Node, kind: Transport) -> TransportConfig {
    let limits = &node.pipeline().limits;
    let mut transport = cmtp_base::quic_transport();
    // [LIM-4] At most `request-streams` request streams are open at a time.
    let streams = limits.request_streams.min(limits.stranger_streams);
    // Raised once a token is accepted, like the windows.
    transport.max_concurrent_bidi_streams(window(streams));
    transport.max_concurrent_uni_streams(VarInt::from(CLIENT_UNI_STREAMS));
    transport.max_idle_timeout(IdleTimeout::try_from(limits.idle_timeout).ok());
    if kind == Transport::Tunnel {
        configure_transport(&mut transport);
        // [TUN-15] A browser delays the timers of a hidden tab.
        transport.keep_alive_interval(Some(limits.idle_timeout / 3));
    }
    if node.is_member() {
        // [CLU-28] A client should leave a dead member soon, because the others go on.
        let idle = limits.idle_timeout.min(MEMBER_IDLE_TIMEOUT);
        transport
            .max_idle_timeout(IdleTimeout::try_from(idle).ok())
            .keep_alive_interval(Some(idle / 3));
    }
    transport.stream_receive_window(window(limits.stream_window));
    // Raised once a token is accepted.
    transport.receive_window(window(limits.stranger_window));
    transport.send_window(limits.stranger_window);
    transport.datagram_receive_buffer_size(None);
    transport.datagram_send_buffer_size(0);
    transport
}

/// Time for the close of the connections to leave.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
const MEMBER_IDLE_TIMEOUT: Duration = Duration::from_secs(6);
/// One token for the next connection, which in turn gets another.
const ADDRESS_TOKENS: u32 = 1;
/// The same as the lifetime of a TLS ticket.
const ADDRESS_TOKEN_LIFETIME: Duration = Duration::from_secs(12 * 60 * 60);
/// Size of the two Bloom filters of used tokens together. With [`USED_TOKENS`] tokens per lifetime,
/// about one in 4,500 is a false positive, and its client must prove its address.
const USED_TOKENS_BYTES: usize = 1 << 20;
const USED_TOKENS: u64 = 200_000;
/// One control stream, plus spare streams for future stream types.
const CLIENT_UNI_STREAMS: u32 = 4;
/// Bytes buffered per pending attempt: twice the rest of a two-datagram ClientHello.
const INCOMING_BUFFER: u64 = 4 * 1200;
/// TLS alert `no_application_protocol` (RFC 7301).
const NO_APPLICATION_PROTOCOL: u8 = 120;
