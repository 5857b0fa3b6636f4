//! The accept loop of every HTTP listener.

use std::convert::Infallible;
use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until};

/// The action of a listener that has its maximum of open connections.
#[derive(Debug)]
pub enum AtLimit<S, P> {
    /// Leave new connections in the kernel's backlog.
    Wait,
    /// Pass new connections on with [`Accepted::is_over_limit`] set.
    Reject,
    /// Close the connection that has been idle longest. A failed `accept` closes one too.
    EvictIdlest {
        /// Maximum number of connections from one address.
        by_address: usize,
        /// Returns the address that a peer counts against.
        address: fn(&P) -> IpAddr,
        /// Whether descriptors are scarce, going by the newest stream.
        is_scarce: fn(&S) -> bool,
    },
}

/// A new connection.
#[derive(Debug)]
pub struct Accepted<S, P> {
    /// The connection's stream.
    pub stream: S,
    /// The peer's address.
    pub peer: P,
    /// Whether the connection must be rejected. See [`AtLimit::Reject`].
    pub is_over_limit: bool,
    /// The time by which [`AtLimit::EvictIdlest`] chooses.
    pub last: LastActivity,
}

/// The time of a connection's last request or response, or else of its start.
#[derive(Clone, Debug)]
pub struct LastActivity(Arc<Mutex<Instant>>);

/// A connection that may be evicted.
struct OpenConnection {
    address: IpAddr,
    last: LastActivity,
    task: JoinHandle<()>,
}

/// Accepts connections until the future is dropped.
///
/// `start` returns the task that serves a connection, or `None` if it rejects the connection. Each
/// task counts against `max`, and outlives the loop.
pub async fn accept_loop<S, P, A, T>(
    accept: impl Fn() -> A,
    max: usize,
    at_limit: AtLimit<S, P>,
    start: impl Fn(Accepted<S, P>) -> Option<T>,
) -> Infallible
where
    A: Future<Output = io::Result<(S, P)>>,
    T: Future<Output = ()> + Send + 'static,
{
    let slots = Arc::new(Semaphore::new(max));
    let mut open = Vec::<OpenConnection>::new();
    let mut is_failing = false;
    loop {
        if matches!(at_limit, AtLimit::Wait) {
            // Only this loop takes slots, so the slot stays free.
            drop(slots.acquire().await);
        }
        let accepted = accept().await;
        open.retain(|connection| !connection.task.is_finished());
        let (stream, peer) = match accepted {
            Ok(accepted) => accepted,
            Err(error) if is_peer_error(&error) => continue,
            // Usually too many open files. Warn once, and keep retrying.
            Err(error) if matches!(at_limit, AtLimit::EvictIdlest { .. }) => {
                if !is_failing {
                    // Only the node evicts, and its operators filter by this target.
                    tracing::warn!(target: "cmtp_server_node::listeners", %error, "cannot accept HTTP connections; retrying");
                }
                is_failing = true;
                evict_idlest(&mut open, None).await;
                sleep(RETRY_DELAY_AFTER_EVICTION).await;
                continue;
            }
            Err(_no_descriptor) => {
                sleep(RETRY_DELAY).await;
                continue;
            }
        };
        is_failing = false;
        let mut evictable = None;
        if let AtLimit::EvictIdlest { by_address, address, is_scarce } = at_limit {
            let address = address(&peer);
            if open.iter().filter(|it| it.address == address).count() >= by_address {
                evict_idlest(&mut open, Some(address)).await;
            }
            if open.len() >= max || is_scarce(&stream) {
                evict_idlest(&mut open, None).await;
            }
            evictable = Some(address);
        }
        let slot = Arc::clone(&slots).try_acquire_owned();
        let last = LastActivity(Arc::new(Mutex::new(Instant::now())));
        let accepted = Accepted { stream, peer, is_over_limit: slot.is_err(), last: last.clone() };
        let Some(serving) = start(accepted) else { continue };
        let task = tokio::spawn(async move {
            serving.await;
            drop(slot);
        });
        open.extend(evictable.map(|address| OpenConnection { address, last, task }));
    }
}

/// Closes the connection that has been idle longest, of one address or of all, and waits until its
/// descriptor is free.
async fn evict_idlest(open: &mut Vec<OpenConnection>, address: Option<IpAddr>) {
    let eligible = (0..open.len()).filter(|&at| address.is_none_or(|it| it == open[at].address));
    let Some(idlest) = eligible.min_by_key(|&at| *open[at].last.0.lock()) else { return };
    let task = open.swap_remove(idlest).task;
    task.abort();
    // The task was aborted or had already finished.
    let _aborted = task.await;
}

impl LastActivity {
    /// Records a request or a response.
    pub fn touch(&self) {
        *self.0.lock() = Instant::now();
    }

    /// Waits until the connection has been idle for `idle_timeout`.
    pub async fn idle_for(&self, idle_timeout: Duration) {
        loop {
            let until = *self.0.lock() + idle_timeout;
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

/// Delay after a failed `accept`.
const RETRY_DELAY: Duration = Duration::from_secs(1);
const RETRY_DELAY_AFTER_EVICTION: Duration = Duration::from_millis(100);
