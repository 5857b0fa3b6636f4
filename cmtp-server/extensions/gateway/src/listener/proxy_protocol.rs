//! The PROXY protocol, versions 1 and 2: a load balancer's header before the bytes of its client.

use std::io;
use std::net::IpAddr;

use proxy_header::{ParseConfig, ProxyHeader};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

/// The start of a connection from a proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Header {
    /// The connection is this client's.
    Client(IpAddr),
    /// The header names no address, as in a health check.
    Local,
    /// The connection begins with something else.
    Missing,
}

/// Reads the header, and no byte after it. An invalid one gives `InvalidData`.
pub(super) async fn read(stream: &mut TcpStream) -> io::Result<Header> {
    let invalid = |cause: String| io::Error::new(io::ErrorKind::InvalidData, cause);
    let config = ParseConfig { include_tlvs: false, ..ParseConfig::default() };
    let mut bytes = vec![0; HEADER_MAX];
    let mut taken = 0;
    while taken < HEADER_MAX {
        let seen = taken + stream.peek(&mut bytes[taken..]).await?;
        if seen == taken {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let is_possible = |start: &&[u8]| start.iter().zip(&bytes[..seen]).all(|(a, b)| a == b);
        if !STARTS.iter().any(is_possible) {
            return if taken == 0 { Ok(Header::Missing) } else { Err(invalid(MALFORMED.into())) };
        }
        if let Some(length) = local_length(&bytes[..seen]) {
            let mut rest = stream.take((length - taken) as u64);
            tokio::io::copy(&mut rest, &mut tokio::io::sink()).await?;
            if rest.limit() > 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            return Ok(Header::Local);
        }
        match ProxyHeader::parse(&bytes[..seen], config) {
            Ok((header, length)) => {
                let source = header.proxied_address().map(|it| it.source.ip().to_canonical());
                stream.read_exact(&mut bytes[taken..length]).await?;
                return Ok(source.map_or(Header::Local, Header::Client));
            }
            Err(proxy_header::Error::BufferTooShort) => {
                taken += stream.read_exact(&mut bytes[taken..seen]).await?;
            }
            Err(_malformed) => return Err(invalid(MALFORMED.into())),
        }
    }
    Err(invalid(format!("it has more than {HEADER_MAX} bytes")))
}

/// Returns the whole length of a version 2 header with the command `LOCAL`. The receiver must ignore
/// its family and its content, which the library would check.
fn local_length(first: &[u8]) -> Option<usize> {
    let &[0x20, _family, high, low, ..] = first.strip_prefix(V2_START)? else { return None };
    Some(V2_START.len() + 4 + usize::from(u16::from_be_bytes([high, low])))
}

/// Returns whether the first bytes of a connection are those of a header.
pub(super) fn is_header(first: &[u8]) -> bool {
    STARTS.iter().any(|start| first.starts_with(start))
}

/// Bytes that [`is_header`] needs.
pub(super) const START_MAX: usize = 13;
const STARTS: [&[u8]; 3] = [b"PROXY TCP", b"PROXY UNKNOWN", V2_START];
const V2_START: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
/// Version 2 allows 64 KiB, but load balancers send a few hundred bytes at most.
const HEADER_MAX: usize = 4096;
const MALFORMED: &str = "it is malformed";
