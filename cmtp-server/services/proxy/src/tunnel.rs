//! Connections to a provider through an HTTP proxy (RFC 9110 section 9.3.6).

use std::error::Error;
use std::{io, iter};

use cmtp_base::Proxy;
use hyper::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use tokio::net::TcpStream;
use tokio::time::Instant;
use tower_service::Service;

use crate::socket;

/// Returns a connection on which `proxy` relays all bytes to `host` and `port`. The proxy looks up the name.
pub(super) async fn connect(
    proxy: &Proxy,
    host: &str,
    port: u16,
    deadline: Instant,
) -> io::Result<TcpStream> {
    let target =
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
    open(proxy, &target, deadline).await.map_err(|error| {
        let cause = iter::successors(Some(&error as &dyn Error), |&it| it.source()).last();
        let cause = cause.unwrap_or(&error);
        io::Error::other(format!("the proxy {proxy} did not accept CONNECT {target}: {cause}"))
    })
}

async fn open(proxy: &Proxy, target: &str, deadline: Instant) -> io::Result<TcpStream> {
    if proxy.address().scheme_str() != Some("http") {
        return Err(io::Error::other("a route needs a proxy whose URL starts with http://"));
    }
    let mut connector = HttpConnector::new();
    connector.set_connect_timeout(Some(deadline.saturating_duration_since(Instant::now())));
    let mut tunnel = Tunnel::new(proxy.address().clone(), connector);
    if let Some(authorization) = proxy.authorization() {
        tunnel = tunnel.with_auth(authorization.clone());
    }
    let target: Uri = target.parse().map_err(io::Error::other)?;
    let stream = tunnel.call(target).await.map_err(io::Error::other)?.into_inner();
    socket::configure(&stream)?;
    Ok(stream)
}
