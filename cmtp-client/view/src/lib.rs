//! Text and HTML views of a CMTP message.
//!
//! This crate does no I/O and builds for `wasm32`, so the terminal and the browser show the same.
//! Start from [`tree`] or [`page()`]. [`ExpectedRequest`] and [`verify_proof`] are the checks that
//! verifiers share.

mod attestation;
mod expected;
pub mod field_text;
mod fit;
mod http;
mod page;
mod proof;
mod render;
mod status;
pub mod value;
mod walk;

pub use crate::attestation::{Attestation, PeerEvidence};
pub use crate::expected::{Asked, BadAsked, ExpectedHeader, ExpectedRequest, Mismatch};
pub use crate::fit::fit;
pub use crate::http::{HttpRequest, SecretNames, is_http_dispatch};
pub use crate::page::{
    ARTICLE_STYLE, SavedFile, Summary, article, body_html, page, page_with_download, target_text,
};
pub use crate::proof::{
    ProofError, ProofFault, ProofOptions, ProofSummary, response_body, verify_proof,
};
pub use crate::render::{Paint, Style, tree, untrusted_tree};
pub use crate::status::StatusText;
pub use crate::value::{PrintableJson, printable};
pub use crate::walk::walk;
