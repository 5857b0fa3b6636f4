//! Upstream services on NATS. See `cmtp-spec/spec/11-nats.md`.

mod acknowledgement;
mod endpoint;
mod failure;
mod inner_calls;
mod isolation;
mod keys;
mod layered;
pub mod link;
mod links;
mod metrics;
mod plain;
mod replies;
mod requester;
mod server_fault;
mod troubles;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use cmtp_base::entropy::NoEntropy;
use cmtp_bus::{BusServer, BusUrl};
use cmtp_server_store::node_keys::NodeKeys;

pub use self::layered::Layered;
pub use self::metrics::AuditMetrics;
pub use self::metrics::BusMetrics;
pub use self::plain::Plain;
use crate::config;
use crate::upstream::nats::endpoint::NatsEndpoint;
use crate::upstream::nats::keys::KeyIssuer;
use crate::upstream::nats::link::NatsLink;
use crate::upstream::nats::links::Links;

/// The node's connections to NATS. Clones share them.
///
/// Connections reconnect automatically. While NATS is down, requests fail with 503.
#[derive(Clone)]
pub struct Bus {
    links: Arc<Links>,
    keys: Arc<KeyIssuer>,
}

impl Bus {
    /// Connects to NATS, if configured. If the server is down, retries in the background.
    pub async fn open(
        configured: &config::Bus,
        node_keys: &Arc<NodeKeys>,
        metrics: BusMetrics,
    ) -> Result<Option<Self>, NoEntropy> {
        let config::Bus::Nats(url) = configured else { return Ok(None) };
        let keys = KeyIssuer::new(Arc::clone(node_keys)).map_err(|_unspecified| NoEntropy)?;
        let keys = Arc::new(keys);
        let links = Links::open(NatsEndpoint::new(url.clone()), Arc::clone(&keys), metrics);
        // If the server is up, connect before the node starts serving.
        links.main.client().await;
        Ok(Some(Self { links, keys }))
    }

    /// Returns the main link, which also carries key requests, cancellations and the audit stream.
    pub fn main(&self) -> &Arc<NatsLink> {
        &self.links.main
    }

    /// Returns the URL, the servers to try, and whether they must use TLS, for a further connection.
    pub fn servers(&self) -> Option<(BusUrl, Vec<BusServer>, bool)> {
        let endpoint = &self.links.endpoint;
        // The borrow keeps another URL's servers out.
        let url = endpoint.url.borrow();
        Some((url.clone(), endpoint.servers(&url).ok()?, endpoint.is_tls.load(Ordering::Relaxed)))
    }

    /// Reconnects if the URL or its credentials have changed.
    pub fn reach(&self, url: &BusUrl) {
        self.links.endpoint.set_url(url);
    }

    /// [NAT-20] Leaves key requests with an unknown id to the other members of the cluster, which
    /// all receive them.
    pub fn share_with_members(&self) {
        self.keys.is_shared.store(true, Ordering::Relaxed);
    }

    /// Replaces the key list that is sent to services.
    pub fn renew(&self, keys: Arc<NodeKeys>) {
        self.keys.renew(keys);
    }
}

/// NATS micro headers for an error's status and message.
const ERROR_CODE: &str = "Nats-Service-Error-Code";
const ERROR_TEXT: &str = "Nats-Service-Error";
