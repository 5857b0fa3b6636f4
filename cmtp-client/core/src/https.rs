//! Calls through a node's HTTPS listener, each of which returns its proof. See
//! `cmtp-spec/spec/40-inline-proofs.md`.

mod call;
mod compare;
pub mod document;
mod error;
mod key_lists;
mod node;
mod response;
mod url;

pub use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
pub use reqwest::{Method, StatusCode};

pub use self::call::rename_header;
pub use self::call::{HttpsRequest, HttpsResponse, UnprovedResponse};
pub use self::error::HttpsError;
pub use self::node::{HttpsNode, HttpsOptions, known_mcp};
pub use self::response::{ProvedPart, ProvedResponse};
pub use self::url::{HttpsUrl, HttpsUrlError};
