//! The door's TCP connections, and its graceful stop.

use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use cmtp_base::accept::{Accepted, AtLimit, accept_loop};
use cmtp_client::door::{ConnectionEnd, HttpConnection};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_util::task::TaskTracker;

use crate::share::networks::address_key;
use crate::shared_door::SharedDoor;
use crate::shared_door::certificate::HTTP2;
use crate::shared_door::forwarded::is_proxy;
use crate::shared_door::rejections::Rejections;
use crate::weak_map::WeakMap;

impl SharedDoor {
    /// Serves the API on `listener`, and `/healthz` and `/metrics` on `monitoring`, until
    /// [`SharedDoor::stop`]. Returns whether all calls in flight have finished and have their proofs.
    ///
    /// # Errors
    /// If TLS cannot be set up.
    pub async fn serve(
        self: &Arc<Self>,
        listener: TcpListener,
        monitoring: Option<TcpListener>,
    ) -> io::Result<bool> {
        let tls = self.certificate.clone().map(|it| it.acceptor()).transpose();
        let (tls, connections) = (tls.map_err(io::Error::other)?, TaskTracker::new());
        let serving = async {
            self.stop.run_until_cancelled(self.accept(listener, tls, &connections)).await;
            connections.close();
            // Streams may never end by themselves, so they are cut after a while.
            let _streams_remain = timeout(DRAIN_TIMEOUT, connections.wait()).await;
            let is_finished = timeout(WRITE_TIMEOUT, self.gateway.close()).await.is_ok();
            let _slow_readers_remain = timeout(FLUSH_TIMEOUT, connections.wait()).await;
            is_finished
        };
        let background = async {
            tokio::join!(self.maintain(), self.accept_monitoring(monitoring));
        };
        tokio::select! {
            is_finished = serving => Ok(is_finished),
            () = background => Ok(false),
        }
    }

    async fn accept(
        self: &Arc<Self>,
        listener: TcpListener,
        tls: Option<TlsAcceptor>,
        connections: &TaskTracker,
    ) -> Infallible {
        // Each connection holds a reference to the value of its address.
        let addresses = WeakMap::<IpAddr, ()>::default();
        let start = |accepted: Accepted<TcpStream, SocketAddr>| {
            let Accepted { stream, peer, is_over_limit, .. } = accepted;
            let peer = peer.ip().to_canonical();
            let address = addresses.get_or_insert_with(address_key(peer), || ());
            let is_crowded =
                Arc::strong_count(&address) > PER_ADDRESS_MAX && !is_proxy(peer, &self.proxies);
            if is_crowded || is_over_limit {
                self.reject(&format!(
                    "closed a connection from {peer}: the limit is {PER_ADDRESS_MAX} for an \
                     address that --proxy does not name, and {CONNECTIONS_MAX} in all"
                ));
                return None;
            }
            let (door, tls) = (Arc::clone(self), tls.clone());
            Some(connections.track_future(async move {
                door.metrics.connections.inc();
                let rejections = Rejections::default();
                tokio::select! {
                    () = door.serve_connection(stream, peer, tls, rejections.clone()) => {}
                    () = rejections.stalled() => door.reject(&format!(
                        "closed a connection from {peer}, which does not read its rejections"
                    )),
                }
                door.metrics.connections.dec();
                drop(address);
            }))
        };
        accept_loop(|| listener.accept(), CONNECTIONS_MAX, AtLimit::Reject, start).await
    }

    async fn serve_connection(
        self: &Arc<Self>,
        mut stream: TcpStream,
        peer: IpAddr,
        tls: Option<TlsAcceptor>,
        rejections: Rejections,
    ) {
        // A failure only delays small chunks, or leaves a stalled peer to other timeouts.
        let _optional = stream.set_nodelay(true);
        #[cfg(target_os = "linux")]
        let _optional = socket2::SockRef::from(&stream).set_tcp_user_timeout(Some(STALL_TIMEOUT));
        // Megabytes of unsent data would hide a slow reader's progress for minutes.
        #[cfg(target_os = "linux")]
        let _optional = socket2::SockRef::from(&stream).set_tcp_notsent_lowat(UNSENT_MAX);
        let door = Arc::clone(self);
        let router = Router::new().fallback(move |request| door.respond(peer, rejections, request));
        let http = HttpConnection::new(&self.gateway, router).until(self.stop.clone());
        let end = match tls {
            None => http.serve(&mut stream).await,
            Some(tls) => {
                let handshake = timeout(HANDSHAKE_TIMEOUT, tls.accept(&mut stream));
                match self.stop.run_until_cancelled(handshake).await {
                    Some(Ok(Ok(tls))) if tls.get_ref().1.alpn_protocol() == Some(HTTP2) => {
                        http.serve_http2(tls).await
                    }
                    Some(Ok(Ok(tls))) => http.serve(tls).await,
                    // A load balancer's health check closes the connection without a handshake.
                    Some(Ok(Err(error))) if error.kind() == io::ErrorKind::InvalidData => {
                        return self.reject(&format!("TLS handshake with {peer}: {error}"));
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

    async fn accept_monitoring(self: &Arc<Self>, listener: Option<TcpListener>) {
        let Some(listener) = listener else { return };
        let start = |Accepted { stream, .. }: Accepted<TcpStream, SocketAddr>| {
            let door = Arc::clone(self);
            Some(async move {
                HttpConnection::new(&door.gateway, door.monitoring()).serve(stream).await;
            })
        };
        match accept_loop(|| listener.accept(), MONITORING_MAX, AtLimit::Wait, start).await {}
    }

    fn reject(&self, message: &str) {
        self.metrics.rejected_connections.inc();
        self.gateway.log_rejection(message);
    }
}

const CONNECTIONS_MAX: usize = 16_384;
/// Enough for an office behind one address.
const PER_ADDRESS_MAX: usize = 2048;
const MONITORING_MAX: usize = 64;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for which a client may read nothing of a response.
#[cfg(target_os = "linux")]
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
#[cfg(target_os = "linux")]
const UNSENT_MAX: u32 = 128 << 10;
/// The three waits of a stop. Together they are below the unit's `TimeoutStopSec`.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
const WRITE_TIMEOUT: Duration = Duration::from_secs(50);
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
