//! Lookup of the user who owns a local TCP connection, by sock_diag(7).
//!
//! `/proc/net/tcp` has the same data, but lists every socket and skips some while others close.

use std::io;
use std::net::{IpAddr, SocketAddr};

use bytes::BufMut;
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink};

/// Returns the user id of the socket that is connected from `peer` to `door`.
pub(super) fn owner(peer: SocketAddr, door: SocketAddr) -> io::Result<u32> {
    let (flags, protocol) = (SocketFlags::CLOEXEC, Some(netlink::SOCK_DIAG));
    let socket =
        rustix::net::socket_with(AddressFamily::NETLINK, SocketType::DGRAM, flags, protocol)?;
    rustix::net::send(&socket, &request(peer, door), SendFlags::empty())?;
    // The kernel has replied by the time that `send` returns.
    let mut reply = [0; 1024];
    let (length, _) = rustix::net::recv(&socket, &mut reply[..], RecvFlags::DONTWAIT)?;
    let reply = reply.get(..length).unwrap_or_default();
    let number = |at: usize| reply.get(at..)?.first_chunk().copied().map(u32::from_ne_bytes);
    let is_found = reply.get(4..6) == Some(&SOCK_DIAG_BY_FAMILY.to_ne_bytes()[..]);
    // Without a connection the kernel may return a listener. A socket that its process has closed
    // has no inode, and is reported as root's.
    let is_open = reply.get(STATE) != Some(&TCP_LISTEN) && number(INODE).is_some_and(|it| it != 0);
    let closed = || io::Error::new(io::ErrorKind::NotConnected, "its other end is closed");
    number(UID).filter(|_| is_found && is_open).ok_or_else(closed)
}

/// Encodes `nlmsghdr` and `inet_diag_req_v2` for one socket.
fn request(source: SocketAddr, destination: SocketAddr) -> Vec<u8> {
    let family = if source.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let mut out = Vec::new();
    out.put_u32_ne(REQUEST_LENGTH);
    out.put_u16_ne(SOCK_DIAG_BY_FAMILY);
    out.put_u16_ne(NLM_F_REQUEST);
    // Sequence number and port id.
    out.put_bytes(0, 8);
    out.put_slice(&[family.as_raw() as u8, IPPROTO_TCP, 0, 0]);
    // All states.
    out.put_u32_ne(u32::MAX);
    out.put_u16(source.port());
    out.put_u16(destination.port());
    for address in [source.ip(), destination.ip()] {
        match address {
            IpAddr::V4(address) => out.extend(address.octets().into_iter().chain([0; 12])),
            IpAddr::V6(address) => out.extend(address.octets()),
        }
    }
    // Any interface, and no cookie.
    out.put_u32_ne(0);
    out.put_u64_ne(u64::MAX);
    out
}

const REQUEST_LENGTH: u32 = 72;
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NLM_F_REQUEST: u16 = 1;
const IPPROTO_TCP: u8 = 6;
const TCP_LISTEN: u8 = 10;
/// Offsets in a reply, which is `nlmsghdr` followed by `inet_diag_msg`.
const STATE: usize = 17;
const UID: usize = 80;
const INODE: usize = 84;
