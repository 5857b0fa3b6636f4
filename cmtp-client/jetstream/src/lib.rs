//! The bridge of `cmtp jetstream`, which copies between a node's channel and a subject of NATS JetStream.
//!
//! It may use the client's core, the codec and the crates in `shared`. It has no local state, because NATS
//! holds all that a restart needs, and it prints nothing. `cmtp-client` does not re-export it.
//!
//! Start from [`Bridge`], and run an [`Export`] or an [`Import`].

mod bridge;
mod error;
mod export;
mod import;

pub use crate::bridge::Bridge;
pub use crate::error::BridgeError;
pub use crate::export::Export;
pub use crate::import::Import;
