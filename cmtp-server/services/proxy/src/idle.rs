//! The idle connections of one upstream.

use std::sync::{Arc, Weak};
use std::time::Duration;

use cmtp_spec::limits;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::protocol::Protocol;
use crate::server::Sender;

/// Maximum idle time before a write: half of what HTP-9 allows, to leave time for transit. Services
/// close idle connections after one second or more.
const WRITE_IDLE: Duration = Duration::from_millis(500);
const READ_IDLE: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct IdlePool(Arc<Mutex<IdleList>>);

#[derive(Default)]
struct IdleList {
    /// Oldest first, which is also the order in which services close them.
    connections: Vec<IdleConnection>,
    is_swept: bool,
    is_closed: bool,
    unused: Unused,
}

/// The connections that were closed lately, because their owners did not return in time.
///
/// The side that closes a connection first cannot use its port for a minute, and Linux has 28,000 ports.
#[derive(Default)]
struct Unused {
    count: usize,
    /// The end of the period that `count` covers.
    until: Option<Instant>,
}

pub(super) struct IdleConnection {
    pub(super) sender: Sender,
    /// The time at which its last response ended.
    pub(super) since: Instant,
    /// The only caller that may use it, if it is not for all.
    pub(super) owner: Option<u64>,
    /// Whether its last response was a 500, after which uvicorn closes a connection without a notice.
    pub(super) has_failed: bool,
}

/// The request for which a connection is needed.
#[derive(Clone, Copy)]
pub(super) struct Need {
    pub(super) protocol: Protocol,
    /// Whether the request may be sent again if the server has just closed the connection.
    pub(super) is_repeatable: bool,
    pub(super) caller: u64,
}

/// The reason why a request needs a new connection.
pub(super) enum Miss {
    NoneIdle,
    /// [HTP-24] The suitable ones belong to other callers.
    Owned,
}

impl IdlePool {
    /// Takes the most recently used connection that suits a request.
    pub(super) fn take(
        &self,
        Need { protocol, is_repeatable, caller }: Need,
    ) -> Result<IdleConnection, Miss> {
        // [HTP-9] A write uses a new connection, or one that responded very recently.
        let max_idle = if is_repeatable { READ_IDLE } else { WRITE_IDLE };
        let idle = &mut self.0.lock().connections;
        let now = Instant::now();
        let fresh = idle.iter().enumerate().rev().take_while(|(_, it)| now - it.since < max_idle);
        let mut miss = Miss::NoneIdle;
        for (position, it) in fresh.filter(|(_, it)| protocol.accepts(it.sender.protocol())) {
            if it.sender.is_closed() || it.has_failed && !is_repeatable {
                continue;
            }
            if it.owner.is_none_or(|owner| owner == caller) {
                return Ok(idle.remove(position));
            }
            miss = Miss::Owned;
        }
        Err(miss)
    }

    pub(super) fn put(&self, connection: IdleConnection) {
        let mut state = self.0.lock();
        if state.is_closed {
            return;
        }
        let IdleList { connections: idle, unused, .. } = &mut *state;
        // Responses leave in batches, so the next burst of requests is as large as the last one.
        if idle.len() as u64 >= limits::ROUTE_CONNECTIONS {
            // The oldest one's owner is the least likely to return.
            unused.add(usize::from(idle.remove(0).owner.is_some()));
        }
        idle.push(connection);
        if !std::mem::replace(&mut state.is_swept, true) {
            tokio::spawn(sweep(Arc::downgrade(&self.0)));
        }
    }

    /// Prepares for a new connection, which replaces the oldest of another caller if there are many. A server may
    /// limit its connections, so their number must follow the requests in flight, and not the callers.
    pub(super) fn make_room(&self) {
        let IdleList { connections: idle, unused, .. } = &mut *self.0.lock();
        let mut owned = idle.iter().enumerate().filter(|(_, it)| it.owner.is_some());
        if let Some((oldest, _)) = owned.next()
            && owned.count() >= OWNED_MAX
        {
            idle.remove(oldest);
            unused.add(1);
        }
    }

    /// Returns whether there are so many callers that a further connection would not be used again by its owner.
    pub(super) fn is_crowded(&self) -> bool {
        let unused = &self.0.lock().unused;
        unused.count >= UNUSED_MAX && unused.until > Some(Instant::now())
    }

    pub(super) fn close_oldest(&self) {
        let idle = &mut self.0.lock().connections;
        if let Some(oldest) = idle.iter().position(|it| !it.sender.is_closed()) {
            idle.drain(..=oldest);
        }
    }

    /// Closes all connections, and any that come later.
    pub(super) fn close(&self) {
        let mut state = self.0.lock();
        state.is_closed = true;
        state.connections.clear();
    }
}

impl Unused {
    fn add(&mut self, count: usize) {
        let now = Instant::now();
        if self.until <= Some(now) {
            *self = Self { count: 0, until: Some(now + UNUSED_PERIOD) };
        }
        self.count += count;
    }
}

/// Closes the connections that are unlikely to be used again, until none is left.
async fn sweep(pool: Weak<Mutex<IdleList>>) {
    loop {
        sleep(WRITE_IDLE).await;
        let Some(pool) = pool.upgrade() else { return };
        let mut state = pool.lock();
        let IdleList { connections: idle, unused, .. } = &mut *state;
        let now = Instant::now();
        idle.retain(|it| !it.sender.is_closed() && now - it.since < READ_IDLE);
        let is_for_one_reader =
            |it: &IdleConnection| it.owner.is_some() && now - it.since >= WRITE_IDLE;
        let surplus =
            idle.iter().filter(|it| is_for_one_reader(it)).count().saturating_sub(OWNED_MAX);
        idle.extract_if(.., |it| is_for_one_reader(it)).take(surplus).for_each(drop);
        unused.add(surplus);
        if idle.is_empty() {
            state.is_swept = false;
            return;
        }
    }
}

/// The number of idle connections with an owner that are always kept. They suit a few callers.
const OWNED_MAX: usize = 8;
/// With up to 256 that are still idle then, the node closes 100 connections a second, which take 6,000 ports.
const UNUSED_MAX: usize = 250;
const UNUSED_PERIOD: Duration = Duration::from_secs(5);

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use hyper::client::conn::http1::handshake;
    use hyper_util::rt::TokioIo;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_pool_is_crowded_while_callers_do_not_return() {
        for (callers, is_crowded) in [(OWNED_MAX, false), (1000, true)] {
            let pool = IdlePool::default();
            let mut sockets = Vec::new();
            for caller in (0..callers as u64).cycle().take(2 * UNUSED_MAX) {
                let need = Need { protocol: Protocol::Http1, is_repeatable: false, caller };
                if let Ok(connection) = pool.take(need) {
                    pool.put(connection);
                    continue;
                }
                pool.make_room();
                let (socket, server) = tokio::io::duplex(1);
                let (sender, task) = handshake(TokioIo::new(socket)).await.unwrap();
                sockets.push((task, server));
                let sender = Sender::Http1 { sender, guard: None };
                pool.put(IdleConnection {
                    sender,
                    since: Instant::now(),
                    owner: Some(caller),
                    has_failed: false,
                });
                assert!(pool.0.lock().connections.len() <= OWNED_MAX + 1);
            }
            assert_eq!(pool.is_crowded(), is_crowded, "{callers}");
            sleep(UNUSED_PERIOD).await;
            assert!(!pool.is_crowded());
        }
    }
}
