//! The door: an HTTP gateway to a node.
//!
//! The door signs each HTTP request with its own identity and verifies the node's response. It does
//! not listen: serve [`Gateway::router`] on a listener that only trusted programs can reach.
//!
//! Start from [`Gateway`] and [`GatewayConfig`]. [`Scope`] limits the targets that clients may
//! call. With [`ApiConfig`], the door is a reverse proxy for one API, and stores each exchange in a
//! [`ProofStore`]. The node's HTTPS listener and a shared door use the same HTTP server and mapping.
//! They authenticate their users themselves, and pass each request to [`Gateway::call_for`].

pub use cmtp_client_door::{
    ApiConfig, ClientAddress, ConnectionEnd, Exchange, Gateway, GatewayConfig, HttpConnection,
    Problem, ProofFile, ProofLimits, ProofStore, ProofUpkeep, Recent, Responder, RoutesError,
    Scope, Share, User, guard, http_status,
};
