//! TCP connections through an HTTP proxy (RFC 9110 section 9.3.6).

use std::error::Error;
use std::time::Duration;
use std::{io, iter};

use http::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use tokio::net::TcpStream;
use tower_service::Service;

use crate::Proxy;

impl Proxy {
    /// Returns a connection on which the proxy relays all bytes to `host` and `port`. The proxy looks up the name.
    /// `timeout` limits only the connection to the proxy.
    ///
    /// # Errors
    /// If the proxy is unreachable, rejects the request, or needs TLS. The error never has its password.
    pub async fn connect(&self, host: &str, port: u16, timeout: Duration) -> io::Result<TcpStream> {
        let target =
            if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        self.open(&target, timeout).await.map_err(|error| {
            let cause = iter::successors(Some(&error as &dyn Error), |&it| it.source()).last();
            let cause = cause.unwrap_or(&error);
            io::Error::other(format!("the proxy {self} did not accept CONNECT {target}: {cause}"))
        })
    }

    async fn open(&self, target: &str, timeout: Duration) -> io::Result<TcpStream> {
        if self.address().scheme_str() != Some("http") {
            return Err(io::Error::other("this needs a proxy whose URL starts with http://"));
        }
        let mut connector = HttpConnector::new();
        connector.set_connect_timeout(Some(timeout));
        let mut tunnel = Tunnel::new(self.address().clone(), connector);
        if let Some(authorization) = self.authorization() {
            tunnel = tunnel.with_auth(authorization.clone());
        }
        let target: Uri = target.parse().map_err(io::Error::other)?;
        Ok(tunnel.call(target).await.map_err(io::Error::other)?.into_inner())
    }
}
