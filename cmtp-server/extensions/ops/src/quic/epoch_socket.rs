//! The socket that a member lends to a QUIC endpoint for a limited time.

use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use parking_lot::Mutex;
use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};

use crate::quic::relay::{Datagram, RelayHub};

/// A member's client socket, together with the relays of its followers.
pub(super) struct EpochSocket {
    socket: Arc<dyn AsyncUdpSocket>,
    hub: Option<Arc<RelayHub>>,
    /// Datagrams to deliver before any others.
    replay: Mutex<Vec<Datagram>>,
    is_reading: AtomicBool,
    /// Whether relayed datagrams come first in the next read, so that neither source starves.
    is_relay_next: AtomicBool,
}

impl EpochSocket {
    pub(super) fn new(
        socket: Arc<dyn AsyncUdpSocket>,
        hub: Option<Arc<RelayHub>>,
        replay: Vec<Datagram>,
    ) -> Arc<Self> {
        let replay = Mutex::new(replay);
        let (is_reading, is_relay_next) = (AtomicBool::new(true), AtomicBool::new(false));
        Arc::new(Self { socket, hub, replay, is_reading, is_relay_next })
    }

    /// Leaves new datagrams to the socket's next user.
    pub(super) fn release(&self) {
        self.is_reading.store(false, Ordering::Relaxed);
    }

    /// Fills `buffers` with replayed and relayed datagrams, and returns their number.
    fn receive_indirect(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> usize {
        let mut relayed = || match self.hub.as_ref()?.poll_receive(context) {
            Poll::Ready(datagram) => datagram,
            Poll::Pending => None,
        };
        let mut count = 0;
        for (buffer, meta) in buffers.iter_mut().zip(meta) {
            let replayed = self.replay.lock().pop();
            let Some(Datagram { client, local, payload }) = replayed.or_else(&mut relayed) else {
                break;
            };
            let len = payload.len().min(buffer.len());
            buffer[..len].copy_from_slice(&payload[..len]);
            *meta = RecvMeta { addr: client, len, stride: len, ecn: None, dst_ip: local };
            count += 1;
        }
        count
    }
}

impl AsyncUdpSocket for EpochSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Arc::clone(&self.socket).create_io_poller()
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        let size = transmit.segment_size.unwrap_or(transmit.contents.len()).max(1);
        let payloads = transmit.contents.chunks(size);
        match &self.hub {
            Some(hub) if hub.send(transmit.src_ip, transmit.destination, payloads) => Ok(()),
            _ => self.socket.try_send(transmit),
        }
    }

    fn poll_recv(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        if !self.is_reading.load(Ordering::Relaxed) {
            return Poll::Pending;
        }
        let is_relay_first = self.is_relay_next.fetch_not(Ordering::Relaxed);
        for is_relay in [is_relay_first, !is_relay_first] {
            let received = match is_relay {
                true => Poll::Ready(Ok(self.receive_indirect(context, buffers, meta))),
                false => self.socket.poll_recv(context, buffers, meta),
            };
            if !matches!(received, Poll::Pending | Poll::Ready(Ok(0))) {
                return received;
            }
        }
        Poll::Pending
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

impl std::fmt::Debug for EpochSocket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("EpochSocket").field("socket", &self.socket).finish_non_exhaustive()
    }
}
