//! [POL-19] The evidence that a client runs on the node's machine.
//!
//! A loopback address is no evidence, because a UDP proxy has one too. A proxy's client cannot bind a Unix socket
//! on the proxy's machine.

use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use cmtp_codec::Digest;

use crate::platform;

/// The socket that marks one connection as local, for as long as it lives.
#[derive(Debug)]
pub struct LocalMark {
    _socket: UnixDatagram,
    address: SocketAddr,
}

impl LocalMark {
    /// Marks the connection whose exporter has this digest.
    ///
    /// # Errors
    /// If the socket cannot be bound.
    pub fn set(exporter_digest: &Digest) -> io::Result<Self> {
        let address = address_of(exporter_digest)?;
        let mark = Self { _socket: UnixDatagram::bind_addr(&address)?, address };
        if let Some(path) = mark.address.as_pathname() {
            // The node may run as another user, and needs write permission to connect.
            fs::set_permissions(path, fs::Permissions::from_mode(0o666))?;
        }
        Ok(mark)
    }

    /// Returns whether a process of this machine has marked that connection.
    pub fn is_set(exporter_digest: &Digest) -> bool {
        let connect = || UnixDatagram::unbound()?.connect_addr(&address_of(exporter_digest)?);
        connect().is_ok()
    }
}

impl Drop for LocalMark {
    fn drop(&mut self) {
        if let Some(path) = self.address.as_pathname() {
            // A file that stays has no listener, and so marks nothing.
            let _left = fs::remove_file(path);
        }
    }
}

fn address_of(exporter_digest: &Digest) -> io::Result<SocketAddr> {
    let digest = data_encoding::HEXLOWER.encode(&exporter_digest.0);
    platform::local_socket(&format!("cmtp-local-{digest}"))
}
