//! An HTTP server with connection limits and an idle timeout, for a node or a witness.
//!
//! A [`Router`] handles the requests. New connections are always accepted. At a limit, the
//! connection that has been idle longest is closed.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::time::Duration;

use axum::Router;
use cmtp_base::accept::{Accepted, AtLimit, LastActivity, accept_loop};
use cmtp_server_store::descriptors;
use cmtp_server_store::share::networks::address_key;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use tokio::net::{TcpListener, TcpStream};

/// Limits on the peers of a server.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// Maximum number of connections.
    connections: usize,
    /// Maximum number of connections from one address.
    by_address: usize,
    /// Time from the connection's start or last response to the end of the next request's head.
    /// Also the time to read a response.
    idle_timeout: Duration,
}

impl Default for Bounds {
    fn default() -> Self {
        Self { connections: CONNECTIONS, by_address: BY_ADDRESS, idle_timeout: IDLE_TIMEOUT }
    }
}

/// Serves requests until the future is dropped.
pub async fn serve(listener: TcpListener, pages: Router, bounds: Bounds) -> Infallible {
    let at_limit = AtLimit::EvictIdlest {
        by_address: bounds.by_address,
        address: |peer: &SocketAddr| address_key(peer.ip()),
        is_scarce: |stream: &TcpStream| descriptors::are_scarce(stream),
    };
    let start = |Accepted { stream, last, .. }: Accepted<TcpStream, SocketAddr>| {
        Some(serve_connection(stream, pages.clone(), last, bounds.idle_timeout))
    };
    accept_loop(|| listener.accept(), bounds.connections, at_limit, start).await
}

async fn serve_connection(
    stream: TcpStream,
    pages: Router,
    last: LastActivity,
    idle_timeout: Duration,
) {
    let (pages, active) = (TowerToHyperService::new(pages), last.clone());
    let pages = service_fn(move |request| {
        active.touch();
        let (response, active) = (pages.call(request), active.clone());
        async move {
            let response = response.await;
            active.touch();
            response
        }
    });
    let mut http = http1::Builder::new();
    let connection = http.max_buf_size(HEAD_MAX).serve_connection(TokioIo::new(stream), pages);
    tokio::select! {
        // The peer is gone, so there is no one to report an error to.
        _ended = connection => {}
        () = last.idle_for(idle_timeout) => {}
    }
}

/// Maximum bytes of a request's head, buffered per connection: 32 MiB in total.
const HEAD_MAX: usize = 64 << 10;
/// Many times what monitoring, auditors and logs need at once.
const CONNECTIONS: usize = 512;
/// Keeps a few addresses from evicting all others, but allows for a reverse proxy's single address.
const BY_ADDRESS: usize = 128;
/// Twice the usual scrape interval of 15 s, so that monitoring keeps its connection. Responses are
/// about 20 kB.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use std::sync::Arc;

    use axum::body::{Body, Bytes};
    use axum::routing::get;
    use futures::{StreamExt, stream};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::sync::Semaphore;

    use super::*;

    /// A timeout that outlasts any test.
    const LONG: Duration = Duration::from_secs(600);
    /// Long enough for a busy machine to read a request that is already there.
    const SHORT: Duration = Duration::from_secs(2);

    async fn start(pages: Router, bounds: Bounds) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(serve(listener, pages, bounds));
        address
    }

    fn page() -> Router {
        Router::new().route("/", get(|| async { "here" }))
    }

    async fn request(stream: &mut TcpStream) -> String {
        stream.write_all(b"GET / HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
        let mut response = Vec::new();
        while !response.ends_with(b"here") {
            assert_ne!(
                stream.read_buf(&mut response).await.unwrap(),
                0,
                "closed without a response"
            );
        }
        String::from_utf8(response).unwrap()
    }

    /// Waits until the server has closed the connection.
    async fn closed(mut stream: TcpStream) {
        // A reset counts as a close.
        let _reset = stream.read_to_end(&mut Vec::new()).await;
    }

    #[tokio::test]
    async fn an_idle_connection_is_closed() {
        let bounds = Bounds { idle_timeout: SHORT, ..Bounds::default() };
        let address = start(page(), bounds).await;
        closed(TcpStream::connect(address).await.unwrap()).await;
        let mut half = TcpStream::connect(address).await.unwrap();
        half.write_all(b"GET / HTTP/1.1\r\nho").await.unwrap();
        closed(half).await;
        let mut reused = TcpStream::connect(address).await.unwrap();
        request(&mut reused).await;
        closed(reused).await;
    }

    #[tokio::test]
    async fn a_peer_that_does_not_read_its_response_is_dropped() {
        // The response body holds the permit until it is dropped.
        let sending = Arc::new(Semaphore::new(1));
        let held = Arc::clone(&sending);
        let endless = async move || {
            let permit = held.acquire_owned().await.unwrap();
            let body = stream::repeat(Bytes::from_static(&[0; 64 << 10]));
            Body::from_stream(body.map(move |part| {
                let _sending = &permit;
                Ok::<_, Infallible>(part)
            }))
        };
        let bounds = Bounds { idle_timeout: SHORT, ..Bounds::default() };
        let address = start(Router::new().route("/", get(endless)), bounds).await;
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(b"GET / HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
        assert_eq!(stream.read_u8().await.unwrap(), b'H');
        let _left = sending.acquire().await.unwrap();
    }

    #[tokio::test]
    async fn the_idlest_connection_is_evicted() {
        let bounds = Bounds { connections: 3, by_address: 2, idle_timeout: LONG };
        let address = start(page(), bounds).await;
        let mut first = TcpStream::connect(address).await.unwrap();
        request(&mut first).await;
        let second = TcpStream::connect(address).await.unwrap();
        // The first connection is more active than the second, which never sent a request.
        request(&mut first).await;
        let mut third = TcpStream::connect(address).await.unwrap();
        request(&mut third).await;
        closed(second).await;
        request(&mut first).await;
    }
}
