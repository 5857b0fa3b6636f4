//! Connections to a provider through an HTTP proxy (RFC 9110 section 9.3.6).

use std::io;

use data_encoding::BASE64;
use percent_encoding::percent_decode_str;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::Instant;
use ureq::{Proxy, ProxyProtocol};

use crate::upstream::http::socket;

/// Returns a connection on which `proxy` relays all bytes to `host` and `port`. The proxy looks up the name.
pub(super) async fn connect(
    proxy: &Proxy,
    host: &str,
    port: u16,
    deadline: Instant,
) -> io::Result<TcpStream> {
    let target =
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
    let opened = open(proxy, &target, deadline).await;
    // Its URL may have a password.
    opened.map_err(|it| {
        io::Error::other(format!("the proxy {}:{}: {it}", proxy.host(), proxy.port()))
    })
}

async fn open(proxy: &Proxy, target: &str, deadline: Instant) -> io::Result<TcpStream> {
    if proxy.protocol() != ProxyProtocol::Http {
        return Err(io::Error::other("a route needs a proxy whose URL starts with http://"));
    }
    let host = proxy.host().trim_matches(['[', ']']);
    let mut stream = socket::connect(host, proxy.port(), None, deadline).await?;
    let login = proxy.username().map(|user| {
        let pair = format!("{user}:{}", proxy.password().unwrap_or_default());
        let encoded = BASE64.encode(&Vec::from_iter(percent_decode_str(&pair)));
        format!("Proxy-Authorization: Basic {encoded}\r\n")
    });
    let login = login.unwrap_or_default();
    let request = format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n{login}\r\n");
    stream.write_all(request.as_bytes()).await?;
    let head = read_head(&mut stream).await?;
    let status =
        head.split(|it| b" \r".contains(it)).nth(1).filter(|_| head.starts_with(b"HTTP/1."));
    match status.and_then(|it| str::from_utf8(it).ok()?.parse::<u16>().ok()) {
        Some(200..300) => Ok(stream),
        Some(status) => Err(io::Error::other(format!("CONNECT {target} got the status {status}"))),
        None => Err(io::Error::other("its response is not HTTP")),
    }
}

/// Reads one byte at a time, because the bytes after the head are the provider's.
async fn read_head(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        if head.len() >= HEAD_MAX {
            return Err(io::Error::other("its response is too long"));
        }
        head.push(stream.read_u8().await?);
    }
    Ok(head)
}

const HEAD_MAX: usize = 16 << 10;
