//! `DATA/address`, the file from which other commands learn the address of the running node.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow};
use cmtp_client::{Existing, write_whole};
use cmtp_server::Config;

/// A guard that removes the file when dropped.
pub(crate) struct AddressFile(PathBuf);

/// Records that the node of the data directory `data` listens on `address`.
pub(crate) fn write(data: &Path, address: SocketAddr) -> AddressFile {
    let file = AddressFile(data.join(FILE));
    let text = format!("{address}\n");
    let write = || write_whole(&file.0, text.as_bytes(), Existing::Replace);
    let written = write().or_else(|_full| {
        // On a full disk, removing a stale file frees enough space.
        let _may_not_exist = fs::remove_file(&file.0);
        write()
    });
    // A full disk must not prevent a start. Other commands then report that they can't find the
    // node.
    if let Err(error) = written {
        tracing::warn!(%error, path = %file.0.display(), "can't write the address file");
    }
    file
}

/// Returns the address at which this machine reaches the node that is running on `data`.
pub(crate) fn read(data: &Path) -> anyhow::Result<SocketAddr> {
    let path = data.join(FILE);
    let text = fs::read_to_string(&path).with_context(|| {
        format!(
            "{}: can't find the node's address; the node is not running, is starting or stopping, or could not write this file",
            path.display()
        )
    })?;
    let address = text
        .trim_end()
        .parse()
        .map_err(|_invalid| anyhow!("{}: invalid address; restart the node", path.display()))?;
    Ok(from_this_machine(address))
}

/// Like [`read`], but falls back to the configured address if the file is missing or private.
pub(crate) fn read_or(config: &Config) -> SocketAddr {
    read(&config.data).unwrap_or_else(|_unreadable| from_this_machine(config.listen))
}

fn from_this_machine(mut address: SocketAddr) -> SocketAddr {
    match address.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => address.set_ip(Ipv4Addr::LOCALHOST.into()),
        IpAddr::V6(ip) if ip.is_unspecified() => address.set_ip(Ipv6Addr::LOCALHOST.into()),
        _ => {}
    }
    address
}

impl Drop for AddressFile {
    fn drop(&mut self) {
        // A stale file is harmless, because the journal's lock shows that no node is running.
        let _gone = fs::remove_file(&self.0);
    }
}

/// Name of the file in the data directory.
pub(crate) const FILE: &str = "address";
