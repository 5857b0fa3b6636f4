//! Calls through a node's HTTPS listener, each of which returns its proof. See
//! `cmtp-spec/spec/40-inline-proofs.md`.
//!
//! The caller needs no identity and no UDP. No request is ever sent twice, and no proof is stored here. Start
//! from [`HttpsNode`].

mod call;
mod compare;
#[doc(hidden)]
pub mod document;
mod error;
mod key_lists;
mod node;
mod response;
mod url;

pub use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
pub use reqwest::{Method, StatusCode};

pub(crate) use self::call::rename_header;
pub use self::call::{HttpsRequest, HttpsResponse, UnprovedResponse};
pub use self::error::HttpsError;
pub use self::node::{HttpsNode, HttpsOptions};
pub use self::response::{ProvedPart, ProvedResponse};
pub use self::url::{HttpsUrl, HttpsUrlError};
