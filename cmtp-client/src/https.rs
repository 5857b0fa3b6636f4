//! Calls through a node's HTTPS listener, each of which returns its proof. See
//! `cmtp-spec/spec/40-inline-proofs.md`.
//!
//! The caller needs no identity and no UDP. No request is ever sent twice, and no proof is stored here. Start
//! from [`HttpsNode`].

pub use cmtp_client_core::https::{
    HeaderMap, HeaderName, HeaderValue, HttpsError, HttpsNode, HttpsOptions, HttpsRequest,
    HttpsResponse, HttpsUrl, HttpsUrlError, Method, ProvedPart, ProvedResponse, StatusCode,
    UnprovedResponse,
};
