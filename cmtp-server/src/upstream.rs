//! Calls to services outside the node. The API is called here.
//!
//! `http` is the reverse proxy for HTTP, gRPC and WebSockets. [`nats`] calls services on NATS, and
//! [`peer`] has the links to other nodes. [`caller`] makes the headers that tell a service who called.
//! [`api`], [`headers`] and [`service_error`] have the rules that HTTP and NATS share.

mod api;
pub(crate) mod caller;
pub(crate) mod external;
mod fields;
mod headers;
pub(crate) mod http;
pub(crate) mod nats;
pub(crate) mod peer;
mod service_error;
mod trace;
