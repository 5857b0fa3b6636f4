//! The core of the node: it checks a request's JWT, dispatches its target, and seals the chain of layers.
//!
//! [`quic`] reads requests, and [`pipeline`] takes each through its steps. [`access`] verifies the token
//! and evaluates the policies, [`routes`] finds the service, and [`upstream`] calls it over NATS.
//!
//! This crate uses the codec, the shared crates, the store and the client's core. It depends on no
//! extension, and reaches the built-in services and the HTTP proxy only through [`service`].
//!
//! Start from [`Pipeline`](pipeline::Pipeline), [`Service`](service::Service) and
//! [`Config`](config::Config).

#![expect(missing_docs, reason = "many items are public only for the other inner crates")]

pub mod access;
pub mod config;
pub mod limits;
pub mod pipeline;
pub mod quic;
pub mod routes;
pub mod service;
pub mod telemetry;
pub mod transport;
pub mod upstream;
