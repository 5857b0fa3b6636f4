//! The gateway's sockets. TLS ends here.
//!
//! This file accepts connections, makes the TLS handshake, and stops gracefully. [`frontend`] passes each
//! request to the site of its host name. [`tls`] gets the certificates from files, from [`acme`] or
//! from [`self_signed`]. [`tunnel`] passes a connection on to the node's QUIC.

pub mod acme;
pub mod certificate;
pub(crate) mod certificates;
pub(crate) mod chain;
pub mod error;
pub mod files;
pub mod frontend;
mod metrics;
mod proxy_protocol;
mod renewal;
pub mod self_signed;
pub mod tls;
pub mod tunnel;

use std::convert::Infallible;
use std::future::pending;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use cmtp_base::accept::{Accepted, AtLimit, accept_loop};
use cmtp_base::tls::is_handshake;
use cmtp_client_door::{ConnectionEnd, HttpConnection};
use cmtp_server_core::service::boxed;
use cmtp_server_store::descriptors;
use cmtp_server_store::share::networks::address_key;
use futures::future::join_all;
use rustix::io::Errno;
use rustls::PeerMisbehaved;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_rustls::TlsAcceptor;
use tokio_util::task::task_tracker::TaskTrackerToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

use crate::access_log;
use crate::listener::certificates::{ACME, HTTP2};
use crate::listener::frontend::{ConnectionInfo, Frontend};
use crate::listener::proxy_protocol::Header;
use crate::listener::tunnel::Handover;
use crate::users::rejections::Rejections;

/// Listens on a TCP address. `[::]` stands for all addresses, also on a machine without IPv6.
///
/// # Errors
/// The error names the address.
pub fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let listen = |address: SocketAddr| {
        let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
        socket.set_reuseaddr(true)?;
        socket.bind(address)?;
        socket.listen(BACKLOG)
    };
    let listened = listen(address).or_else(|error| match Errno::from_io_error(&error) {
        Some(Errno::AFNOSUPPORT) if address.ip().is_unspecified() => {
            listen((Ipv4Addr::UNSPECIFIED, address.port()).into())
        }
        _ => Err(error),
    });
    listened.map_err(|error| {
        let is_privileged = error.kind() == io::ErrorKind::PermissionDenied;
        let hint =
            if is_privileged { "; a port below 1024 needs CAP_NET_BIND_SERVICE" } else { "" };
        io::Error::new(error.kind(), format!("can't listen on {address}: {error}{hint}"))
    })
}

impl Frontend {
    /// Serves until [`Self::stop`]. Returns whether all calls in flight have finished and have their proofs.
    pub async fn serve(self: &Arc<Self>, listener: TcpListener) -> io::Result<bool> {
        let tls = Arc::clone(&self.certificates).acceptor().map_err(io::Error::other)?;
        let connections = TaskTracker::new();
        let serving = async {
            self.stop.run_until_cancelled(self.accept(listener, tls, &connections)).await;
            connections.close();
            self.sites.all().iter().for_each(|site| site.gateway.end_conversations());
            // A request may be on its way, also on a connection that is still in its handshake.
            let _idle_ones_remain = timeout(LAST_REQUEST_TIMEOUT, connections.wait()).await;
            self.closing.cancel();
            let closed = Instant::now();
            // Streams may never end by themselves, so they are cut after a while.
            let _streams_remain = timeout_at(closed + DRAIN_TIMEOUT, connections.wait()).await;
            self.uploads.close();
            let _slow_ones_remain = timeout_at(closed + UPLOAD_TIMEOUT, self.uploads.wait()).await;
            let sites = self.sites.all();
            let closing = join_all(sites.iter().map(|site| site.gateway.close()));
            let is_finished = timeout_at(closed + WRITE_TIMEOUT, closing).await.is_ok();
            let _slow_readers_remain = timeout(FLUSH_TIMEOUT, connections.wait()).await;
            is_finished
        };
        // It reads files, and a slow disk must not delay new connections.
        let frontend = Arc::clone(self);
        let _maintenance =
            AbortOnDropHandle::new(tokio::spawn(async move { frontend.maintain().await }));
        tokio::select! {
            is_finished = serving => Ok(is_finished),
            never = self.follow_stop_delay() => match never {},
        }
    }

    /// Moves clients to other servers. A load balancer that passes TCP through can't move a connection.
    async fn follow_stop_delay(&self) -> Infallible {
        let delay = self.sites.stop_delay().await;
        self.leaving.cancel();
        sleep(delay + LAST_REQUEST_TIMEOUT).await;
        self.retiring.cancel();
        pending().await
    }

    async fn accept(
        self: &Arc<Self>,
        listener: TcpListener,
        tls: TlsAcceptor,
        connections: &TaskTracker,
    ) -> Infallible {
        let start = |accepted: Accepted<TcpStream, SocketAddr>| {
            let Accepted { stream, peer, is_over_limit, .. } = accepted;
            let peer = peer.ip().to_canonical();
            if is_over_limit {
                self.reject_crowded(peer);
                return None;
            }
            let share = self.take_share(peer)?;
            if self.spares_descriptors && descriptors::are_scarce(&stream) {
                self.reject(&format!(
                    "closed a connection from {peer}: the remaining file descriptors are reserved for the journal; raise the open file limit"
                ));
                return None;
            }
            let door = Arc::clone(self);
            let tls = if self.certificates.is_plain() { None } else { Some(tls.clone()) };
            let mut in_listener = Some(connections.token());
            // Boxed, because the task would have two copies of this large future.
            Some(Box::pin(async move {
                door.metrics.connections.inc();
                door.serve_socket(stream, peer, tls, &mut in_listener).await;
                door.metrics.connections.dec();
                drop(share);
            }))
        };
        accept_loop(|| listener.accept(), CONNECTIONS_MAX, AtLimit::Reject, start).await
    }

    /// Counts a connection against `address` while the result lives, unless that has too many.
    fn take_share(&self, address: IpAddr) -> Option<Arc<()>> {
        let share = self.addresses.get_or_insert_with(address_key(address), || ());
        if Arc::strong_count(&share) > PER_ADDRESS_MAX && !self.sites.balancers().has(address) {
            self.reject_crowded(address);
            return None;
        }
        Some(share)
    }

    /// Finds the client of a new connection, and serves it.
    async fn serve_socket(
        self: &Arc<Self>,
        mut stream: TcpStream,
        peer: IpAddr,
        tls: Option<TlsAcceptor>,
        in_listener: &mut Option<TaskTrackerToken>,
    ) {
        set_options(&stream);
        let balancers = self.sites.balancers();
        // [DOR-39] Only a listed proxy may name another address.
        let mut header = None;
        if balancers.use_proxy_protocol && balancers.has(peer) {
            let Some(read) = self.read_header(&mut stream, peer).await else { return };
            header = Some(read);
        }
        let (address, _share) = match header {
            Some(Header::Client(address)) => {
                let Some(share) = self.take_share(address) else { return };
                (address, Some(share))
            }
            _ => (peer, None),
        };
        let rejections = Rejections::default();
        let handover = Handover::default();
        let connection = ConnectionInfo {
            peer,
            has_tls: tls.is_some(),
            header,
            rejections: rejections.clone(),
            conduct: Arc::default(),
            handover: handover.clone(),
        };
        let door = Arc::clone(self);
        let router =
            Router::new().fallback(move |request| boxed(move || door.respond(connection, request)));
        let (invalid, status) = oneshot::channel();
        let stop = if self.retiring.is_cancelled() { &self.closing } else { &self.retiring };
        let idle_timeout = balancers.idle_timeout_of(peer);
        // Without `with_state`, axum converts the handler again for each request.
        let http = HttpConnection::logging_to(&self.errors, router.with_state(()))
            .with_client(address, invalid)
            .with_idle_timeout(idle_timeout)
            .until(stop.clone());
        let recording = async {
            if let Ok(status) = status.await {
                self.metrics.count(status);
                access_log::write_invalid(address, status);
            }
        };
        let serving = async {
            tokio::select! {
                () = self.serve_connection(stream, address, tls, http, &handover, in_listener) => {}
                () = rejections.stalled() => self.reject(&format!(
                    "closed a connection from {address}, which has no credentials and does not read its responses"
                )),
            }
        };
        // Boxed, because `join!` would have two copies of this large future.
        tokio::join!(Box::pin(serving), recording);
    }

    /// Returns `None` if the connection must be closed.
    async fn read_header(&self, stream: &mut TcpStream, peer: IpAddr) -> Option<Header> {
        let reading = timeout(HANDSHAKE_TIMEOUT, proxy_protocol::read(stream));
        let cause = match self.closing.run_until_cancelled(reading).await? {
            Ok(Ok(header)) => return Some(header),
            Ok(Err(error)) if error.kind() == io::ErrorKind::InvalidData => error.to_string(),
            // A load balancer's health check may only connect.
            Ok(Err(_closed)) => return None,
            Err(_elapsed) => {
                format!("it has not arrived in {} seconds", HANDSHAKE_TIMEOUT.as_secs())
            }
        };
        self.reject(&format!("rejected the PROXY header from {peer}: {cause}"));
        None
    }

    async fn serve_connection(
        &self,
        mut stream: TcpStream,
        address: IpAddr,
        tls: Option<TlsAcceptor>,
        http: HttpConnection<'_>,
        handover: &Handover,
        in_listener: &mut Option<TaskTrackerToken>,
    ) {
        let deadline = Instant::now() + HANDSHAKE_TIMEOUT;
        let mut first = [0; proxy_protocol::START_MAX];
        // A proxy sends its header at once. A plain connection without one must keep its idle timeout.
        let patience = if tls.is_some() { HANDSHAKE_TIMEOUT } else { PLAIN_PEEK_TIMEOUT };
        let peeking = timeout(patience, stream.peek(&mut first));
        let Some(peeked) = self.closing.run_until_cancelled(peeking).await else { return };
        // The next read reports any error again.
        let first = if let Ok(Ok(length)) = peeked { &first[..length] } else { &[] };
        if proxy_protocol::is_header(first) {
            return self.reject(&format!(
                "closed a connection from {address}, which begins with a PROXY header; if it is \
                 a load balancer, list it under proxies and set proxy-protocol"
            ));
        }
        let end = match tls {
            // [TUN-22] A tunnel's client tries TLS first, so that is no mistake to warn of.
            None if is_handshake(first) && self.sites.has_tunnel() => return,
            None => {
                let end = http.serve(&mut stream).await;
                handover.serve(&mut stream, in_listener).await;
                end
            }
            Some(tls) => {
                let handshake = timeout_at(deadline, async {
                    reject_plain_http(&mut stream, first).await?;
                    tls.accept(&mut stream).await
                });
                match self.closing.run_until_cancelled(handshake).await {
                    Some(Ok(Ok(tls))) if tls.get_ref().1.alpn_protocol() == Some(HTTP2) => {
                        http.serve_http2(tls).await
                    }
                    // RFC 8737 section 3: the handshake is the whole response.
                    Some(Ok(Ok(tls))) if tls.get_ref().1.alpn_protocol() == Some(ACME) => return,
                    Some(Ok(Ok(mut tls))) => {
                        let end = http.serve(&mut tls).await;
                        handover.serve(&mut tls, in_listener).await;
                        end
                    }
                    // A load balancer's health check closes the connection without a handshake.
                    Some(Ok(Err(error))) if error.kind() == io::ErrorKind::InvalidData => {
                        let cause = handshake_failure(&error);
                        return self.reject(&format!("TLS handshake with {address}: {cause}"));
                    }
                    _ => return,
                }
            }
        };
        if end == ConnectionEnd::Reset {
            // If this fails, the connection is already broken.
            let _broken = stream.set_zero_linger();
        }
    }

    pub(super) async fn accept_monitoring(self: &Arc<Self>, listener: Option<TcpListener>) {
        let Some(listener) = listener else { return };
        let start = |Accepted { mut stream, .. }: Accepted<TcpStream, SocketAddr>| {
            let door = Arc::clone(self);
            Some(async move {
                // By reference as in `serve_connection`, because each type compiles a server again.
                HttpConnection::logging_to(&door.errors, door.monitoring())
                    .serve(&mut stream)
                    .await;
            })
        };
        match accept_loop(|| listener.accept(), MONITORING_MAX, AtLimit::Wait, start).await {}
    }

    fn reject_crowded(&self, address: IpAddr) {
        self.reject(&format!(
            "closed a connection from {address}: the limit is {PER_ADDRESS_MAX} for an \
             address that is not a trusted proxy, and {CONNECTIONS_MAX} in all"
        ));
    }

    fn reject(&self, message: &str) {
        self.metrics.rejected_connections.inc();
        self.errors.log(|| message.to_owned());
    }
}

/// A failure only delays small chunks, or leaves a stalled peer to other timeouts.
fn set_options(stream: &TcpStream) {
    let _optional = stream.set_nodelay(true);
    let socket = SockRef::from(stream);
    // A quiet stream would otherwise outlive a client that has vanished.
    let probes = TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE);
    let _optional = socket.set_tcp_keepalive(&probes.with_retries(KEEPALIVE_PROBES));
    #[cfg(target_os = "linux")]
    let _optional = socket.set_tcp_user_timeout(Some(STALL_TIMEOUT));
    // Megabytes of unsent data would hide a slow reader's progress for minutes.
    #[cfg(target_os = "linux")]
    let _optional = socket.set_tcp_notsent_lowat(UNSENT_MAX);
}

fn handshake_failure(error: &io::Error) -> String {
    match error.get_ref().and_then(|it| it.downcast_ref()) {
        Some(rustls::Error::PeerMisbehaved(PeerMisbehaved::ServerNameMustContainOneHostName)) => {
            "the client's server name (SNI) is not a host name; send it without a port".to_owned()
        }
        _ => error.to_string(),
    }
}

/// Responds to a client that has left out TLS, which could not read an alert. It has sent `first`.
async fn reject_plain_http(stream: &mut TcpStream, first: &[u8]) -> io::Result<()> {
    if !first.first().is_some_and(u8::is_ascii_uppercase) {
        return Ok(());
    }
    stream.write_all(NEEDS_TLS.as_bytes()).await?;
    // Closing with an unread request would reset the connection.
    let _or_reset = stream.try_read(&mut [0; 4096]);
    Err(io::Error::new(io::ErrorKind::InvalidData, "the client speaks plain HTTP"))
}

const NEEDS_TLS: &str = "HTTP/1.0 400 Bad Request\r\ncontent-type: text/plain\r\n\r\n\
                         This port expects TLS; use https:// in the URL.\n";
const CONNECTIONS_MAX: usize = 16_384;
/// Enough for an office behind one address.
const PER_ADDRESS_MAX: usize = 2048;
const BACKLOG: u32 = 4096;
const MONITORING_MAX: usize = 64;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
const PLAIN_PEEK_TIMEOUT: Duration = Duration::from_secs(1);
/// Time for which a client may read nothing of a response.
#[cfg(target_os = "linux")]
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
#[cfg(target_os = "linux")]
const UNSENT_MAX: u32 = 128 << 10;
/// Silence before the first TCP keepalive probe, and between probes. A vanished client is noticed after a minute.
const KEEPALIVE: Duration = Duration::from_secs(15);
const KEEPALIVE_PROBES: u32 = 3;
/// The first wait of a stop. The whole stop takes less than the unit's `TimeoutStopSec`.
const LAST_REQUEST_TIMEOUT: Duration = Duration::from_millis(500);
/// The deadlines for streams, for request bodies and for writes, from the end of the first wait.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(20);
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);
/// The last wait of a stop.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
