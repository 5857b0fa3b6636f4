//! The node: the server of CMTP, the Cumulus Mesh Transport Protocol.
//!
//! A node accepts requests over QUIC, checks each request's JWT, and dispatches its target (an FQMN) to a
//! service. Each step adds a layer to a hash chain, which the node signs. Its HTTPS gateway gives plain
//! HTTP clients the same proofs.
//!
//! ```text
//! QUIC → listeners ┐
//!                  ├→ pipeline → upstream → a NATS, HTTP or gRPC service
//! HTTPS → gateway ─┘      └→ storage
//! ```
//!
//! | Folder | Part in a call |
//! |---|---|
//! | `listeners/quic` | Accepts the connection, and reads each request from its stream |
//! | `gateway` | Authenticates an HTTPS user, converts their request, and serves its proof |
//! | `pipeline` | Takes the request through its steps, and seals the layers, which makes the proof |
//! | `access` | Verifies the token, and evaluates the policies for the caller and the target |
//! | `upstream` | Calls the service |
//! | `storage/journal` | Stores the exchange, and signs its receipt |
//!
//! The journal has everything that a response attests before the response is sent. The node never
//! changes a layer made by another party, and never executes a write twice.
//!
//! Start with [`Config`] and [`Node`]. [`Listener`] serves a node over QUIC, and [`https::Https`] over
//! HTTPS. A route leads to a [`Service`], and a program that embeds the node registers its own in
//! [`Services`]. For an example, run `cargo run -p cmtp-server --example embedded`. [`cluster`] runs a
//! node on several machines.

mod access;
mod builtin;
mod clock;
pub mod cluster;
mod config;
mod descriptors;
#[doc(hidden)]
pub mod erasure;
#[doc(hidden)]
pub mod fleet;
mod gateway;
mod limits;
mod listeners;
#[doc(hidden)]
pub mod miner;
mod node;
mod node_keys;
mod pipeline;
mod pool;
mod proxy;
mod refusal;
mod routes;
pub mod service;
mod share;
mod storage;
mod telemetry;
#[doc(hidden)]
pub mod test_hooks;
mod upstream;
mod weak_map;
mod witness;

/// The node's HTTPS listener. Start from [`https::Https`].
pub mod https {
    pub use crate::gateway::in_node::{Https, prepare_apis};
    pub use crate::gateway::listener::error::HttpsError;
    pub use cmtp_base::pem::CertificateError;
}

#[doc(hidden)]
pub mod shared_door {
    pub use crate::gateway::listener::bind;
    pub use crate::gateway::listener::certificate::Certificate;
    pub use crate::gateway::standalone::{SharedDoor, SharedDoorConfig};
    pub use crate::gateway::users::limits::UserLimits;
    pub use cmtp_base::pem::CertificateError;
}

pub use crate::access::issuers::{
    IssuerError, IssuerOpenError, IssuerRefusal, Issuers, KeySetError,
};
pub use crate::access::sessions::SessionFault;
pub use crate::access::token::{Grant, MintError, TokenError};
pub use crate::builtin::evidence::export::{SignerError, check_export_files};
pub use crate::config::{
    ArchiveSettings, AuditSettings, Binding, Bus, Config, ConfigError, ConsoleSettings,
    Destination, ExportSettings, FleetSettings, HttpRoute, HttpRouteError, HttpsSettings, IrmaId,
    IrmaSettings, IssuerAlgorithm, IssuerOptions, IssuerSettings, IssuerSettingsError, KeySource,
    LogSettings, NatsRoute, PeersError, ProxyNetwork, RetentionSettings, RouteConfig,
    SessionSettings, StateSettings, TimestampSettings, WebOrigin, WebOriginError, WitnessSettings,
};
pub use crate::limits::{LimitError, Limits};
pub use crate::listeners::monitoring::Http;
pub use crate::listeners::quic::listener::{Bound, ListenError, Listener};
pub use crate::node::keys::rotate;
pub use crate::node::lag::LagError;
pub use crate::node::{Node, NodeError};
pub use crate::node_keys::{
    HttpKey, NodeKeys, NodeKeysError, Passphrase, RootKey, RootKeyError, RotateError, Rotation,
};
pub use crate::pipeline::unauthenticated::refusals::{Reason, Refusals};
pub use crate::service::Service;
pub use crate::service::Services;
pub use crate::storage::archive::UploadError;
pub use crate::storage::journal::{JournalOpenError, JournalReport};
pub use crate::storage::ledger::RebuildError;
pub use crate::storage::log::LogError;

// Only `cmtpd` needs the rest.
#[doc(hidden)]
pub use crate::{
    access::issuers::{
        ExpectedLogin, IrmaCheck, IrmaServerError, IssuerCheck, KeyTrouble, ListedJwk,
    },
    builtin::evidence::erase::{EraseError, Erased},
    builtin::names::registered_form,
    builtin::operator::{ActiveSettings, NodeSession, NodeStatus, SessionPage},
    cluster::backup::back_up,
    cluster::restore::{
        RestoreError, RestoreOptions, Restored, restore, restore_from_archive, restore_with,
    },
    config::{
        ApiKey, ApiKeyError, ApiKeyFault, ApiKeyFile, ApiKeysByApi, JOURNAL, LOG, MINED,
        MINED_LOST, PEERS, read_peers, remove_peer, write_peer,
    },
    node::archive::ArchiveState,
    node::backup::{BackedUp, BackupError},
    node::repair::{RepairError, repair_journal},
    storage::index::{IndexCheck, check_index},
    storage::journal::{
        JournalCheck, JournalEntry, JournalFault, JournalFaultKind, REPAIR_ADVICE, check_journal,
        is_in_use,
    },
    telemetry::Spans,
    upstream::peer::{LinkStatus, PeerStatus, logs::accept_peer_log},
    witness::{Refused as WitnessRefused, Witness, WitnessError, WitnessHttp, WitnessKey},
};
#[doc(hidden)]
pub use {cmtp_base::program::raise_descriptor_limit, cmtp_codec::journal::Degree};
