//! The HTTP connections of a node or a witness: how many there are, and for how long nothing may happen on one.
//!
//! What is answered is the business of a [`Router`]. Whoever connects is let in: where there is no room, that connection goes on
//! which nothing was asked or answered for the longest time.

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

/// What peers may use of a server.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    /// Connections in all.
    connections: usize,
    /// Connections from one address.
    by_address: usize,
    /// From the beginning, or the last answer, to the end of the next request's head; and for an answer to be taken.
    idle_timeout: Duration,
}

impl Default for Bounds {
    fn default() -> Self {
        Self { connections: CONNECTIONS, by_address: BY_ADDRESS, idle_timeout: IDLE_TIMEOUT }
    }
}

/// A connection, as the one who accepts sees it.
struct OpenConnection {
    address: IpAddr,
    last: LastActivity,
    task: JoinHandle<()>,
}

/// When a connection began, or something was asked or answered on it last.
#[derive(Clone)]
struct LastActivity(Arc<Mutex<Instant>>);

/// Answers requests until it is dropped.
pub(crate) async fn serve(listener: TcpListener, pages: Router, bounds: Bounds) -> Infallible {
    let mut open = Vec::<OpenConnection>::new();
    let mut is_failing = false;
    loop {
        let accepted = listener.accept().await;
        open.retain(|connection| !connection.task.is_finished());
        let (stream, peer) = match accepted {
            Ok(accepted) => accepted,
            Err(error) if is_peer_error(&error) => continue,
            // Too many open files, as a rule: it is tried again, and said once.
            Err(error) => {
                if !is_failing {
                    tracing::warn!(%error, "HTTP connections can't be accepted for now");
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

/// Ends the connection of those that `may_go` on which nothing happened for the longest time; its descriptor is free then.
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
    // It was told to end, or has ended.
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
        // Nobody is left who could be told how.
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

    /// Waits until nothing happened for so long.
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

/// Whether a peer was gone before it was accepted, so that the next one is.
fn is_peer_error(error: &io::Error) -> bool {
    use ErrorKind::{ConnectionAborted, ConnectionRefused, ConnectionReset};
    matches!(error.kind(), ConnectionAborted | ConnectionRefused | ConnectionReset)
}

/// Bytes of a request's head, which may be in memory of each connection: 32 MiB for all.
const HEAD_MAX: usize = 64 << 10;
/// Many times what monitoring, auditors and logs need at a time.
const CONNECTIONS: usize = 512;
/// So that it takes more than a few addresses to send others away; a proxy in front of the server has one.
const BY_ADDRESS: usize = 128;
/// Twice the 15 s between two looks of most monitoring, which keeps its connection; answers have 20 kB.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Between two tries to accept where the system refuses.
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

    /// For what is to stay open as long as a test runs.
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
            assert_ne!(stream.read_buf(&mut response).await.unwrap(), 0, "an answer");
        }
        String::from_utf8(response).unwrap()
    }

    /// Waits until the server has closed the connection.
    async fn closed(mut stream: TcpStream) {
        // A reset is as good as an end.
        let _reset = stream.read_to_end(&mut Vec::new()).await;
    }

    #[tokio::test]
    async fn a_connection_on_which_nothing_happens_is_closed() {
        let bounds = Bounds { idle_timeout: SHORT, ..Bounds::default() };
        let address = start(page(), bounds).await;
        closed(TcpStream::connect(address).await.unwrap()).await;
        let mut half = TcpStream::connect(address).await.unwrap();
        half.write_all(b"GET / HTTP/1.1\r\nho").await.unwrap();
        closed(half).await;
        let mut kept = TcpStream::connect(address).await.unwrap();
        request(&mut kept).await;
        closed(kept).await;
    }

    #[tokio::test]
    async fn a_peer_that_does_not_take_its_answer_is_left() {
        // Held by the answer's body as long as there is one.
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
    async fn the_quietest_makes_room() {
        let bounds = Bounds { connections: 3, by_address: 2, idle_timeout: LONG };
        let address = start(page(), bounds).await;
        let mut first = TcpStream::connect(address).await.unwrap();
        request(&mut first).await;
        let second = TcpStream::connect(address).await.unwrap();
        // The first one is busier than the second, which never asked.
        request(&mut first).await;
        let mut third = TcpStream::connect(address).await.unwrap();
        request(&mut third).await;
        closed(second).await;
        request(&mut first).await;
    }
}
