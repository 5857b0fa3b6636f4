//! Log proofs, erasure and retention.

pub(crate) mod destroy;
pub(crate) mod erase;
pub(crate) mod log;
pub(crate) mod retention;
