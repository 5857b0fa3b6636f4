//! The WebSocket of a tunnel, in a browser. The browser resolves the name, and handles proxies and the outer TLS.

use std::future::poll_fn;
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
use cmtp_base::runtime::sleep;
use cmtp_base::tunnel::{TunnelError, TunnelSocket};
use cmtp_spec::{binding, limits};
use futures::{SinkExt, StreamExt, sink};
use gloo_net::websocket::Message;
use gloo_net::websocket::futures::WebSocket as Events;
use send_wrapper::SendWrapper;
use web_sys::WebSocket;

use crate::connection::fallback::Transport;
use crate::connection::tunnel::Listener;
use crate::quic::error::TunnelFault;

/// An open WebSocket. Dropping it closes the WebSocket.
pub(super) struct Carrier(SendWrapper<Open>);

struct Open {
    /// For sending. `events` would send a `Blob`, which the browser first has to read asynchronously.
    socket: WebSocket,
    events: Events,
}

impl Carrier {
    pub(super) const DEFAULT_TRANSPORT: Transport = Transport::Tunnel;

    pub(super) fn is_direct(listener: &Listener<'_>) -> Result<bool, TunnelFault> {
        // [TUN-22] A page MUST pin the node.
        if listener.needs_certificate {
            let reason = "a page needs the node's DID in the URL, as in cmtp://DID@HOST";
            return Err(TunnelFault::Unusable(reason.into()));
        }
        Ok(false)
    }

    pub(super) async fn open(listener: &Listener<'_>) -> Result<Self, TunnelFault> {
        for scheme in schemes(listener.host) {
            let url = format!("{scheme}://{}{}", listener.authority(), binding::TUNNEL_PATH);
            if let Some(open) = SendWrapper::new(Open::connect(&url)).await {
                return Ok(Self(open));
            }
        }
        Err(io::Error::other(FAILED).into())
    }

    pub(super) fn carry(
        self,
        socket: &TunnelSocket,
    ) -> impl Future<Output = Result<(), TunnelError>> + Send {
        SendWrapper::new(self.0.take().carry(socket))
    }
}

impl Open {
    /// Returns `None` if the WebSocket fails. A browser tells a page nothing more.
    async fn connect(url: &str) -> Option<SendWrapper<Self>> {
        // [TUN-1] The browser checks that the listener has selected the subprotocol.
        let socket = WebSocket::new_with_str(url, binding::TUNNEL_SUBPROTOCOL).ok()?;
        let mut events = Events::try_from(socket.clone()).ok()?;
        poll_fn(|context| events.poll_ready_unpin(context)).await.ok()?;
        (socket.ready_state() == WebSocket::OPEN).then(|| SendWrapper::new(Self { socket, events }))
    }

    async fn carry(self, tunnel: &TunnelSocket) -> Result<(), TunnelError> {
        let incoming = self.events.map(|message| match message {
            Ok(Message::Bytes(bytes)) => Ok(Bytes::from(bytes)),
            // [TUN-3] A text message is invalid.
            Ok(Message::Text(_)) => Err(io::Error::other("a text message")),
            Err(error) => Err(io::Error::other(error.to_string())),
        });
        let outgoing = sink::unfold((), |(), message| send(&self.socket, message));
        tunnel.carry(incoming, outgoing).await
    }
}

/// Passes a message to the browser, and waits while its buffer is full.
async fn send(socket: &WebSocket, message: Bytes) -> io::Result<()> {
    socket.send_with_u8_array(&message).map_err(|_not_open| io::ErrorKind::NotConnected)?;
    // A browser's buffer has no limit, and no event tells when it has drained.
    while u64::from(socket.buffered_amount()) > BUFFER_MAX {
        sleep(BUFFER_POLL).await;
    }
    Ok(())
}

/// Returns the schemes to try, the likelier one first.
fn schemes(host: &str) -> &'static [&'static str] {
    let protocol = web_sys::window().and_then(|window| window.location().protocol().ok());
    let is_loopback = host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    match protocol.as_deref() {
        Some("http:") if is_loopback => &["ws", "wss"],
        // A browser blocks any other plain WebSocket of an HTTPS page.
        Some("https:") if !is_loopback => &["wss"],
        _ => &["wss", "ws"],
    }
}

const FAILED: &str = "the WebSocket failed, and the browser's console has the reason; a page of another \
                      origin must be listed in the node's `cors`";
/// The browser's buffer takes the place of a TCP socket's. Polled every 4 ms, this size allows 64 MB a second.
const BUFFER_MAX: u64 = 4 * limits::TUNNEL_MESSAGE_MAX;
const BUFFER_POLL: Duration = Duration::from_millis(4);
