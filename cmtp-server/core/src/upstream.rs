//! Calls to services outside the node. The API is called here.
//!
//! `http` is the reverse proxy for HTTP, gRPC and WebSockets. [`nats`] calls services on NATS, and
//! [`peer`] has the links to other nodes. [`caller`] makes the headers that tell a service who called.
//! [`api`], [`headers`], [`meters`] and [`service_error`] have the parts that HTTP and NATS share.

pub mod api;
pub mod caller;
pub mod external;
pub mod fields;
pub mod headers;
pub mod meters;
pub mod nats;
pub mod peer;
pub mod service_error;
pub mod trace;
