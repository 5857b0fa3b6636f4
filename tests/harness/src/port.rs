//! Loopback ports that belong to one test process.
//!
//! A port from `bind(0)` is not enough. While its server starts or restarts, the kernel can give it to another test.

use std::fs;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener};

/// Reserves a port, for TCP and UDP, until this process exits.
///
/// The port is below the kernel's ephemeral range, so no socket gets it by chance.
///
/// # Panics
/// If no such port is free.
pub fn reserve_port() -> u16 {
    let range = fs::read_to_string(EPHEMERAL).expect("Linux has this file");
    let end = range.split_whitespace().next().and_then(|it| it.parse().ok()).expect("a port");
    let ports = FIRST..end;
    // Each process starts elsewhere, so a port is not reused while an earlier test's clients may still send to it.
    let start = (std::process::id() as usize * 64).checked_rem(ports.len()).unwrap_or_default();
    let found = ports.clone().skip(start).chain(ports).find(|&port| try_reserve(port));
    found.unwrap_or_else(|| panic!("no free port from {FIRST} to {end}, where {EPHEMERAL} starts"))
}

fn try_reserve(port: u16) -> bool {
    // An abstract socket is a lock between processes that leaves no file behind.
    let name = SocketAddr::from_abstract_name(format!("cmtp-tests/port/{port}")).expect("a name");
    let Ok(lock) = UnixListener::bind_addr(&name) else { return false };
    let address = (Ipv4Addr::LOCALHOST, port);
    let is_free = TcpListener::bind(address).is_ok() && UdpSocket::bind(address).is_ok();
    if is_free {
        std::mem::forget(lock);
    }
    is_free
}

const EPHEMERAL: &str = "/proc/sys/net/ipv4/ip_local_port_range";
/// Above the default ports that the manual's examples use, and above 10080, the last port that browsers and `fetch` block.
const FIRST: u16 = 10_081;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reserved_port_is_usable_and_is_not_reserved_again() {
        let port = reserve_port();
        assert!(!try_reserve(port));
        TcpListener::bind((Ipv4Addr::LOCALHOST, port)).unwrap();
    }
}
