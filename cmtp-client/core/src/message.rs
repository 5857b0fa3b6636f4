//! Requests, responses and their verification, without network I/O.

pub(crate) mod attempts;
pub mod ending;
pub(crate) mod error;
pub(crate) mod input;
#[cfg(feature = "view")]
pub(crate) mod json;
#[cfg_attr(target_arch = "wasm32", path = "message/masking_browser.rs")]
#[cfg_attr(
    not(any(feature = "view", target_arch = "wasm32")),
    path = "message/masking_disabled.rs"
)]
mod masking;
#[cfg(all(test, feature = "view"))]
#[expect(dead_code, reason = "only its tests use the twin in this build")]
mod masking_disabled;
pub(crate) mod pending;
pub(crate) mod progress;
pub(crate) mod recorder;
pub(crate) mod request;
pub mod response;
pub(crate) mod salvage;
pub(crate) mod target;
pub(crate) mod trace_parent;
pub(crate) mod verifier;
