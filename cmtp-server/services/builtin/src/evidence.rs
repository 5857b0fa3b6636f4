//! Evidence about past calls: log proofs, timestamps and exports, and also erasure and retention.

mod authority;
pub mod destroy;
pub mod erase;
pub mod export;
pub mod log;
pub mod proofs;
pub mod retention;
