//! The WebSocket of a tunnel, on a TCP connection to the node or to a proxy.

mod tls;
mod upgrade;

use std::time::Duration;

use cmtp_base::tunnel::{TunnelError, TunnelSocket};
use cmtp_base::{Proxy, ProxyUse};
use cmtp_spec::limits;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use quinn::Side;
use tokio::net::TcpStream;

use self::upgrade::upgrade;
use crate::connection::fallback::Transport;
use crate::connection::tunnel::{Listener, UNRESOLVED};
use crate::quic::error::TunnelFault;

/// An open WebSocket.
pub(super) struct Carrier(Upgraded);

impl Carrier {
    /// The transport unless `CMTP_TRANSPORT` names one.
    pub(super) const DEFAULT_TRANSPORT: Transport = Transport::Both;

    /// Returns whether the client looks up the listener's host itself.
    pub(super) fn is_direct(listener: &Listener<'_>) -> Result<bool, TunnelFault> {
        Ok(proxy_for(listener)?.is_none())
    }

    pub(super) async fn open(listener: &Listener<'_>) -> Result<Self, TunnelFault> {
        let error = match tls::connect(connect(listener).await?, listener).await {
            Ok(stream) => return upgrade(stream, listener).await.map(Self),
            Err(error) => error,
        };
        let cause = cmtp_base::tls::cause(&error);
        let is_plain = matches!(cause, Some(rustls::Error::InvalidMessage(_)));
        if listener.needs_certificate {
            return Err(match cause {
                Some(cause) => TunnelFault::Certificate(cause.clone()),
                None => TunnelFault::NoTls(error),
            });
        }
        // [TUN-22] A client that knows the root key MAY accept plain HTTP. Such a listener may just close on TLS.
        match upgrade(connect(listener).await?, listener).await {
            Ok(upgraded) => Ok(Self(upgraded)),
            Err(TunnelFault::Io(_)) if !is_plain => Err(error.into()),
            Err(fault) => Err(fault),
        }
    }

    pub(super) async fn carry(self, socket: &TunnelSocket) -> Result<(), TunnelError> {
        socket.carry_websocket(TokioIo::new(self.0), Side::Client).await
    }
}

async fn connect(listener: &Listener<'_>) -> Result<TcpStream, TunnelFault> {
    let stream = match proxy_for(listener)? {
        // [TUN-23] A client that uses a proxy MUST send `CONNECT`, and leave the lookup to the proxy.
        Some(proxy) => proxy
            .connect(listener.host, listener.socket.port(), TIMEOUT)
            .await
            .map_err(TunnelFault::Proxy)?,
        // The proxy's variables have changed since the lookup was left to it.
        None if listener.socket.ip() == UNRESOLVED => return Err(TunnelFault::Closed),
        None => TcpStream::connect(listener.socket).await?,
    };
    stream.set_nodelay(true)?;
    Ok(stream)
}

fn proxy_for(listener: &Listener<'_>) -> Result<Option<Proxy>, TunnelFault> {
    let proxy = ProxyUse::OwnScheme.proxy_for(&format!("https://{}", listener.authority()));
    proxy.map_err(|error| TunnelFault::Unusable(error.into()))
}

const TIMEOUT: Duration = Duration::from_secs(limits::TUNNEL_HANDSHAKE_TIMEOUT);
