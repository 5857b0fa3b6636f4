//! The settings of a gateway.

use std::sync::Arc;

use cmtp_client_core::KnownPeers;
use cmtp_codec::PublicKey;
use cmtp_codec::http::ApiName;

use crate::proofs::ProofStore;
use crate::scope::Scope;
use crate::upkeep::ProofUpkeep;

/// Settings of a [`Gateway`](super::Gateway).
#[derive(Debug)]
#[non_exhaustive]
pub struct GatewayConfig {
    /// The targets that HTTP clients may call. Default: all reads and no writes.
    pub scope: Scope,
    /// The API for which the gateway is a reverse proxy. Default: none, so that paths are targets.
    pub api: Option<ApiConfig>,
    /// The keys for paths that start with `/@peer/`. Default: each name is looked up once, and
    /// pinned for the life of the gateway.
    pub peers: KnownPeers,
    /// Whether to store the latest exchanges for [`Gateway::recent`](super::Gateway::recent). Default: `false`.
    pub record_recent: bool,
    /// Receives warnings and rejected requests for the operator. Default: they are logged with
    /// `tracing`.
    pub warn: fn(&str),
}

impl Default for GatewayConfig {
    fn default() -> Self {
        let warn = |warning: &str| tracing::warn!("{warning}");
        Self {
            scope: Scope::default(),
            api: None,
            peers: KnownPeers::default(),
            record_recent: false,
            warn,
        }
    }
}

/// The API that a [`Gateway`](super::Gateway) is a reverse proxy for.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ApiConfig {
    /// The name of the node's API route.
    pub name: ApiName,
    /// The store for the proof of each exchange.
    pub proofs: Arc<ProofStore>,
    /// The peer of the node that serves the API. Default: none. The [`Scope`] then names
    /// that peer's own targets.
    pub peer: Option<PublicKey>,
    /// Whether [`Gateway::router`](super::Gateway::router) passes requests from other sites' pages if the API's route has
    /// `cors`. Any page can then call the API with the door's identity. Default: `false`.
    pub allows_cors: bool,
    /// The evidence to add to the stored proofs. Default: none. With any, the gateway must be created
    /// in a Tokio runtime.
    pub upkeep: ProofUpkeep,
}

impl ApiConfig {
    /// Creates the settings for the API `name`.
    pub fn new(name: ApiName, proofs: ProofStore) -> Self {
        Self {
            name,
            proofs: Arc::new(proofs),
            peer: None,
            allows_cors: false,
            upkeep: ProofUpkeep::default(),
        }
    }
}
