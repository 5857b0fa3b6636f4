//! An HTTP server with connection limits and an idle timeout, for a node or a witness.
//!
//! A [`Router`] handles the requests. New connections are always accepted. At a limit, the
//! connection that has been idle longest is closed.

use std::convert::Infallible;
use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use axum::Router;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until};

use crate::descriptors;
use crate::share::networks::address_key;

/// Limits on the peers of a server.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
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

/// The accept loop's record of a connection.
struct OpenConnection {
    address: IpAddr,
    last: LastActivity,
    task: JoinHandle<()>,
}

/// The time of a connection's last request or response, or else of its start.
#[derive(Clone)]
struct LastActivity(Arc<Mutex<Instant>>);

/// Serves requests until the future is dropped.
pub(crate) async fn serve(listener: TcpListener, pages: Router, bounds: Bounds) -> Infallible {
    let mut open = Vec::<OpenConnection>::new();
    let mut is_failing = false;
    loop {
        let accepted = listener.accept().await;
        open.retain(|connection| !connection.task.is_finished());
        let (stream, peer) = match accepted {
            Ok(accepted) => accepted,
            Err(error) if is_peer_error(&error) => continue,
            // Usually too many open files. Warn once, and keep retrying.
            Err(error) => {
                if !is_failing {
                    tracing::warn!(%error, "cannot accept HTTP connections; retrying");
                }
                is_failing = true;
                evict_idlest(&mut open, |_| true).await;
                sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            }
        };
        is_failing = false;
        let address = address_key(peer.ip());
        if open.iter().filter(|connection| connection.address == address).count()
            >= bounds.by_address
        {
            evict_idlest(&mut open, |connection| connection.address == address).await;
        }
        if open.len() >= bounds.connections || descriptors::are_scarce(&stream) {
            evict_idlest(&mut open, |_| true).await;
        }
        let last = LastActivity::now();
        let task = tokio::spawn(serve_connection(
            stream,
            pages.clone(),
            last.clone(),
            bounds.idle_timeout,
        ));
        open.push(OpenConnection { address, last, task });
    }
}

/// Closes the eligible connection that has been idle longest, and waits until its descriptor is
/// free.
async fn evict_idlest(
    open: &mut Vec<OpenConnection>,
    is_eligible: impl Fn(&OpenConnection) -> bool,
) {
    let eligible = open.iter().enumerate().filter(|(_, connection)| is_eligible(connection));
    let Some((idlest, _)) = eligible.min_by_key(|(_, connection)| connection.last.get()) else {
        return;
    };
    let task = open.swap_remove(idlest).task;
    task.abort();
    // The task was aborted or had already finished.
    let _aborted = task.await;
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

impl LastActivity {
    fn now() -> Self {
        Self(Arc::new(Mutex::new(Instant::now())))
    }

    fn get(&self) -> Instant {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn touch(&self) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Instant::now();
    }

    /// Waits until the connection has been idle for `idle_timeout`.
    async fn idle_for(&self, idle_timeout: Duration) {
        loop {
            let until = self.get() + idle_timeout;
            if until <= Instant::now() {
                return;
            }
            sleep_until(until).await;
        }
    }
}

/// Whether `accept` failed only because that peer had already left.
fn is_peer_error(error: &io::Error) -> bool {
    use ErrorKind::{ConnectionAborted, ConnectionRefused, ConnectionReset};
    matches!(error.kind(), ConnectionAborted | ConnectionRefused | ConnectionReset)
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
/// Delay after a failed `accept`.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use std::net::SocketAddr;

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
