//! The port on which a cluster member takes clients, whatever its role.

use std::collections::HashMap;
use std::future::poll_fn;
use std::io::{self, IoSliceMut};
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cmtp_base::enlarge_buffers;
use cmtp_server_node::listeners::connection_ids::ID_LENGTH;
use cmtp_server_node::listeners::leased_socket::LeasedSocket;
use cmtp_server_node::listeners::quic::{Entrance, ListenError, close_now, resetting, sockets};
use cmtp_server_store::cluster::{Epoch, Peer};
use cmtp_server_store::node_keys::NodeKeys;
use futures::future::BoxFuture;
use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, Endpoint, EndpointConfig, Runtime, ServerConfig, TokioRuntime};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::quic::epoch_socket::EpochSocket;
use crate::quic::member::MemberPort;
use crate::quic::relay::{Datagram, RelayHub};

/// One of a member's sockets for clients, bound and not yet served.
///
/// Move it to the thread that is to serve it, and call [`ClientPort::run`] there.
pub struct ClientPort {
    socket: UdpSocket,
    duty: watch::Receiver<Duty>,
    members: MemberPort,
    /// Set for one socket of each member, which then also serves the followers' clients.
    hub: Option<Arc<RelayHub>>,
    /// Any configuration, since no handshake completes with it.
    refusing: ServerConfig,
}

/// The way in which a member currently treats its clients.
#[derive(Clone)]
pub(crate) enum Duty {
    Serve(Entrance, Epoch),
    Relay(Peer),
    /// Leave their datagrams in the socket, because a leader is expected soon.
    Hold,
    /// Reject new connections, so that clients try another member.
    Refuse,
    /// End the relayed connections with these keys, and close the port.
    Stop(Arc<NodeKeys>),
}

/// The start of the last datagram of each relayed connection.
///
/// A client that is waiting for a response sends nothing, and would notice a lost leader only by
/// its idle timeout. Replaying the datagram makes the new leader send a stateless reset.
#[derive(Default)]
struct RecentClients(HashMap<(SocketAddr, [u8; ID_LENGTH]), Datagram>);

impl ClientPort {
    /// Binds `count` sockets, at least one, to the same UDP address.
    pub(crate) fn bind(
        listen: SocketAddr,
        count: usize,
        duty: &watch::Receiver<Duty>,
        members: &MemberPort,
        hub: &Arc<RelayHub>,
        refusing: &ServerConfig,
    ) -> Result<Vec<Self>, ListenError> {
        let sockets =
            sockets(listen, count).map_err(|source| ListenError::Bind { listen, source })?;
        let mut hub = Some(Arc::clone(hub));
        let port = |socket| {
            let (duty, members, refusing) = (duty.clone(), members.clone(), refusing.clone());
            Self { socket, duty, members, hub: hub.take(), refusing }
        };
        Ok(sockets.into_iter().map(port).collect())
    }

    /// Returns the bound address.
    ///
    /// # Errors
    /// Returns the system's error if the address cannot be read.
    pub fn address(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    /// Serves or relays clients on the current runtime, until the member stops.
    ///
    /// # Errors
    /// Returns [`ListenError`] if TLS or the socket cannot be set up.
    pub async fn run(self) -> Result<(), ListenError> {
        #[inline(never)]
        fn boxed(this: ClientPort) -> BoxFuture<'static, Result<(), ListenError>> {
            Box::pin(this.follow_duty())
        }
        boxed(self).await
    }

    async fn follow_duty(self) -> Result<(), ListenError> {
        let Self { socket, mut duty, members, hub, refusing } = self;
        enlarge_buffers(&socket);
        let socket = TokioRuntime.wrap_udp_socket(socket).map_err(ListenError::Socket)?;
        let lend = |hub, replay| EpochSocket::new(Arc::clone(&socket), hub, replay);
        let mut recent = RecentClients::default();
        loop {
            let current = duty.borrow_and_update().clone();
            let changed = duty.changed();
            let changed = match current {
                Duty::Serve(entrance, epoch) => {
                    let lent = lend(hub.clone(), recent.take());
                    let leased = LeasedSocket::new(lent.clone(), Some(epoch.clone()));
                    let listener = entrance.listen(leased.clone(), Some(epoch.number()))?;
                    let changed = until(changed, listener.run()).await;
                    close_now(&listener);
                    leased.release();
                    lent.release();
                    changed
                }
                Duty::Relay(leader) => {
                    until(changed, keep_relaying(&socket, &members, &leader, &mut recent)).await
                }
                Duty::Hold => changed.await,
                Duty::Refuse => {
                    let lent = lend(None, Vec::new());
                    let endpoint = endpoint(EndpointConfig::default(), &refusing, &lent)?;
                    let changed = until(changed, refuse(&endpoint)).await;
                    lent.release();
                    changed
                }
                Duty::Stop(keys) => {
                    let config = resetting(|purpose| keys.derived(purpose), Some(u64::MAX));
                    let endpoint = endpoint(config, &refusing, &lend(None, recent.take()))?;
                    until(sleep(LAST_DATAGRAMS), refuse(&endpoint)).await;
                    return Ok(());
                }
            };
            if changed.is_err() {
                return Ok(());
            }
        }
    }
}

/// Runs `work` until `end` resolves, and returns the result of that.
async fn until<T>(end: impl Future<Output = T>, work: impl Future) -> T {
    let work = async {
        work.await;
        std::future::pending().await
    };
    tokio::select! {
        biased;
        result = end => result,
        never = work => never,
    }
}

fn endpoint(
    config: EndpointConfig,
    server: &ServerConfig,
    socket: &Arc<EpochSocket>,
) -> Result<Endpoint, ListenError> {
    let (server, runtime) = (Some(server.clone()), Arc::new(TokioRuntime));
    Endpoint::new_with_abstract_socket(config, server, socket.clone(), runtime)
        .map_err(ListenError::Socket)
}

async fn refuse(endpoint: &Endpoint) {
    while let Some(incoming) = endpoint.accept().await {
        incoming.refuse();
    }
}

/// Relays datagrams between the socket and `leader`. Never returns.
async fn keep_relaying(
    socket: &Arc<dyn AsyncUdpSocket>,
    members: &MemberPort,
    leader: &Peer,
    recent: &mut RecentClients,
) {
    loop {
        if let Err(error) = relay(socket, members, leader, recent).await {
            tracing::debug!(%error, "the relay to the leader has ended");
        }
        sleep(RELAY_RETRY).await;
    }
}

async fn relay(
    socket: &Arc<dyn AsyncUdpSocket>,
    members: &MemberPort,
    leader: &Peer,
    recent: &mut RecentClients,
) -> io::Result<()> {
    let (mut send, mut recv) = members.relay(leader).await?;
    let upstream = async {
        let mut frames = Vec::new();
        recent.0.values().for_each(|datagram| datagram.put(&mut frames));
        let mut buffer = vec![0; RECEIVE_BYTES];
        loop {
            send.write_chunk(std::mem::take(&mut frames).into()).await?;
            let (mut buffers, mut meta) = ([IoSliceMut::new(&mut buffer)], [RecvMeta::default()]);
            poll_fn(|context| socket.poll_recv(context, &mut buffers, &mut meta)).await?;
            let [RecvMeta { addr: client, len, stride, dst_ip: local, .. }] = meta;
            for payload in buffer[..len].chunks(stride.max(1)).map(Bytes::copy_from_slice) {
                let datagram = Datagram { client, local, payload };
                datagram.put(&mut frames);
                recent.remember(datagram);
            }
        }
    };
    let downstream = async {
        let mut poller = Arc::clone(socket).create_io_poller();
        loop {
            let Datagram { client: destination, local: src_ip, payload } =
                Datagram::read(&mut recv).await?;
            let transmit =
                Transmit { destination, ecn: None, contents: &payload, segment_size: None, src_ip };
            poll_fn(|context| poller.as_mut().poll_writable(context)).await?;
            // The leader's QUIC recovers from a lost datagram.
            let _dropped = socket.try_send(&transmit);
        }
    };
    tokio::select! {
        result = upstream => result,
        result = downstream => result,
    }
}

impl RecentClients {
    fn remember(&mut self, datagram: Datagram) {
        let Some((first, rest)) = datagram.payload.split_first() else { return };
        // Only a packet with a short header belongs to an established connection.
        let Some(&id) = rest.first_chunk().filter(|_| first & LONG_HEADER == 0) else { return };
        if self.0.len() >= CLIENTS_MAX {
            // Live connections come back with their next keep-alive.
            self.0.clear();
        }
        self.0.entry((datagram.client, id)).or_insert_with(|| {
            let start = &datagram.payload[..datagram.payload.len().min(REPLAY_BYTES)];
            Datagram { payload: Bytes::copy_from_slice(start), ..datagram }
        });
    }

    fn take(&mut self) -> Vec<Datagram> {
        self.0.drain().map(|(_, datagram)| datagram).collect()
    }
}

/// The bit of a QUIC packet's first byte that marks a long header.
const LONG_HEADER: u8 = 0x80;
/// Enough for a stateless reset, which must be smaller than the packet that it responds to.
const REPLAY_BYTES: usize = 48;
const CLIENTS_MAX: usize = 16_384;
/// The most that one read returns, even if the system has merged datagrams.
const RECEIVE_BYTES: usize = 1 << 16;
const RELAY_RETRY: Duration = Duration::from_millis(100);
/// Time for the last closes and resets to leave.
const LAST_DATAGRAMS: Duration = Duration::from_millis(50);
