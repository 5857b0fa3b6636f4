//! The HTTP server and mapping of `cmtp door` and of the node's gateway, and a door's store of proofs.
//!
//! It may use the client's core, and authenticates no users. Programs use it as `cmtp_client::door`. Start from
//! [`Gateway`].

mod backend;
mod call;
mod cause;
mod config;
mod context;
mod gateway;
mod mapping;
mod memory;
mod problem;
mod proofs;
mod recent;
mod scope;
mod server;
mod upkeep;
mod user;
mod warnings;

pub use self::backend::routes::RoutesError;
pub use self::config::{ApiConfig, GatewayConfig};
pub use self::gateway::Gateway;
pub use self::mapping::responder::Responder;
pub use self::problem::{Problem, http_status};
pub use self::proofs::{ProofFile, ProofLimits, ProofStore};
pub use self::recent::{Exchange, Recent};
pub use self::scope::Scope;
pub use self::server::connection::{ConnectionEnd, HttpConnection};
pub use self::server::guard::guard;
pub use self::upkeep::ProofUpkeep;
pub use self::user::{ClientAddress, Share, User};
// Only `cmtpd` and `cmtp` need the rest.
pub use self::{
    backend::credential_watch::{CredentialWatch, Invalidation},
    backend::link_token::LinkToken,
    backend::local::{LocalNode, SecretSides},
    backend::routes::Route,
    call::{CallDetails, CallResponse},
    mapping::headers::end_to_end,
    mapping::inline::InlineProof,
    mapping::responder::respond,
    recent::load_recent,
    server::hop::check_headers,
    server::http2::frames::allow_wide_window,
    server::origin::is_same_origin,
    server::page_access::PageAccess,
    server::websocket::{is_websocket, spell_handshake},
};
