//! The QUIC endpoints of tunnels: `cmtp-spec/spec/44-tunnel.md`.
//!
//! The HTTPS listener makes the WebSocket. Each tunnel gets an endpoint of its own, for one connection.

mod address;

use std::future::pending;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use cmtp_base::tunnel::{TunnelSocket, configure_endpoint};
use cmtp_server_core::config::{Config, has_tunnel};
use cmtp_server_core::limits::Limits;
use cmtp_server_core::pipeline::fault::code;
use cmtp_server_core::pipeline::unauthenticated::refusals::Reason;
use cmtp_server_core::quic::fair_queue::FairQueue;
use cmtp_server_core::quic::gate::{ConnectionSlot, Gate};
use cmtp_server_core::transport::Transport;
use cmtp_server_store::cluster::Epoch;
use cmtp_server_store::node_keys::NodeKeys;
use cmtp_spec::{CloseCode, limits};
use parking_lot::Mutex;
use quinn::{
    Connecting, ConnectionError, Endpoint, EndpointConfig, ServerConfig, Side, TokioRuntime, VarInt,
};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio::time::timeout;

use self::address::TunnelAddress;
use crate::Node;
use crate::listeners::greeting::Greeting;
use crate::listeners::leased_socket::LeasedSocket;
use crate::listeners::quic::{ListenError, Resumption, crowded, failure_reason, server_config};

/// The state that all tunnels of a node share.
pub(crate) struct Tunnels {
    /// [TUN-13] Not the gate of the UDP port, so that full tunnels leave that to the operator.
    gate: Arc<Gate>,
    queue: Arc<FairQueue>,
    /// The address of the node's UDP port.
    own: IpAddr,
    configs: Mutex<Option<Arc<ServerConfigs>>>,
    /// Each tunnel has a receiver, and closes at the next change.
    closing: watch::Sender<()>,
    /// Set on the leader of a cluster.
    pub(crate) epoch: Option<Epoch>,
}

/// The QUIC configurations for one TLS key.
struct ServerConfigs {
    certified: Arc<NodeKeys>,
    usual: ServerConfig,
    /// For an address that already has many connections.
    crowded: Arc<ServerConfig>,
}

/// A tunnel that the node has admitted, and counts against its limits.
pub struct Tunnel {
    node: Arc<Node>,
    address: TunnelAddress,
    slot: ConnectionSlot,
    configs: Arc<ServerConfigs>,
    closing: watch::Receiver<()>,
}

/// The reason that a node does not admit a tunnel. The client gets the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TunnelRejection {
    #[error("there is no tunnel here; the node's operator can open one with --tunnel")]
    Off,
    #[error("the node is stopping")]
    Stopping,
    #[error("this member has lost contact with its cluster")]
    NoLease,
    #[error("the node has too many connections, in all or from this address")]
    Full,
    #[error("this address has sent too many invalid tokens")]
    BadTokens,
    #[error("the node cannot set up TLS")]
    Tls,
}

impl Tunnels {
    pub(crate) fn new(config: &Config, limits: Limits) -> Self {
        Self {
            gate: Arc::new(Gate::new(limits)),
            queue: Arc::default(),
            own: config.listen.ip(),
            configs: Mutex::default(),
            closing: watch::Sender::new(()),
            epoch: None,
        }
    }

    /// Closes the open tunnels, without waiting.
    pub(crate) fn close_now(&self) {
        self.closing.send_replace(());
    }

    /// Closes the open tunnels, and waits until their clients have been notified.
    pub(crate) async fn close(&self) {
        self.close_now();
        let _unstarted_ones_remain = timeout(2 * FLUSH_TIMEOUT, self.closing.closed()).await;
    }

    /// Returns the configurations for the node's current TLS key.
    fn configs(&self, node: &Node) -> Result<Arc<ServerConfigs>, ListenError> {
        let mut cached = self.configs.lock();
        let certified = node.pipeline().iam.keys.get();
        let is_current = |it: &&Arc<ServerConfigs>| it.certified.tls_key() == certified.tls_key();
        if let Some(configs) = cached.as_ref().filter(is_current) {
            return Ok(Arc::clone(configs));
        }
        // A ticket must not outlive its certificate, and a tunnel must not validate an address for UDP.
        let mut usual = server_config(&certified, node, &Resumption::new()?, Transport::Tunnel)?;
        usual.max_incoming(1).migration(false);
        let crowded = crowded(&usual, node, Transport::Tunnel);
        Ok(Arc::clone(cached.insert(Arc::new(ServerConfigs { certified, usual, crowded }))))
    }

    async fn epoch_ended(&self) {
        match &self.epoch {
            Some(epoch) => epoch.ended().await,
            None => pending().await,
        }
    }
}

impl Tunnel {
    /// Admits a tunnel of the HTTP client at the address `client`.
    pub fn admit(node: &Arc<Node>, client: IpAddr) -> Result<Self, TunnelRejection> {
        let tunnels = &node.tunnels;
        let pipeline = node.pipeline();
        // Before the checks, so that a reload or a stop after them closes this tunnel too.
        let closing = tunnels.closing.subscribe();
        if !has_tunnel(&pipeline.live().config) {
            return Err(TunnelRejection::Off);
        }
        if pipeline.traffic.is_closed() {
            return Err(TunnelRejection::Stopping);
        }
        if tunnels.epoch.as_ref().is_some_and(|epoch| !epoch.has_lease()) {
            return Err(TunnelRejection::NoLease);
        }
        let address = TunnelAddress::new(client, tunnels.own);
        // [TUN-13] TCP has validated the address.
        let slot = match tunnels.gate.reserve(address.ip(), true, &pipeline.unauthenticated) {
            Ok(slot) => slot,
            Err(Reason::BadAddress) => return Err(TunnelRejection::BadTokens),
            Err(_limit) => return Err(TunnelRejection::Full),
        };
        let configs = tunnels.configs(node).map_err(|error| {
            tracing::error!(%error, "cannot accept tunnels");
            TunnelRejection::Tls
        })?;
        Ok(Self { node: Arc::clone(node), address, slot, configs, closing })
    }

    /// Serves one QUIC connection in the WebSocket on `stream`, until either of them ends.
    pub async fn serve(self, stream: impl AsyncRead + AsyncWrite + Unpin) {
        let Self { node, address, slot, configs, mut closing } = self;
        let socket = TunnelSocket::new((Ipv4Addr::UNSPECIFIED, 0).into(), address.peer());
        let leased = LeasedSocket::new(socket.clone(), node.tunnels.epoch.clone());
        let config = if slot.is_crowded() { &*configs.crowded } else { &configs.usual };
        let endpoint = match endpoint(config, &leased) {
            Ok(endpoint) => endpoint,
            Err(error) => return tracing::error!(%error, "cannot serve a tunnel"),
        };
        let close = || endpoint.close(VarInt::from(code(CloseCode::NO_ERROR)), CLOSE_REASON);
        let serving = async {
            tokio::select! {
                () = serve_connection(&node, &endpoint, slot, &configs) => {}
                () = node.tunnels.epoch_ended() => {}
                // The node owns the sender, so the channel cannot close.
                _never_closed = closing.changed() => {}
            }
            close();
            leased.release();
            let flushing = async {
                endpoint.wait_idle().await;
                socket.close();
                pending::<()>().await;
            };
            // [TUN-14] A client that reads nothing must not keep its tunnel.
            let _elapsed = timeout(FLUSH_TIMEOUT, flushing).await;
        };
        tokio::select! {
            biased;
            carried = socket.carry_websocket(stream, Side::Server) => {
                if let Err(error) = carried {
                    tracing::debug!(%error, from = %address.ip(), "a tunnel has failed");
                }
            }
            () = serving => {}
        }
        // [TUN-6]
        close();
    }
}

/// [TUN-11] Returns whether `new` may reject a tunnel that `old` has admitted.
pub(crate) fn admits_fewer(old: &Config, new: &Config) -> bool {
    let cors = |config: &Config| config.https.clone().unwrap_or_default().cors;
    let origins = cors(new);
    !has_tunnel(new)
        || cors(old).iter().any(|it| !origins.contains(it))
        || old.public_hosts().any(|host| new.public_hosts().all(|it| it != host))
}

fn endpoint(config: &ServerConfig, socket: &Arc<LeasedSocket>) -> io::Result<Endpoint> {
    // New keys. With those of the UDP port, this endpoint would give out the stateless resets of that port's
    // connections (RFC 9000 section 21.11).
    let mut own = EndpointConfig::default();
    configure_endpoint(&mut own);
    let runtime = Arc::new(TokioRuntime);
    Endpoint::new_with_abstract_socket(own, Some(config.clone()), socket.clone(), runtime)
}

/// Serves the one connection of `endpoint`, and returns once that is closed.
async fn serve_connection(
    node: &Node,
    endpoint: &Endpoint,
    mut slot: ConnectionSlot,
    configs: &ServerConfigs,
) {
    let pipeline = Arc::clone(node.pipeline());
    let handshake = async {
        Greeting::handshake(node.pipeline(), accept_one(endpoint).await?, &configs.certified).await
    };
    // [TUN-14]
    let greeting = match timeout(HANDSHAKE_TIMEOUT, handshake).await {
        Ok(Ok(greeting)) => greeting,
        Ok(Err(error)) => {
            tracing::debug!(%error, "handshake failed in a tunnel");
            return pipeline.unauthenticated.count_failed_handshake(failure_reason(&error));
        }
        Err(_elapsed) => return pipeline.unauthenticated.count_failed_handshake(Reason::Handshake),
    };
    slot.end_handshake();
    let connection = greeting.connection.clone();
    let queue = Arc::clone(&node.tunnels.queue);
    // [JRN-2] A task of its own, because its exchanges outlive the tunnel.
    tokio::spawn(async move {
        greeting.serve(pipeline, Transport::Tunnel, queue).await;
        drop(slot);
    });
    connection.closed().await;
}

/// [TUN-14] Accepts the first connection of `endpoint`, and no other.
async fn accept_one(endpoint: &Endpoint) -> Result<Connecting, ConnectionError> {
    let incoming = endpoint.accept().await.ok_or(ConnectionError::LocallyClosed)?;
    let connecting = incoming.accept()?;
    endpoint.set_server_config(None);
    Ok(connecting)
}

const CLOSE_REASON: &[u8] = b"the node has closed the tunnel";
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(limits::TUNNEL_HANDSHAKE_TIMEOUT);
/// Time for the close of a connection to leave.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
