//! The QUIC endpoints of HTTP/3.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::Arc;

use anyhow::Context;
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quinn::{ClientConfig, Connection, Endpoint, EndpointConfig, ServerConfig, TransportConfig};
use socket2::SockRef;

use crate::keys::{HOST, Keys};
use crate::peer::announce;

/// Creates a listening endpoint and prints its address.
pub(crate) fn server(keys: &Keys, alpn: &[u8]) -> anyhow::Result<Endpoint> {
    let crypto = QuicServerConfig::try_from(keys.server(alpn)?)?;
    let mut config = ServerConfig::with_crypto(Arc::new(crypto));
    config.transport_config(transport());
    let endpoint = endpoint(Some(config))?;
    announce(endpoint.local_addr()?);
    Ok(endpoint)
}

/// Connects, and returns the connection with its endpoint.
pub(crate) async fn connect(
    address: SocketAddr,
    keys: &Keys,
    alpn: &[u8],
) -> anyhow::Result<(Endpoint, Connection)> {
    let crypto = QuicClientConfig::try_from(keys.client(alpn)?)?;
    let mut config = ClientConfig::new(Arc::new(crypto));
    config.transport_config(transport());
    let mut endpoint = endpoint(None)?;
    endpoint.set_default_client_config(config);
    let connection = endpoint.connect(address, HOST)?.await.context("no connection")?;
    Ok((endpoint, connection))
}

fn endpoint(server: Option<ServerConfig>) -> anyhow::Result<Endpoint> {
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
    let buffers = SockRef::from(&socket);
    buffers.set_recv_buffer_size(SOCKET_BUFFER)?;
    buffers.set_send_buffer_size(SOCKET_BUFFER)?;
    let runtime = Arc::new(quinn::TokioRuntime);
    Ok(Endpoint::new(EndpointConfig::default(), server, socket, runtime)?)
}

fn transport() -> Arc<TransportConfig> {
    let mut transport = TransportConfig::default();
    transport.max_concurrent_bidi_streams(STREAMS.into());
    Arc::new(transport)
}

/// The system default drops packets under load.
const SOCKET_BUFFER: usize = 4 << 20;
/// More than are ever in flight here; many more cost memory and time for each connection.
const STREAMS: u32 = 256;
