//! The socket of a cluster's leader, which sends only while the leader has its lease.

use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use cmtp_server_store::cluster::Epoch;
use parking_lot::Mutex;
use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};

/// A UDP socket or a tunnel that drops its outgoing datagrams while an epoch has no lease.
pub struct LeasedSocket {
    socket: Arc<dyn AsyncUdpSocket>,
    epoch: Mutex<Option<Epoch>>,
}

impl LeasedSocket {
    /// Wraps `socket`. Without an epoch, as on a single node, it drops nothing.
    pub fn new(socket: Arc<dyn AsyncUdpSocket>, epoch: Option<Epoch>) -> Arc<Self> {
        Arc::new(Self { socket, epoch: Mutex::new(epoch) })
    }

    /// Lets an endpoint that is closed announce that, even after the epoch.
    pub fn release(&self) {
        self.epoch.lock().take();
    }
}

impl AsyncUdpSocket for LeasedSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Arc::clone(&self.socket).create_io_poller()
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        // [CLU-11] [TUN-17] Not everything waits for a commit: a recorded response does not, nor does the
        // rejection of a token. If the lease returns, QUIC sends the dropped datagrams again.
        if self.epoch.lock().as_ref().is_some_and(|epoch| !epoch.has_lease()) {
            return Ok(());
        }
        self.socket.try_send(transmit)
    }

    fn poll_recv(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        self.socket.poll_recv(context, buffers, meta)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.socket.max_transmit_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.socket.max_receive_segments()
    }

    fn may_fragment(&self) -> bool {
        self.socket.may_fragment()
    }
}

impl std::fmt::Debug for LeasedSocket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LeasedSocket").field("socket", &self.socket).finish_non_exhaustive()
    }
}
