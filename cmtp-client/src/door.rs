//! The door: an HTTP gateway to a node.
//!
//! The door signs each HTTP request with its own identity and verifies the node's response. It does
//! not listen: serve [`Gateway::router`] on a listener that only trusted programs can reach.
//!
//! Start from [`Gateway`] and [`GatewayConfig`]. [`Scope`] limits the targets that clients may
//! call. With [`ApiConfig`], the door is a reverse proxy for one API, and stores each exchange in a
//! [`ProofStore`]. The node's HTTPS listener and a shared door use the same HTTP server and mapping.
//! They authenticate their users themselves, and pass each request to [`Gateway::call_for`].

mod backend;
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
// Only `cmtpd` needs the rest.
#[doc(hidden)]
pub use self::{
    backend::lapse::Lapse,
    backend::link_token::LinkToken,
    backend::local::{IdentifiedUser, LocalNode, SecretSides},
    backend::routes::Route,
    mapping::headers::end_to_end,
    mapping::inline::InlineProof,
    mapping::mcp::McpPath,
    server::hop::check_headers,
    server::origin::is_same_origin,
    server::page_access::PageAccess,
    server::websocket::{WebSocket, spell_handshake},
};
