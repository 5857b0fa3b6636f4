//! The server side of an HTTP/2 connection.
//!
//! It uses h2 directly, because hyper cannot send `100 Continue` over HTTP/2.

mod body;
mod discard;
mod exchange;
pub(crate) mod frames;
mod liveness;
mod permits;
mod sizes;
mod windows;

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::Router;
use bytes::Bytes;
use h2::server::{Builder, Connection};
use tokio::io::{AsyncRead, AsyncWrite, join, split};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::server::http2::discard::Discards;
use crate::server::http2::frames::OpenBodies;
use crate::server::http2::liveness::Liveness;
use crate::server::http2::sizes::{STREAM_WINDOW, STREAMS_MAX};
use crate::server::http2::windows::Windows;
use crate::server::pacing::{Paced, Turns};

/// Serves requests until the client closes, is idle or is dead, or until `stop` is cancelled and
/// the requests in flight have finished. Returns whether a dead client had requests in flight.
pub(super) async fn serve(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    router: Router,
    idle_timeout: Duration,
    stop: &CancellationToken,
) -> bool {
    let turns = Turns::default();
    let liveness = Liveness::default();
    let (reader, writer) = split(liveness.watch(stream));
    let paced = join(Paced::new(reader, PREFACE.len(), &turns), writer);
    let requests = Requests {
        router,
        reading: CancellationToken::new(),
        bodies: OpenBodies::default(),
        discards: Discards::default(),
        activity: Arc::new(Activity::new()),
        idle_timeout,
    };
    turns.run(pin!(requests.serve(paced, &liveness, stop)), || requests.bodies.join()).await
}

/// The state that the requests of one connection share.
struct Requests {
    router: Router,
    /// Cancelled once a handler reads a body, which it does not do for a stranger.
    reading: CancellationToken,
    bodies: OpenBodies,
    discards: Discards,
    activity: Arc<Activity>,
    idle_timeout: Duration,
}

impl Requests {
    async fn serve(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin,
        liveness: &Liveness,
        stop: &CancellationToken,
    ) -> bool {
        let mut builder = Builder::new();
        builder.max_header_list_size(HEAD_MAX as u32).max_concurrent_streams(STREAMS_MAX);
        // A client may cancel all of its calls at once.
        builder.max_pending_accept_reset_streams(STREAMS_MAX as usize);
        builder.initial_window_size(STREAM_WINDOW).initial_connection_window_size(STREAM_WINDOW);
        // `OpenBodies` limits the memory of short frames instead.
        builder.data_frame_budget(usize::MAX);
        let handshake = timeout(self.idle_timeout, builder.handshake(stream));
        let Some(Ok(Ok(mut connection))) = stop.run_until_cancelled(handshake).await else {
            return false;
        };
        let interval = self.idle_timeout.min(IDLE_TIMEOUT);
        let mut dead = pin!(liveness.until_dead(connection.ping_pong(), interval, FLUSH_TIMEOUT));
        let mut windows = Windows::default();
        tokio::select! {
            () = self.accept(&mut connection, &mut windows) => return false,
            () = &mut dead => return Activity::is_in_flight(&self.activity),
            () = stop.cancelled() => {}
            () = Activity::idle_for(&self.activity, self.idle_timeout) => {}
        }
        if !self.activity.was_used.load(Ordering::Relaxed) {
            return false;
        }
        connection.graceful_shutdown();
        tokio::select! {
            () = self.accept(&mut connection, &mut windows) => false,
            () = dead => Activity::is_in_flight(&self.activity),
            () = Activity::idle_for(&self.activity, FLUSH_TIMEOUT) => false,
        }
    }

    /// Drives the connection until it closes. Cancel safe.
    async fn accept(
        &self,
        connection: &mut Connection<impl AsyncRead + AsyncWrite + Unpin, Bytes>,
        windows: &mut Windows,
    ) {
        loop {
            let is_reading = self.reading.is_cancelled();
            let accepting = poll_fn(|context| {
                let accepted = pin!(connection.accept()).poll(context);
                if is_reading && accepted.is_pending() && windows.adjust(connection, &self.bodies) {
                    context.waker().wake_by_ref();
                }
                accepted
            });
            let accepted = tokio::select! {
                biased;
                () = self.reading.cancelled(), if !is_reading => continue,
                accepted = accepting => accepted,
            };
            let Some(Ok((request, sender))) = accepted else { return };
            let active = Activity::begin(&self.activity);
            let request = request.map(|stream| self.bodies.add(stream));
            let responding =
                exchange::respond(&self.router, &self.reading, &self.discards, request, sender);
            tokio::spawn(async move {
                // An error means that the client has reset the stream or is gone.
                let _gone = responding.await;
                drop(active);
            });
        }
    }
}

/// The use of an HTTP/2 connection. Each request in flight holds a reference.
struct Activity {
    was_used: AtomicBool,
    /// Whether a request has begun since the last check.
    is_recent: AtomicBool,
}

impl Activity {
    const fn new() -> Self {
        Self { was_used: AtomicBool::new(false), is_recent: AtomicBool::new(false) }
    }

    fn begin(this: &Arc<Self>) -> Arc<Self> {
        this.was_used.store(true, Ordering::Relaxed);
        this.is_recent.store(true, Ordering::Relaxed);
        Arc::clone(this)
    }

    fn is_in_flight(this: &Arc<Self>) -> bool {
        Arc::strong_count(this) > 1
    }

    /// Waits until there has been no request for `time`.
    async fn idle_for(this: &Arc<Self>, time: Duration) {
        let interval = CHECK_INTERVAL.min(time / 5);
        let mut idle = Duration::ZERO;
        while idle < time {
            sleep(interval).await;
            let is_busy = this.is_recent.swap(false, Ordering::Relaxed) || Self::is_in_flight(this);
            idle = if is_busy { Duration::ZERO } else { idle + interval };
        }
    }
}

/// RFC 9113 section 3.4.
pub(super) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// Maximum size of a request head in either version, in bytes.
pub(super) const HEAD_MAX: usize = 64 << 10;
/// Default time to wait for the next request's head in either version, as in nginx.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(75);
/// Time for a slow client to read the responses that the connection still buffers.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(300);
const CHECK_INTERVAL: Duration = Duration::from_secs(15);

#[cfg(test)]
mod tests;
