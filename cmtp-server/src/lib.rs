//! The node: the server of CMTP, the Cumulus Mesh Transport Protocol.
//!
//! A node accepts requests over QUIC, checks each request's JWT, and dispatches its target (an FQMN) to a
//! service. Each step adds a layer to a hash chain, which the node signs. Its HTTPS gateway gives plain
//! HTTP clients the same proofs.
//!
//! ```text
//! QUIC ────────────┐
//!                  ├→ pipeline → a NATS, HTTP, gRPC or built-in service
//! HTTPS → gateway ─┘      └→ store
//! ```
//!
//! The journal has everything that a response attests before the response is sent. The node never
//! changes a layer made by another party, and never executes a write twice.
//!
//! This crate re-exports the public items of the inner crates, such as `cmtp-server-core`, and assembles
//! the HTTPS listener. Depend only on this crate. `ARCHITECTURE.md` follows a call through the others.
//!
//! Start with [`Config`] and [`Node`]. [`Listener`] serves a node over QUIC, and [`https::Https`] over
//! HTTPS. A route leads to a [`Service`], and a program that embeds the node registers its own in
//! [`Services`]. For an example, run `cargo run -p cmtp-server --example embedded`. [`cluster`] runs a
//! node on several machines.

pub mod cluster;
pub mod https;
pub mod service;

pub use cmtp_server_builtin::evidence::export::{SignerError, check_export_files};
pub use cmtp_server_core::access::issuers::{
    IssuerError, IssuerOpenError, IssuerRefusal, Issuers, KeySetError,
};
pub use cmtp_server_core::access::sessions::SessionFault;
pub use cmtp_server_core::access::token::{Grant, MintError, TokenError};
pub use cmtp_server_core::config::{
    ArchiveSettings, AuditSettings, Binding, Bus, Config, ConfigError, ConsoleSettings,
    Destination, ExportSettings, FleetSettings, HttpRoute, HttpRouteError, HttpsSettings, IrmaId,
    IrmaSettings, IssuerAlgorithm, IssuerOptions, IssuerSettings, IssuerSettingsError, KeySource,
    LogSettings, NatsRoute, ProxyNetwork, RetentionSettings, RouteConfig, SessionSettings,
    StateSettings, TimestampSettings, WebOrigin, WebOriginError, WitnessSettings,
};
pub use cmtp_server_core::limits::{LimitError, Limits};
pub use cmtp_server_core::pipeline::unauthenticated::refusals::{Reason, Refusals};
pub use cmtp_server_core::service::{Service, Services};
pub use cmtp_server_node::keys::rotate;
pub use cmtp_server_node::lag::LagError;
pub use cmtp_server_node::listeners::monitoring::Http;
pub use cmtp_server_node::listeners::quic::{Bound, ListenError, Listener};
pub use cmtp_server_node::peer_files::PeersError;
pub use cmtp_server_node::upload::UploadError;
pub use cmtp_server_node::{Node, NodeError};
pub use cmtp_server_store::journal::{JournalOpenError, JournalReport};
pub use cmtp_server_store::ledger::RebuildError;
pub use cmtp_server_store::log::LogError;
pub use cmtp_server_store::node_keys::{
    HttpKey, NodeKeys, NodeKeysError, Passphrase, RootKey, RootKeyError, RotateError, Rotation,
};
