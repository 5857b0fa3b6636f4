//! The TCP port of a shared door or of the gateway.

use std::net::SocketAddr;
use std::path::Path;

use anyhow::{Context, anyhow};
use cmtp_client::text::TextError;
use cmtp_server_gateway::listener::certificate::Certificate;
use listenfd::ListenFd;
use tokio::net::TcpListener;

use crate::owner;

/// The socket that a service manager has passed. It queues connections across a restart.
pub(crate) struct Inherited(Option<std::net::TcpListener>);

impl Inherited {
    /// Takes the socket. This changes the environment, so it must precede all other threads.
    pub(crate) fn take() -> anyhow::Result<Self> {
        let socket = ListenFd::from_env().take_tcp_listener(0);
        Ok(Self(socket.context("the service manager must pass a TCP socket, with ListenStream=")?))
    }

    /// Listens on the socket, or else on `address`, which `setting` can change.
    pub(crate) fn or_listen(
        self,
        address: SocketAddr,
        setting: &str,
    ) -> anyhow::Result<TcpListener> {
        let Some(socket) = self.0 else { return listen(address, setting) };
        socket.set_nonblocking(true)?;
        Ok(TcpListener::from_std(socket)?)
    }
}

pub(crate) fn listen(address: SocketAddr, setting: &str) -> anyhow::Result<TcpListener> {
    cmtp_server_gateway::listener::bind(address)
        .map_err(|error| anyhow!("{error}; choose another address with {setting}"))
}

/// Reads a certificate or its key with the rights of whoever named the file.
pub(crate) fn read_certificate(file: &Path, max: u64) -> Result<String, TextError> {
    owner::read_named(file, || Certificate::read_file(file, max))
}
