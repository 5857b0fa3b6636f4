//! Text and HTML views of a CMTP message.
//!
//! This crate does no I/O and builds for `wasm32`, so the terminal and the browser show the same.
//! Start from [`tree`] or [`page()`].

mod attestation;
mod fit;
mod http;
mod page;
mod render;
mod status;
pub mod value;
mod walk;

pub use crate::attestation::{Attestation, PeerEvidence};
pub use crate::fit::fit;
pub use crate::http::{HttpRequest, SecretNames, is_http_dispatch};
pub use crate::page::{SavedFile, article, page, target_text};
pub use crate::render::{Paint, Style, tree, untrusted_tree};
pub use crate::status::StatusText;
pub use crate::value::{PrintableJson, printable};
pub use crate::walk::walk;
