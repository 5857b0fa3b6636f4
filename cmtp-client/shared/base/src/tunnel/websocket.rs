//! A tunnel's WebSocket on an upgraded HTTP connection (RFC 6455).

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use bytes::Bytes;
use data_encoding::BASE64;
use futures::{Sink, SinkExt, Stream, StreamExt};
use quinn::Side;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_websockets::{ClientBuilder, Limits, Message, ServerBuilder, WebSocketStream};

use crate::tunnel::framing::MESSAGE_MAX;
use crate::tunnel::socket::{TunnelError, TunnelSocket};

/// The binary messages of a WebSocket.
struct Messages<S> {
    websocket: WebSocketStream<S>,
    owes_pong: bool,
}

impl TunnelSocket {
    /// Calls [`TunnelSocket::carry`] with a WebSocket on `connection`, whose HTTP upgrade has finished.
    ///
    /// # Errors
    /// As [`TunnelSocket::carry`].
    pub async fn carry_websocket(
        &self,
        connection: impl AsyncRead + AsyncWrite + Unpin,
        side: Side,
    ) -> Result<(), TunnelError> {
        let limits = Limits::default().max_payload_len(Some(MESSAGE_MAX));
        let websocket = match side {
            Side::Client => ClientBuilder::new().limits(limits).take_over(connection),
            Side::Server => ServerBuilder::new().limits(limits).serve(connection),
        };
        let (outgoing, incoming) = Messages { websocket, owes_pong: false }.split();
        self.carry(incoming, outgoing).await
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Stream for Messages<S> {
    type Item = io::Result<Bytes>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            // [TUN-5] The library would queue a pong for each ping of a peer that does not read.
            if self.owes_pong {
                ready!(self.as_mut().poll_flush(cx))?;
                self.owes_pong = false;
            }
            let Some(message) = ready!(self.websocket.poll_next_unpin(cx)) else {
                return Poll::Ready(None);
            };
            let message = message.map_err(io::Error::other)?;
            if message.is_binary() {
                return Poll::Ready(Some(Ok(message.into_payload().into())));
            }
            // [TUN-3] A receiver MUST close the tunnel on a text message.
            if message.is_text() {
                let error = io::Error::new(io::ErrorKind::InvalidData, "a message is text");
                return Poll::Ready(Some(Err(error)));
            }
            // The reply to a close must not wait for a peer that does not read.
            if message.is_close() {
                let _unsent = self.as_mut().poll_flush(cx);
                return Poll::Ready(None);
            }
            self.owes_pong = message.is_ping();
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Sink<Bytes> for Messages<S> {
    type Error = io::Error;

    fn poll_ready(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.websocket.poll_ready_unpin(cx).map_err(io::Error::other)
    }

    fn start_send(mut self: Pin<&mut Self>, message: Bytes) -> io::Result<()> {
        self.websocket.start_send_unpin(Message::binary(message)).map_err(io::Error::other)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.websocket.poll_flush_unpin(cx).map_err(io::Error::other)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.websocket.poll_close_unpin(cx).map_err(io::Error::other)
    }
}

/// Returns the `Sec-WebSocket-Accept` for a `Sec-WebSocket-Key` (RFC 6455 section 4.2.2).
pub fn websocket_accept(key: &[u8]) -> String {
    BASE64.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, &[key, ACCEPT_SUFFIX].concat()).as_ref())
}

const ACCEPT_SUFFIX: &[u8] = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use futures::FutureExt;
    use tokio::io::{AsyncWriteExt, duplex};

    use super::*;

    fn socket() -> std::sync::Arc<TunnelSocket> {
        TunnelSocket::new("127.0.0.1:1".parse().unwrap(), "127.0.0.1:2".parse().unwrap())
    }

    #[test]
    fn the_accept_value_is_that_of_the_rfc() {
        assert_eq!(websocket_accept(b"dGhlIHNhbXBsZSBub25jZQ=="), "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
    }

    #[test]
    fn an_invalid_message_ends_the_tunnel() {
        // [TUN-3]
        let table: [(&[u8], bool); 5] = [
            (b"\x88\x00", true),
            (b"\x81\x03\0\x01a", false),
            (b"\x82\x03\0\x02a", false),
            (b"\x82\x00", false),
            // Only the header of a message of 65,537 bytes.
            (b"\x82\x7f\0\0\0\0\0\x01\0\x01", false),
        ];
        for (frame, is_clean) in table {
            let (near, mut far) = duplex(1024);
            far.write_all(frame).now_or_never().unwrap().unwrap();
            let carried = socket().carry_websocket(near, Side::Client).now_or_never().unwrap();
            assert_eq!(carried.is_ok(), is_clean, "{frame:?}");
        }
    }

    #[test]
    fn pings_of_a_peer_that_does_not_read_are_not_queued() {
        // [TUN-5]
        let socket = socket();
        let (near, mut far) = duplex(1024);
        let mut carrying = Box::pin(socket.carry_websocket(near, Side::Client));
        let is_stopped = (0..100_000).any(|_| {
            assert!(carrying.as_mut().now_or_never().is_none());
            far.write_all(b"\x89\x00").now_or_never().is_none()
        });
        assert!(is_stopped);
    }
}
