//! The HTTP request that opens a tunnel (RFC 6455 section 4.1).

use std::future::pending;
use std::io;

use cmtp_base::entropy;
use cmtp_base::tunnel::websocket_accept;
use cmtp_spec::binding;
use data_encoding::BASE64;
use hyper::client::conn::http1;
use hyper::upgrade::Upgraded;
use hyper::{Request, Response, StatusCode, header};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::connection::tunnel::Listener;
use crate::quic::error::TunnelFault;

/// Turns `stream` into a WebSocket.
///
/// The handshake of tokio-websockets reads a head of any length, and panics on a long `Sec-WebSocket-Accept`.
pub(super) async fn upgrade(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    listener: &Listener<'_>,
) -> Result<Upgraded, TunnelFault> {
    let mut nonce = [0; 16];
    entropy::fill(&mut nonce).map_err(io::Error::other)?;
    let key = BASE64.encode(&nonce);
    let authority = listener.authority();
    // [TUN-1] A client MUST offer the subprotocol.
    let request = Request::get(binding::TUNNEL_PATH)
        .header(header::HOST, authority.strip_suffix(":443").unwrap_or(&authority))
        // Some firewalls reject a request without one.
        .header(header::USER_AGENT, concat!("cmtp/", env!("CARGO_PKG_VERSION")))
        .header(header::CONNECTION, "Upgrade")
        .header(header::UPGRADE, "websocket")
        .header(header::SEC_WEBSOCKET_VERSION, "13")
        .header(header::SEC_WEBSOCKET_KEY, &key)
        .header(header::SEC_WEBSOCKET_PROTOCOL, binding::TUNNEL_SUBPROTOCOL)
        .body(String::new())
        .map_err(io::Error::other)?;
    let handshake =
        http1::Builder::new().title_case_headers(true).handshake(TokioIo::new(stream)).await;
    let (mut sender, connection) = handshake.map_err(io::Error::other)?;
    let exchange = async {
        let response = sender.send_request(request).await.map_err(io::Error::other)?;
        check(&response, &key)?;
        hyper::upgrade::on(response).await.map_err(|error| TunnelFault::Io(io::Error::other(error)))
    };
    let driving = async {
        // The exchange gets the connection's error.
        let _ended = connection.with_upgrades().await;
        pending().await
    };
    tokio::select! {
        upgraded = exchange => upgraded,
        never = driving => never,
    }
}

fn check<B>(response: &Response<B>, key: &str) -> Result<(), TunnelFault> {
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        return Err(TunnelFault::Status(response.status().as_u16()));
    }
    let headers = response.headers();
    let has = |name, value: &str| headers.get(name).is_some_and(|found| found == value);
    // [TUN-1] A client MUST close a WebSocket that has another subprotocol, or none.
    let is_tunnel = has(header::SEC_WEBSOCKET_PROTOCOL, binding::TUNNEL_SUBPROTOCOL)
        && has(header::SEC_WEBSOCKET_ACCEPT, &websocket_accept(key.as_bytes()))
        && !headers.contains_key(header::SEC_WEBSOCKET_EXTENSIONS);
    if is_tunnel { Ok(()) } else { Err(TunnelFault::OtherProtocol) }
}
