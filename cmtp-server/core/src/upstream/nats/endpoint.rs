//! The NATS endpoint that all links connect to.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_nats::{ConnectError, ServerInfo};
use cmtp_bus::{BusServer, BusUrl};
use parking_lot::Mutex;
use tokio::sync::watch;

/// The NATS URL and related state, shared by all links.
#[derive(Clone)]
pub(super) struct NatsEndpoint {
    pub(super) url: Arc<watch::Sender<BusUrl>>,
    /// Set once a server has required TLS. All later connections then require it too.
    pub(super) is_tls: Arc<AtomicBool>,
    /// Whether any route has a layered service, which needs to request keys.
    pub(super) is_layered: Arc<AtomicBool>,
    /// Locked during an attempt to connect, because a server may check logins one at a time.
    pub(super) turn: Arc<tokio::sync::Mutex<()>>,
    /// The servers of the latest announcement under the current URL.
    discovered: Arc<Mutex<Vec<BusServer>>>,
}

impl NatsEndpoint {
    pub(super) fn new(url: BusUrl) -> Self {
        Self {
            url: Arc::new(watch::Sender::new(url)),
            is_tls: Arc::default(),
            is_layered: Arc::default(),
            turn: Arc::default(),
            discovered: Arc::default(),
        }
    }

    /// Records that layered services need to request keys.
    pub(super) fn require_keys(&self) {
        self.is_layered.store(true, Ordering::Relaxed);
    }

    /// [NAT-29] Returns the servers to try: those of `url`, then the discovered ones, which may be
    /// unreachable from here. Each group is shuffled to spread the load.
    pub(super) fn servers(&self, url: &BusUrl) -> Result<Vec<BusServer>, ConnectError> {
        let configured = BusServer::all_in(url)?;
        let is_tls = self.is_tls.load(Ordering::Relaxed);
        let mut servers = self.discovered.lock().clone();
        // An announcement in plain text may be forged.
        servers.retain(|it| it.requires_tls() || !is_tls);
        servers.extend_from_slice(&configured);
        let random = RandomState::new();
        servers.sort_by_cached_key(|it| (!configured.contains(it), random.hash_one(it)));
        servers.dedup();
        Ok(servers)
    }

    /// Remembers the servers that `server`, which was reached through `url`, announces in `info`.
    ///
    /// They replace the earlier ones, because the address of a server that has left may be reused.
    pub(super) fn discover(&self, url: &BusUrl, server: &BusServer, info: &ServerInfo) {
        let mut servers = server.announced(info);
        // The borrow keeps `set_url` out until the list is stored.
        let current = self.url.borrow();
        if *current == *url && !servers.is_empty() {
            servers.truncate(DISCOVERED_MAX);
            // A server that shuts down no longer announces itself, but may be the first to return.
            servers.push(server.clone());
            *self.discovered.lock() = servers;
        }
    }

    /// Makes all links reconnect if `url` differs from the current one.
    pub(super) fn set_url(&self, url: &BusUrl) {
        self.url.send_if_modified(|current| {
            let is_changed = current != url;
            if is_changed {
                current.clone_from(url);
                self.discovered.lock().clear();
                self.is_tls.store(false, Ordering::Relaxed);
            }
            is_changed
        });
    }
}

/// Maximum number of announced addresses that are kept.
const DISCOVERED_MAX: usize = 64;
