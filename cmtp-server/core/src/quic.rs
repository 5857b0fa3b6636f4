//! The QUIC transport: `cmtp-spec/spec/09-quic.md`.

pub mod connection;
pub(crate) mod deadline;
pub mod fair_queue;
pub mod gate;
pub(crate) mod incoming;
mod input;
mod link;
pub(crate) mod outbox;
#[cfg(test)]
mod reordering;
pub(crate) mod request;
pub mod state;
