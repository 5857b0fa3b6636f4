//! The QUIC transport: `cmtp-spec/spec/09-quic.md`.

pub(crate) mod client_port;
pub(crate) mod connection;
mod connection_ids;
pub(crate) mod control;
pub(crate) mod deadline;
mod epoch_socket;
pub(crate) mod fair_queue;
pub(crate) mod gate;
pub(crate) mod incoming;
mod input;
mod link;
pub(crate) mod listener;
pub(crate) mod member;
pub(crate) mod outbox;
pub(crate) mod relay;
#[cfg(test)]
mod reordering;
pub(crate) mod request;
pub(crate) mod state;
