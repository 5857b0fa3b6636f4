//! The queues between a QUIC endpoint and a WebSocket.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::{fmt, mem};

use bytes::{Bytes, BytesMut};
use cmtp_spec::limits;
use futures::future::select;
use futures::{Sink, SinkExt, Stream, StreamExt};
use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};

use crate::tunnel::framing::{
    DATAGRAM_MAX, FramingError, LENGTH_BYTES, MESSAGE_MAX, append_datagram, split_message,
};

/// A socket for a QUIC endpoint, whose datagrams [`TunnelSocket::carry`] moves through one WebSocket.
///
/// It loses no datagram while the tunnel is open: a full queue stops the sender. Afterwards it is silent, like a dead
/// link, so its owner closes the endpoint once `carry` has returned.
pub struct TunnelSocket {
    local: SocketAddr,
    peer: SocketAddr,
    outgoing: Mutex<Outgoing>,
    incoming: Mutex<Incoming>,
}

/// The reason that a tunnel has ended without a close.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TunnelError {
    /// The WebSocket has failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The peer sent an invalid message.
    #[error(transparent)]
    Framing(#[from] FramingError),
}

#[derive(Default)]
struct Outgoing {
    /// The datagrams that wait while the WebSocket sends the previous message.
    message: BytesMut,
    is_sending: bool,
    /// Whether a datagram did not fit into `message`.
    is_full: bool,
    is_closed: bool,
    carrier: Option<Waker>,
    /// The connections that wait for room.
    writers: Vec<Waker>,
}

#[derive(Default)]
struct Incoming {
    /// The unread datagrams of one message.
    datagrams: VecDeque<Bytes>,
    carrier: Option<Waker>,
    endpoint: Option<Waker>,
}

#[derive(Debug)]
struct Poller(Arc<TunnelSocket>);

/// Closes the socket when `carry` ends or is cancelled.
struct CloseOnDrop<'a>(&'a TunnelSocket);

impl TunnelSocket {
    /// Creates a socket. The addresses are only labels: all datagrams appear to come from `peer`, and all go into the
    /// tunnel.
    pub fn new(local: SocketAddr, peer: SocketAddr) -> Arc<Self> {
        Arc::new(Self { local, peer, outgoing: Mutex::default(), incoming: Mutex::default() })
    }

    /// Moves binary messages until either side closes. When `incoming` ends, the endpoint first gets all its datagrams.
    ///
    /// Flushing `outgoing` must wait until the message has left the process, or else nothing bounds the queue.
    ///
    /// # Errors
    /// If the WebSocket fails, or a message is invalid.
    pub async fn carry(
        &self,
        incoming: impl Stream<Item = io::Result<Bytes>>,
        outgoing: impl Sink<Bytes, Error = io::Error>,
    ) -> Result<(), TunnelError> {
        let _closing = CloseOnDrop(self);
        let receiving = pin!(self.receive(incoming));
        let sending = pin!(self.send(outgoing));
        select(receiving, sending).await.factor_first().0
    }

    /// Makes [`TunnelSocket::carry`] send the waiting datagrams, close the WebSocket and return. A peer can delay that
    /// for any time.
    pub fn close(&self) {
        let mut outgoing = lock(&self.outgoing);
        outgoing.is_closed = true;
        outgoing.make_room();
        wake(&mut outgoing.carrier);
    }

    /// Returns whether no datagram waits to be sent.
    pub fn is_flushed(&self) -> bool {
        let outgoing = lock(&self.outgoing);
        outgoing.message.is_empty() && !outgoing.is_sending
    }

    async fn receive(
        &self,
        messages: impl Stream<Item = io::Result<Bytes>>,
    ) -> Result<(), TunnelError> {
        let mut messages = pin!(messages);
        // [TUN-5] The next message is read only after the endpoint has taken this one.
        while let Some(message) = messages.next().await {
            // [TUN-3] A receiver MUST close the tunnel on an invalid message, and use none of its datagrams.
            let datagrams = split_message(message?)?;
            self.deliver(datagrams);
            poll_fn(|cx| self.poll_delivered(cx)).await;
        }
        Ok(())
    }

    fn deliver(&self, datagrams: Vec<Bytes>) {
        let mut incoming = lock(&self.incoming);
        incoming.datagrams = datagrams.into();
        wake(&mut incoming.endpoint);
    }

    fn poll_delivered(&self, cx: &Context<'_>) -> Poll<()> {
        let mut incoming = lock(&self.incoming);
        if incoming.datagrams.is_empty() {
            return Poll::Ready(());
        }
        incoming.carrier = Some(cx.waker().clone());
        Poll::Pending
    }

    async fn send(&self, sink: impl Sink<Bytes, Error = io::Error>) -> Result<(), TunnelError> {
        let mut sink = pin!(sink);
        while let Some(message) = poll_fn(|cx| self.poll_message(cx)).await {
            sink.send(message).await?;
        }
        Ok(sink.close().await?)
    }

    /// Takes all waiting datagrams as one message. Returns `None` after the last one.
    fn poll_message(&self, cx: &Context<'_>) -> Poll<Option<Bytes>> {
        let mut outgoing = lock(&self.outgoing);
        outgoing.is_sending = !outgoing.message.is_empty();
        if outgoing.is_sending {
            outgoing.make_room();
            return Poll::Ready(Some(mem::take(&mut outgoing.message).freeze()));
        }
        if outgoing.is_closed {
            return Poll::Ready(None);
        }
        outgoing.carrier = Some(cx.waker().clone());
        Poll::Pending
    }
}

impl Outgoing {
    fn make_room(&mut self) {
        self.is_full = false;
        self.writers.drain(..).for_each(Waker::wake);
    }
}

impl AsyncUdpSocket for TunnelSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(Poller(self))
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        let mut outgoing = lock(&self.outgoing);
        // An error would end quinn's driver, and leave the connection's users waiting.
        if outgoing.is_closed {
            return Ok(());
        }
        let size = transmit.segment_size.unwrap_or(transmit.contents.len());
        let datagrams = transmit.contents.chunks(size.max(1));
        let needed = transmit.contents.len() + datagrams.len() * LENGTH_BYTES;
        // [TUN-5] A sender MUST NOT queue more than `tunnel-queue-max` bytes.
        if !outgoing.message.is_empty() && outgoing.message.len() + needed > MESSAGE_MAX {
            outgoing.is_full = true;
            return Err(io::ErrorKind::WouldBlock.into());
        }
        outgoing.message.reserve(needed);
        for datagram in datagrams {
            // Like a link, the tunnel drops a datagram above its MTU.
            let _too_long = append_datagram(&mut outgoing.message, datagram);
        }
        wake(&mut outgoing.carrier);
        Ok(())
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let mut incoming = lock(&self.incoming);
        if incoming.datagrams.is_empty() {
            incoming.endpoint = Some(cx.waker().clone());
            return Poll::Pending;
        }
        let mut count = 0;
        for (buffer, meta) in buffers.iter_mut().zip(metas) {
            let Some(datagram) = incoming.datagrams.pop_front() else { break };
            // As with UDP, a short buffer truncates the datagram, and QUIC drops it.
            let len = datagram.len().min(buffer.len());
            buffer[..len].copy_from_slice(&datagram[..len]);
            *meta = RecvMeta { addr: self.peer, len, stride: len, ecn: None, dst_ip: None };
            count += 1;
        }
        if incoming.datagrams.is_empty() {
            wake(&mut incoming.carrier);
        }
        Poll::Ready(Ok(count))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.local)
    }

    fn max_transmit_segments(&self) -> usize {
        TRANSMIT_SEGMENTS
    }
}

impl UdpPoller for Poller {
    fn poll_writable(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut outgoing = lock(&self.0.outgoing);
        if !outgoing.is_full {
            return Poll::Ready(Ok(()));
        }
        if !outgoing.writers.iter().any(|writer| writer.will_wake(cx.waker())) {
            outgoing.writers.push(cx.waker().clone());
        }
        Poll::Pending
    }
}

impl fmt::Debug for TunnelSocket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TunnelSocket").field("peer", &self.peer).finish_non_exhaustive()
    }
}

impl Drop for CloseOnDrop<'_> {
    fn drop(&mut self) {
        self.0.close();
        let mut outgoing = lock(&self.0.outgoing);
        outgoing.message = BytesMut::new();
        outgoing.is_sending = false;
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn wake(waker: &mut Option<Waker>) {
    if let Some(waker) = waker.take() {
        waker.wake();
    }
}

/// Four such transmissions fill a message.
const TRANSMIT_SEGMENTS: usize = 4;
const _: () = assert!(TRANSMIT_SEGMENTS * (LENGTH_BYTES + DATAGRAM_MAX) <= MESSAGE_MAX);
// One message is being sent while the next one fills.
const _: () = assert!(2 * limits::TUNNEL_MESSAGE_MAX <= limits::TUNNEL_QUEUE_MAX);

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use futures::channel::mpsc;
    use futures::{FutureExt, sink, stream};

    use super::*;

    fn socket() -> Arc<TunnelSocket> {
        TunnelSocket::new("127.0.0.1:1".parse().unwrap(), "127.0.0.1:2".parse().unwrap())
    }

    fn send(socket: &TunnelSocket, contents: &[u8], segment_size: Option<usize>) -> io::Result<()> {
        let destination = socket.peer;
        socket.try_send(&Transmit { destination, ecn: None, contents, segment_size, src_ip: None })
    }

    fn receive(socket: &TunnelSocket) -> Option<Vec<u8>> {
        let mut buffer = [0; DATAGRAM_MAX];
        let mut metas = [RecvMeta::default()];
        let mut buffers = [IoSliceMut::new(&mut buffer)];
        poll_fn(|cx| socket.poll_recv(cx, &mut buffers, &mut metas)).now_or_never()?.unwrap();
        Some(buffer[..metas[0].len].to_vec())
    }

    fn discard() -> impl Sink<Bytes, Error = io::Error> {
        sink::drain().sink_map_err(io::Error::other)
    }

    #[test]
    fn waiting_datagrams_share_a_message_and_are_sent_before_the_close() {
        // [TUN-2]
        let socket = socket();
        send(&socket, b"abcde", Some(2)).unwrap();
        send(&socket, b"f", None).unwrap();
        assert!(!socket.is_flushed());
        socket.close();
        let (sender, sent) = mpsc::unbounded();
        let carried = socket.carry(stream::pending(), sender.sink_map_err(io::Error::other));
        carried.now_or_never().unwrap().unwrap();
        let sent: Vec<Bytes> = sent.collect().now_or_never().unwrap();
        assert_eq!(sent, [&b"\0\x02ab\0\x02cd\0\x01e\0\x01f"[..]]);
        assert!(socket.is_flushed());
    }

    #[test]
    fn a_peer_that_stops_reading_stops_the_sender() {
        // [TUN-5]
        for size in [1, 1200, DATAGRAM_MAX] {
            let socket = socket();
            let stuck = sink::unfold((), |(), _: Bytes| std::future::pending::<io::Result<()>>());
            let mut carrying = Box::pin(socket.carry(stream::pending(), stuck));
            let mut queued = 0;
            for _ in 0..3 {
                while send(&socket, &vec![7; size], None).is_ok() {
                    queued += (LENGTH_BYTES + size) as u64;
                }
                assert!(carrying.as_mut().now_or_never().is_none());
            }
            assert!(limits::TUNNEL_MESSAGE_MAX < queued && queued <= limits::TUNNEL_QUEUE_MAX);
            let mut poller = Arc::clone(&socket).create_io_poller();
            assert!(poll_fn(|cx| poller.as_mut().poll_writable(cx)).now_or_never().is_none());
            drop(carrying);
            assert!(poll_fn(|cx| poller.as_mut().poll_writable(cx)).now_or_never().is_some());
            send(&socket, b"late", None).unwrap();
            assert!(socket.is_flushed());
        }
    }

    #[test]
    fn a_slow_endpoint_gets_every_datagram_before_the_end() {
        // [TUN-5]
        let socket = socket();
        let messages = (0..=255).map(|it| Ok(Bytes::from(vec![0, 1, it, 0, 2, it, it])));
        let mut carrying = pin!(socket.carry(stream::iter(messages), discard()));
        for byte in 0..=255 {
            assert!(carrying.as_mut().now_or_never().is_none());
            assert_eq!(receive(&socket).unwrap(), [byte]);
            assert!(carrying.as_mut().now_or_never().is_none());
            assert_eq!(receive(&socket).unwrap(), [byte, byte]);
            assert_eq!(receive(&socket), None);
        }
        carrying.now_or_never().unwrap().unwrap();
    }

    #[test]
    fn no_datagram_of_an_invalid_message_is_used() {
        // [TUN-3]
        let socket = socket();
        let messages = stream::iter([Ok(Bytes::from_static(b"\0\x01a\0\x02b"))]);
        let carried = socket.carry(messages, discard()).now_or_never().unwrap();
        assert!(matches!(carried, Err(TunnelError::Framing(FramingError::Truncated))));
        assert_eq!(receive(&socket), None);
    }
}
