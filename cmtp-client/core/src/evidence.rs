//! Evidence that is added to a saved exchange: timestamps, inclusion proofs and signed exports. See
//! `cmtp-spec/spec/36-timestamps.md`.
//!
//! This module gives no verdict, which [`evaluate`](cmtp_view::evaluate) does. Start from [`Tsa`],
//! [`ProofRequest`] and [`Export`].

mod asic;
mod container;
mod export;
mod request;
mod signed;
mod sigstore;
pub(crate) mod source;
mod statement;
mod tsa;

pub use cmtp_base::{TsaUrl, TsaUrlError};

pub use self::container::{Container, ContainerError};
pub use self::export::{Export, ExportError, ExportFormat, Exported, Part};
pub use self::request::{ProofRequest, ProofRequestError};
pub use self::signed::{Credentials, SignedStatement};
pub use self::source::EvidenceSource;
pub use self::tsa::{Tsa, TsaError, TsaPriority, TsaQueue};
