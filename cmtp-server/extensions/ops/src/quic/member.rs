//! The member port, on which the members of a cluster and their operators talk to each other. See
//! `cmtp-spec/spec/31-cluster.md`.
//!
//! Both sides authenticate with a member key. Each request has a stream of its own, and each kind of
//! traffic a connection, so that a large transfer cannot hold up votes and pings.

mod accept;
mod strangers;
mod tls;
mod unknown;

use std::collections::HashMap;
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes};
use cmtp_base::enlarge_buffers;
use cmtp_server_store::cluster::{Lane, Peer, Transport};
use cmtp_spec::binding;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use quinn::{ClientConfig, Connection, Endpoint, RecvStream, SendStream, TokioRuntime};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::runtime::Handle;
use tokio::time::timeout;

pub(crate) use crate::quic::member::accept::{MemberHandler, MemberRequest};
pub(crate) use crate::quic::member::tls::MemberTls;

/// A QUIC endpoint with a member key. Clones share it.
#[derive(Clone)]
pub(crate) struct MemberPort {
    endpoint: Endpoint,
    client: ClientConfig,
    links: Arc<Mutex<HashMap<LinkKey, Link>>>,
    runtime: Handle,
}

/// The address and the key of a member, and the kind of traffic.
type LinkKey = (String, String, Traffic);
/// A connection that is open or being opened. Callers that give up do not cancel the attempt.
type Link = Shared<BoxFuture<'static, Result<Connection, String>>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Traffic {
    Votes,
    Entries,
    Commands,
    Clients,
}

/// The first byte of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StreamKind {
    Consensus = 0,
    Control = 1,
    /// The only kind that is accepted from an unknown key.
    Join = 2,
    Relay = 3,
}

impl MemberPort {
    /// Binds `listen` on the current runtime.
    pub(crate) fn bind(tls: &MemberTls, listen: SocketAddr) -> io::Result<Self> {
        let socket = UdpSocket::bind(listen)?;
        enlarge_buffers(&socket);
        let endpoint =
            Endpoint::new(tls.endpoint(), Some(tls.server()?), socket, Arc::new(TokioRuntime))?;
        Ok(Self {
            endpoint,
            client: tls.client()?,
            links: Arc::default(),
            runtime: Handle::current(),
        })
    }

    /// Opens an endpoint that only makes requests.
    pub(crate) fn client(tls: &MemberTls) -> io::Result<Self> {
        let any = |ip: std::net::IpAddr| Endpoint::client((ip, 0).into());
        let endpoint = any(std::net::Ipv6Addr::UNSPECIFIED.into())
            .or_else(|_no_ipv6| any(std::net::Ipv4Addr::UNSPECIFIED.into()))?;
        Ok(Self {
            endpoint,
            client: tls.client()?,
            links: Arc::default(),
            runtime: Handle::current(),
        })
    }

    /// Sends a control request, and returns the response.
    pub(crate) async fn control(&self, to: &Peer, request: Bytes) -> io::Result<Bytes> {
        exchange(&self.connect(to, Traffic::Commands).await?, StreamKind::Control, request).await
    }

    /// Sends a request to join. `request` gets the connection's exporter, to bind its proof to.
    pub(crate) async fn join(
        &self,
        to: &Peer,
        request: impl FnOnce(&[u8]) -> Bytes,
    ) -> io::Result<Bytes> {
        let connection = self.connect(to, Traffic::Commands).await?;
        exchange(&connection, StreamKind::Join, request(&exporter(&connection)?)).await
    }

    /// Opens a stream for the datagrams of clients.
    pub(super) async fn relay(&self, to: &Peer) -> io::Result<(SendStream, RecvStream)> {
        let (mut send, recv) = self.connect(to, Traffic::Clients).await?.open_bi().await?;
        send.write_all(&[StreamKind::Relay as u8]).await?;
        Ok((send, recv))
    }

    /// Closes all connections, and gives the peers a moment to learn of it.
    pub(crate) async fn close(&self) {
        self.endpoint.close(0_u32.into(), b"");
        let _elapsed = timeout(CLOSE_TIMEOUT, self.endpoint.wait_idle()).await;
    }

    async fn connect(&self, to: &Peer, traffic: Traffic) -> io::Result<Connection> {
        self.link(to, traffic).await.map_err(|cause| {
            let text = format!("cannot reach the member at {}: {cause}", to.address);
            io::Error::new(cause.kind(), text)
        })
    }

    /// Like [`Self::connect`], for callers that name the member themselves.
    async fn link(&self, to: &Peer, traffic: Traffic) -> io::Result<Connection> {
        let link = {
            let mut links = self.links.lock();
            let is_open = |connection: &Connection| connection.close_reason().is_none();
            links.retain(|_, link| link.peek().is_none_or(|it| it.as_ref().is_ok_and(is_open)));
            let dial = || {
                let dialing = self.runtime.spawn(self.clone().dial(to.clone()));
                async { dialing.await.map_err(|it| it.to_string())? }.boxed().shared()
            };
            links.entry((to.address.clone(), to.key.clone(), traffic)).or_insert_with(dial).clone()
        };
        link.await.map_err(|reason| io::Error::new(io::ErrorKind::NotConnected, reason))
    }

    /// [CLU-3] Connects, and checks the member's key before anything is sent.
    async fn dial(self, to: Peer) -> Result<Connection, String> {
        let connecting = async {
            let connection = self.handshake(&to.address).await?;
            match tls::peer_key(&connection) == Some(to.key) {
                true => Ok(connection),
                false => {
                    Err(io::Error::other("another member, or an empty machine, has that address"))
                }
            }
        };
        let connected: io::Result<Connection> = connecting.await;
        connected.map_err(|error| error.to_string())
    }

    /// Connects to the process at `address`, whatever its key.
    async fn handshake(&self, address: &str) -> io::Result<Connection> {
        let is_v6 = self.endpoint.local_addr()?.is_ipv6();
        let addresses = tokio::net::lookup_host(address).await?;
        // Members listen on IPv4 unless they are told otherwise.
        let address = addresses.filter(|it| is_v6 || it.is_ipv4()).min_by_key(SocketAddr::is_ipv6);
        let address = address.ok_or_else(|| io::Error::other("it has no usable address"))?;
        let connecting = self.endpoint.connect_with(self.client.clone(), address, tls::SERVER_NAME);
        let connection = timeout(CONNECT_TIMEOUT, connecting.map_err(io::Error::other)?).await;
        Ok(connection.map_err(|_elapsed| io::Error::other("no response"))??)
    }
}

impl Transport for MemberPort {
    fn call(&self, to: &Peer, lane: Lane, request: Bytes) -> BoxFuture<'static, io::Result<Bytes>> {
        let (port, to) = (self.clone(), to.clone());
        let traffic = if lane == Lane::Control { Traffic::Votes } else { Traffic::Entries };
        async move { exchange(&port.link(&to, traffic).await?, StreamKind::Consensus, request).await }
            .boxed()
    }
}

async fn exchange(connection: &Connection, kind: StreamKind, request: Bytes) -> io::Result<Bytes> {
    let (mut send, mut recv) = connection.open_bi().await?;
    write_message(&mut send, &[kind as u8], request).await?;
    read_message(&mut recv, MESSAGE_MAX).await
}

/// Writes `prefix`, the length of `message` and the message, and ends the stream.
async fn write_message(send: &mut SendStream, prefix: &[u8], message: Bytes) -> io::Result<()> {
    let mut head = prefix.to_vec();
    head.put_u32(u32::try_from(message.len()).map_err(io::Error::other)?);
    send.write_all_chunks(&mut [head.into(), message]).await?;
    Ok(send.finish()?)
}

/// [CLU-12] Reads a message of at most `max` bytes. Memory grows with the bytes that arrive, not with
/// the announced length.
async fn read_message(recv: &mut (impl AsyncRead + Unpin), max: u32) -> io::Result<Bytes> {
    let length = recv.read_u32().await?;
    if length > max {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    // Reading one more byte finds the end. Otherwise, dropping the stream would send STOP_SENDING.
    let mut message = Vec::with_capacity(length.min(PREALLOCATED_MAX) as usize + 1);
    recv.take(u64::from(length) + 1).read_to_end(&mut message).await?;
    if message.len() != length as usize {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "a message has the wrong length"));
    }
    Ok(message.into())
}

fn exporter(connection: &Connection) -> io::Result<[u8; 32]> {
    let (mut exporter, label) = ([0; 32], binding::EXPORTER_LABEL_JOIN.as_bytes());
    let exported = connection.export_keying_material(&mut exporter, label, &[]);
    exported.map(|()| exporter).map_err(|_too_long| io::Error::other("TLS has no exporter"))
}

/// Maximum size of a message between members, in bytes: more than all bodies in a node's memory.
const MESSAGE_MAX: u32 = 2 << 30;
/// Enough for a usual batch of entries.
const PREALLOCATED_MAX: u32 = 256 << 10;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const CLOSE_TIMEOUT: Duration = Duration::from_millis(200);

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use std::pin::Pin;
    use std::task::{Context, Poll};

    use tokio::io::ReadBuf;

    use super::*;

    /// An empty stream that records the largest buffer that it was given.
    struct LargestBuffer(usize);

    impl AsyncRead for LargestBuffer {
        fn poll_read(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
            buffer: &mut ReadBuf<'_>,
        ) -> Poll<io::Result<()>> {
            self.0 = self.0.max(buffer.remaining());
            Poll::Ready(Ok(()))
        }
    }

    #[tokio::test]
    async fn an_announced_length_allocates_little_and_must_be_exact() {
        // [CLU-12]
        let (length, mut rest) = (MESSAGE_MAX.to_be_bytes(), LargestBuffer(0));
        read_message(&mut length.chain(&mut rest), MESSAGE_MAX).await.unwrap_err();
        assert!((1..1 << 20).contains(&rest.0), "{}", rest.0);
        assert_eq!(read_message(&mut &b"\0\0\0\x02ab"[..], 2).await.unwrap(), "ab");
        for invalid in [&b"\0\0\0\x02a"[..], b"\0\0\0\x02abc", b"\0\0\0\x03abc"] {
            read_message(&mut { invalid }, 2).await.unwrap_err();
        }
    }
}
