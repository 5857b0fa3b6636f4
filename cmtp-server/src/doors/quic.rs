//! The QUIC transport: `cmtp-spec/spec/09-quic.md`.

pub(crate) mod connection;
pub(crate) mod control;
pub(crate) mod deadline;
pub(crate) mod fair_queue;
pub(crate) mod gate;
pub(crate) mod incoming;
pub(crate) mod listener;
pub(crate) mod outbox;
pub(crate) mod request;
pub(crate) mod state;
