//! The door: an HTTP gateway to a node.
//!
//! The door signs each HTTP request with its own identity and verifies the node's response. It does
//! not listen: serve [`Gateway::router`] on a listener that only trusted programs can reach.
//!
//! Start from [`Gateway`] and [`GatewayConfig`]. [`Scope`] limits the targets that clients may
//! call. With [`ApiConfig`], the door is a reverse proxy for one API, and stores each exchange in a
//! [`ProofStore`]. The node's HTTPS listener and a shared door use the same HTTP server and mapping.
//! They authenticate their users themselves, and pass each request to [`Gateway::call_for`].

mod api;
mod authority;
mod backend;
mod body;
mod config;
mod connection;
mod context;
mod error_log;
mod error_word;
mod frames;
mod gateway;
mod grpc;
mod guard;
mod half_close;
mod headers;
mod hop;
mod http2;
mod https;
mod https_stream;
mod inline;
mod input;
mod lapse;
mod link_token;
mod local;
mod location;
mod mcp;
mod memory;
mod origin;
mod pacing;
mod page_access;
mod problem;
mod proofs;
mod received;
mod recent;
mod recording;
mod reflection;
mod relay;
mod remote;
mod request;
mod responder;
mod response;
mod routes;
mod scope;
mod stream;
mod target;
mod targets;
mod upkeep;
mod user;
mod warnings;
mod websocket;

pub use self::config::{ApiConfig, GatewayConfig};
pub use self::connection::{ConnectionEnd, HttpConnection};
pub use self::gateway::Gateway;
pub use self::guard::guard;
pub use self::problem::{Problem, http_status};
pub use self::proofs::{ProofFile, ProofLimits, ProofStore};
pub use self::recent::{Exchange, Recent};
pub use self::responder::Responder;
pub use self::routes::RoutesError;
pub use self::scope::Scope;
pub use self::upkeep::ProofUpkeep;
pub use self::user::{ClientAddress, Share, User};
// Only `cmtpd` needs the rest.
#[doc(hidden)]
pub use self::{
    error_log::{ErrorLog, without_keys},
    error_word::ErrorWord,
    headers::end_to_end,
    hop::check_headers,
    inline::InlineProof,
    lapse::{CutCause, Lapse},
    link_token::LinkToken,
    local::{
        IdentifiedUser, JournalIndex, LocalHead, LocalNode, LocalRequest, SealedPart, SecretSides,
        Sender, UncheckedCaller,
    },
    mcp::McpPath,
    origin::is_same_origin,
    page_access::PageAccess,
    routes::Route,
    user::SentId,
    websocket::{WebSocket, spell_handshake},
};
#[doc(hidden)]
pub use crate::message::input::{InputReceiver, InputSender, input_channel};
#[doc(hidden)]
pub use crate::message::trace_parent::TraceParent;
