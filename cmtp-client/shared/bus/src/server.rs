//! Single NATS servers, for a caller that chooses among them itself.

use std::net::IpAddr;
use std::slice;

use async_nats::{Client, ConnectError, ConnectOptions, ServerAddr, ServerInfo};

use crate::{BusUrl, connect_boxed, parse_checked};

/// A NATS server that a URL lists, or that another server has announced.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct BusServer {
    address: ServerAddr,
    /// The name that its certificate must have, if TLS is required.
    tls_name: Option<String>,
}

impl BusServer {
    /// Returns the servers that `url` lists.
    ///
    /// # Errors
    /// [`ConnectError`] if the URL is invalid, or names a file that is unusable.
    pub fn all_in(url: &BusUrl) -> Result<Vec<Self>, ConnectError> {
        let parsed = parse_checked(url.reveal())?;
        let server = |address: &ServerAddr| Self {
            address: address.clone(),
            tls_name: parsed.is_tls.then(|| address.host().to_owned()),
        };
        Ok(parsed.servers.iter().map(server).collect())
    }

    /// Returns the servers that this server announces in `info`.
    ///
    /// A server that is announced over TLS requires TLS. As in async-nats, an IP address is then
    /// verified under this server's host name, and is left out if there is none: a shared authority
    /// may have certified the same private address for somebody else.
    pub fn announced(&self, info: &ServerInfo) -> Vec<Self> {
        let is_ip = |host: &str| host.parse::<IpAddr>().is_ok();
        let own_name = self.tls_name.as_deref().or(info.tls_required.then(|| self.address.host()));
        let server = |host_and_port: &String| {
            let address: ServerAddr = format!("nats://{host_and_port}").parse().ok()?;
            let tls_name = match own_name {
                None => None,
                Some(_) if !is_ip(address.host()) => Some(address.host().to_owned()),
                Some(name) if !is_ip(name) => Some(name.to_owned()),
                Some(_) => return None,
            };
            Some(Self { address, tls_name })
        };
        info.connect_urls.iter().filter_map(server).collect()
    }

    /// Returns whether a connection uses TLS even if the server does not require it.
    pub const fn requires_tls(&self) -> bool {
        self.tls_name.is_some()
    }

    /// Like [`connect_with`](crate::connect_with), but the client uses no other server.
    ///
    /// # Errors
    /// As [`connect`](crate::connect).
    pub async fn connect(
        &self,
        url: &BusUrl,
        complete: impl FnOnce(ConnectOptions) -> ConnectOptions,
    ) -> Result<Client, ConnectError> {
        let url = parse_checked(url.reveal())?;
        let mut options = url.options().ignore_discovered_servers();
        if let Some(name) = &self.tls_name {
            options = options.tls_server_name(name);
        }
        let is_tls = url.is_tls || self.requires_tls();
        connect_boxed(&url, slice::from_ref(&self.address), is_tls, complete(options)).await
    }
}
