//! The QUIC endpoint of a tunnel. See `cmtp-spec/spec/44-tunnel.md`.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use cmtp_base::runtime::{self, sleep, timeout};
use cmtp_base::tunnel::{self, TunnelSocket};
use cmtp_spec::{CloseCode, binding};
use quinn::{Connecting, Endpoint, EndpointConfig, NoneTokenStore};

use crate::connection::carrier::Carrier;
use crate::quic;
use crate::quic::error::{ConnectError, TunnelFault};
use crate::trust::Trust;

/// The HTTPS listener at which a tunnel ends.
#[derive(Debug)]
pub(super) struct Listener<'a> {
    pub(super) host: &'a str,
    /// The IP address and the TCP port. The address is [`UNRESOLVED`] if a proxy or a browser looks up `host`.
    pub(super) socket: SocketAddr,
    /// Whether the listener needs a certificate for `host`.
    pub(super) needs_certificate: bool,
}

/// A QUIC handshake in a new tunnel. The tunnel closes after its connection.
pub(super) struct Tunnel {
    pub(super) connecting: Connecting,
    pub(super) socket: Arc<TunnelSocket>,
}

impl<'a> Listener<'a> {
    /// Returns the listener of the node with the UDP address `socket`.
    pub(super) fn of(host: &'a str, mut socket: SocketAddr, trust: Trust) -> Self {
        if socket.port() == binding::DEFAULT_PORT {
            socket.set_port(binding::TUNNEL_DEFAULT_PORT);
        }
        // [TUN-22] A client that does not know the root key MUST verify the outer certificate, except on loopback.
        let is_pinned = trust.root().is_some() || trust.fleet().is_some();
        let needs_certificate = !is_pinned && !socket.ip().is_loopback();
        Self { host, socket, needs_certificate }
    }

    /// Returns `host:port`.
    pub(super) fn authority(&self) -> String {
        let Self { host, socket, .. } = self;
        let port = socket.port();
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    }

    pub(super) fn error(&self, cause: TunnelFault) -> ConnectError {
        ConnectError::Tunnel { address: self.authority(), cause }
    }
}

impl Tunnel {
    pub(super) async fn open(
        listener: &Listener<'_>,
        mut config: quinn::ClientConfig,
    ) -> Result<Self, ConnectError> {
        let carrier = Carrier::open(listener).await.map_err(|cause| listener.error(cause))?;
        // The endpoint takes only the address family from the local address.
        let socket = TunnelSocket::new(listener.socket, listener.socket);
        let mut settings = EndpointConfig::default();
        tunnel::configure_endpoint(&mut settings);
        let endpoint =
            Endpoint::new_with_abstract_socket(settings, None, socket.clone(), runtime::quic());
        let endpoint = endpoint.map_err(|error| listener.error(error.into()))?;
        // TCP has validated the address, and the tokens are those of UDP.
        config.token_store(Arc::new(NoneTokenStore));
        let connecting = endpoint.connect_with(config, listener.socket, listener.host)?;
        runtime::spawn(carry(carrier, Arc::clone(&socket), endpoint));
        Ok(Self { connecting, socket })
    }
}

/// Moves the datagrams until the tunnel or its connection ends.
async fn carry(carrier: Carrier, socket: Arc<TunnelSocket>, endpoint: Endpoint) {
    let closing = async {
        endpoint.wait_idle().await;
        socket.close();
        sleep(CLOSE_TIMEOUT).await;
    };
    tokio::select! {
        carried = carrier.carry(&socket) => if let Err(error) = carried {
            tracing::debug!(%error, "a tunnel has failed");
        },
        () = closing => {}
    }
    // Closing overwrites the reason that the node may just have sent, so waiting calls read that first.
    let _elapsed = timeout(REASON_TIMEOUT, endpoint.wait_idle()).await;
    // [TUN-6] When a tunnel ends, each side MUST end its QUIC connection.
    endpoint.close(quic::varint(CloseCode::NO_ERROR), b"");
}

/// The address of a node that only a proxy or a browser knows: the dummy address of RFC 7600. Nothing is sent to it.
pub(super) const UNRESOLVED: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 0, 8));
/// Time for the WebSocket's closing handshake.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
const REASON_TIMEOUT: Duration = Duration::from_millis(10);

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use cmtp_codec::PublicKey;

    use super::*;

    #[test]
    fn the_url_and_the_trust_decide_the_listener() {
        // [TUN-22]
        let root = PublicKey([1; 32]);
        let table = [
            ("a.example", "192.0.2.1:4433", Trust::FirstUse, "a.example:443", true),
            ("a.example", "192.0.0.8:8443", Trust::Authorities, "a.example:8443", true),
            ("a.example", "192.0.2.1:443", Trust::Pinned(root), "a.example:443", false),
            ("a.example", "192.0.0.8:1", Trust::Known { root, number: 0 }, "a.example:1", false),
            ("a.example", "192.0.2.1:1", Trust::Fleet(root), "a.example:1", false),
            ("::1", "[::1]:4433", Trust::FirstUse, "[::1]:443", false),
        ];
        for (host, socket, trust, authority, needs_certificate) in table {
            let listener = Listener::of(host, socket.parse().unwrap(), trust);
            assert_eq!(listener.authority(), authority);
            assert_eq!(listener.needs_certificate, needs_certificate, "{socket}");
        }
    }
}
