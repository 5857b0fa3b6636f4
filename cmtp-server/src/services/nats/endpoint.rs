//! The NATS endpoint that all links connect to.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use cmtp_client::bus::BusUrl;
use tokio::sync::watch;

/// The NATS URL and related state, shared by all links.
#[derive(Clone)]
pub(super) struct Place {
    pub(super) url: Arc<watch::Sender<BusUrl>>,
    /// Set once a server has required TLS. All later connections then require it too.
    pub(super) is_tls: Arc<AtomicBool>,
    /// Whether any route has a layered service, which needs to request keys.
    pub(super) is_layered: Arc<AtomicBool>,
}

impl Place {
    pub(super) fn new(url: BusUrl) -> Self {
        Self {
            url: Arc::new(watch::Sender::new(url)),
            is_tls: Arc::default(),
            is_layered: Arc::default(),
        }
    }

    /// Records that layered services need to request keys.
    pub(super) fn keys_are_needed(&self) {
        self.is_layered.store(true, Ordering::Relaxed);
    }

    /// Makes all links reconnect if `url` differs from the current one.
    pub(super) fn change(&self, url: &BusUrl) {
        self.url.send_if_modified(|there| {
            let is_other = there != url;
            if is_other {
                there.clone_from(url);
                self.is_tls.store(false, Ordering::Relaxed);
            }
            is_other
        });
    }
}
