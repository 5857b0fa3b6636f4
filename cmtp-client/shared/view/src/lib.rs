//! The verdict on a CMTP proof, and its text and HTML views.
//!
//! This crate does no I/O and builds for `wasm32`, so the terminal and the browser show the same.
//! Start from [`evaluate`], which gives the verdict on a saved exchange, or from [`tree`] and
//! [`page()`].

mod attestation;
mod body_text;
mod call;
mod call_tree;
mod claim;
mod conversation;
#[cfg(not(target_arch = "wasm32"))]
mod credential_text;
mod cut;
mod expected;
mod fit;
mod http;
mod input;
mod layers;
mod limits;
#[cfg(not(target_arch = "wasm32"))]
mod masking;
mod page;
mod partial;
mod postdated;
mod proof;
mod render;
mod report;
#[cfg(not(target_arch = "wasm32"))]
mod secret_fields;
mod status;
mod theft;
mod timestamps;
pub mod value;
mod verdict;
mod walk;

pub use cmtp_codec::display::service_error_text;
pub use cmtp_codec::field_text;
pub use cmtp_pki::{PkiError, Roots};

pub use crate::attestation::{Attestation, PeerEvidence};
pub use crate::body_text::{BodyFormat, BodyPart, BodyText, JoinedEvents, JoinedText, TextGap};
pub use crate::call::{BodyRun, Call, CallBody, CallHeader};
pub use crate::call_tree::{CallTree, TreeCall, TreeEvidence};
pub use crate::claim::{
    ClaimContent, ClaimOptions, ClaimReport, ClaimVerdict, ClaimedResponse, evaluate_claim,
};
pub use crate::conversation::{
    Conversation, DuplexMessage, Extent, MessageKind, SearchBudget, SearchGap, Side, Terms,
    TextSearch,
};
#[cfg(not(target_arch = "wasm32"))]
pub use crate::credential_text::{basic_credentials, credential_texts};
pub use crate::cut::Cut;
pub use crate::expected::{
    Asked, BadAsked, ExpectedBody, ExpectedHeader, ExpectedRequest, Mismatch, ResponseDigest,
    ResponseMatch,
};
pub use crate::fit::fit;
pub use crate::http::{HttpRequest, SecretNames, is_http_dispatch};
pub use crate::input::Input;
pub use crate::layers::{LayerGrades, Listed, listed_layers, omitted_text};
#[cfg(not(target_arch = "wasm32"))]
pub use crate::masking::{MaskDepth, Masker, has_secret, mask_secrets};
pub use crate::page::{
    ARTICLE_STYLE, SavedFile, Summary, article, body_html, matches_html, page, page_with_download,
    target_text, unverified_article,
};
pub use crate::postdated::Postdated;
pub use crate::proof::packed::verify_packed;
pub use crate::proof::{
    ProofError, ProofFault, ProofOptions, ProofSummary, response_body, verify_proof,
};
pub use crate::render::{Paint, Style, partial_tree, tree, untrusted_tree};
pub use crate::report::{Exchange, InvalidCause, ProofVerdict, Report, Unproved};
pub use crate::status::StatusText;
pub use crate::timestamps::{TimestampCheck, TimestampOptions, TrustedTimestamp};
pub use crate::value::{PrintableJson, printable};
pub use crate::verdict::{Expectations, RequestCheck, evaluate, evaluate_message};
pub use crate::walk::walk;
