//! API routes and `cmtp door --for`. See `cmtp-spec/spec/26-http.md`.
//!
//! Client and upstream use plain sockets, so the tests control every byte and its order.

mod access;
mod audit;
pub(crate) mod client;
mod connections;
mod conversations;
mod departures;
mod downloads;
mod duplex;
mod headers;
mod hops;
mod http2;
mod https;
mod large_proofs;
mod methods;
mod paths;
mod port;
mod proofs;
mod retries;
pub(crate) mod scene;
mod secrets;
mod settings;
mod shared_door;
mod slow;
mod streams;
mod tls;
mod truncation;
mod typed_paths;
mod upstreams;

pub(crate) use cmtp_harness::{message, upstream};
