//! Timestamps, witnesses and exports. See `cmtp-spec/spec/36-timestamps.md`.
//!
//! OpenSSL is the authority and the outside verifier. The suite `standards` adds the others.

mod collect;
mod containers;
mod cosignatures;
mod dispute;
mod door;
mod endings;
mod exports;
mod litewitness;
mod node;
mod page;
mod rate_limits;
mod refusals;
pub(crate) mod scene;
mod stamps;
mod threats;
mod trust;
mod verifiers;
