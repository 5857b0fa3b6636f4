//! A saved exchange in a signed format that other software verifies.

use bytes::Bytes;
use cmtp_base::clock::Micros;
use cmtp_codec::{Digest, Entry};
use cmtp_pki::{Cades, Certificate, Timestamp};
use cmtp_view::{Expectations, ProofVerdict, evaluate, printable};
use serde_json::{Value, json};

use crate::evidence::signed::SignedStatement;
use crate::evidence::statement::{self, PROOF, Statement};
use crate::evidence::{asic, sigstore};

/// A format with a signature of the node's operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ExportFormat {
    /// A Sigstore bundle, for cosign.
    Sigstore,
    /// An ASiC-E container with a CAdES signature, for eIDAS validators.
    Asice,
}

/// A file's name and content.
pub type Part = (String, Bytes);

/// An authentic exchange with an inclusion proof, which is to be signed.
#[derive(Clone, Debug)]
pub struct Export {
    format: ExportFormat,
    statement: Statement,
    parts: Vec<Part>,
    entry: Entry,
    index: u64,
}

/// A finished export.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Exported {
    /// The bundle or the container.
    pub file: Vec<u8>,
    /// The subject of the signer's certificate, safe for a terminal. Its issuer was not checked.
    pub signer: String,
    /// The facts that make the export weaker than it could be.
    pub warnings: Vec<String>,
}

impl ExportFormat {
    /// Returns the format with this name.
    pub fn named(name: &str) -> Option<Self> {
        [Self::Sigstore, Self::Asice].into_iter().find(|it| it.as_str() == name)
    }

    /// Returns `sigstore` or `asice`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Sigstore => "sigstore",
            Self::Asice => "asice",
        }
    }

    /// Returns the usual end of a file's name, and its media type.
    pub const fn suffix_and_media_type(self) -> (&'static str, &'static str) {
        match self {
            Self::Sigstore => (".sigstore.json", "application/json"),
            Self::Asice => (".asice", asic::MEDIA_TYPE),
        }
    }
}

impl Export {
    /// Verifies the stored message `stored`, and describes it.
    ///
    /// # Errors
    /// [`ExportError::NotAuthentic`] or [`ExportError::NotLogged`].
    pub fn new(
        format: ExportFormat,
        stored: Bytes,
        expected: &Expectations<'_>,
    ) -> Result<Self, ExportError> {
        let report = evaluate(stored.clone(), expected);
        let exchange = report.valid().filter(|_| report.verdict == ProofVerdict::Authentic);
        let exchange = exchange.ok_or_else(|| ExportError::NotAuthentic(report.verdict.clone()))?;
        let logged = exchange
            .replay
            .message
            .inclusion_proof()
            .zip(exchange.replay.message.entry())
            .zip(exchange.node);
        let ((inclusion, entry), node) = logged.ok_or(ExportError::NotLogged)?;
        let (statement, mut parts) = statement::describe(exchange, node, &inclusion, &stored);
        parts.push((PROOF.to_owned(), stored));
        Ok(Self { format, statement, parts, entry, index: inclusion.index })
    }

    /// Returns the exchange's index in the log, and its entry.
    pub const fn entry(&self) -> (u64, Entry) {
        (self.index, self.entry)
    }

    /// Returns the bodies that the statement names, and the stored message.
    pub fn parts(&self) -> &[Part] {
        &self.parts
    }

    /// Returns the text of the statement.
    pub fn statement(&self) -> String {
        format!("{:#}\n", self.statement.full)
    }

    /// Returns the bytes that `signer` signs for `statement`, at `time` in seconds since 1970.
    ///
    /// # Errors
    /// If the time is out of range.
    pub fn signed_bytes(
        &self,
        statement: &str,
        signer: &Certificate,
        time: u64,
    ) -> Result<Vec<u8>, ExportError> {
        match self.format {
            ExportFormat::Sigstore => Ok(sigstore::signed_bytes(statement)),
            ExportFormat::Asice => {
                self.cades(statement, signer, time)?.signed_bytes().map_err(unusable)
            }
        }
    }

    /// [EXP-5] Verifies a node's response, and returns the file.
    ///
    /// # Errors
    /// [`ExportError::Unusable`] names the fault.
    pub fn assemble(&self, signed: &SignedStatement) -> Result<Exported, ExportError> {
        let SignedStatement { statement, time, signature, credentials, timestamp } = signed;
        let mut warnings = Vec::from_iter(self.compare(statement)?);
        let message = self.signed_bytes(statement, &credentials.signer, *time)?;
        if credentials.signer.checked_signature(&message, signature).as_ref() != Some(signature) {
            return Err(unusable("the signature is invalid"));
        }
        let timestamp =
            timestamp.as_deref().map(|it| Timestamp::verify(it, &Digest::of(signature).0));
        let timestamp = timestamp.transpose().map_err(unusable)?;
        let now = cmtp_base::clock::now();
        if let Some(objection) = credentials.objection(now) {
            return Err(unusable(objection));
        }
        warnings.extend(timestamp.is_none().then(|| NO_TIMESTAMP.to_owned()));
        let file = match self.format {
            ExportFormat::Sigstore => sigstore::bundle(signed),
            ExportFormat::Asice => {
                let has_list =
                    credentials.lists.iter().any(|it| it.is_current_for(&credentials.signer, now));
                warnings.extend((!has_list).then(|| NO_LIST.to_owned()));
                let cades = self.cades(statement, &credentials.signer, *time)?;
                let cms = cades.finish(
                    signature,
                    &credentials.chain(),
                    &credentials.lists,
                    timestamp.as_ref(),
                );
                asic::container(&self.files(statement), &cms.map_err(unusable)?)
                    .map_err(unusable)?
            }
        };
        Ok(Exported { file, signer: printable(&credentials.signer.name()), warnings })
    }

    /// Fails unless `statement` is about this exchange. Returns a warning if it has other caveats.
    pub(super) fn compare(&self, statement: &str) -> Result<Option<String>, ExportError> {
        let Statement { full, short } = &self.statement;
        let (theirs, caveats) = without_caveats(serde_json::from_str(statement).map_err(unusable)?);
        let mut forms = [full, short].into_iter().map(|it| without_caveats(it.clone()));
        let (_, own) = forms
            .find(|(form, _)| *form == theirs)
            .ok_or_else(|| unusable("the statement is not that of this exchange"))?;
        let has = |it: &Value| caveats.as_array().is_some_and(|all| all.contains(it));
        let lacking = Vec::from_iter(own.as_array().into_iter().flatten().filter(|it| !has(it)));
        Ok((caveats != own).then(|| match lacking.is_empty() {
            true => format!("the statement has other caveats: {}", printable(&caveats.to_string())),
            false => format!(
                "the statement has other caveats, and lacks these: {}",
                printable(&json!(lacking).to_string())
            ),
        }))
    }

    fn cades<'a>(
        &self,
        statement: &str,
        signer: &'a Certificate,
        time: u64,
    ) -> Result<Cades<'a>, ExportError> {
        let manifest = asic::manifest(&self.files(statement));
        Cades::new(manifest.as_bytes(), signer, Micros::from_seconds(time).0).map_err(unusable)
    }

    pub(super) fn files(&self, statement: &str) -> Vec<Part> {
        let statement = (STATEMENT.to_owned(), Bytes::from(statement.to_owned()));
        [statement].into_iter().chain(self.parts.iter().cloned()).collect()
    }
}

/// The reason that an exchange was not exported.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ExportError {
    /// The file has this verdict.
    #[error("only an authentic proof can be exported, and this one is {0}")]
    NotAuthentic(ProofVerdict),
    /// The file has no inclusion proof.
    #[error("the proof does not show that its exchange is in the node's log")]
    NotLogged,
    /// The node's response is wrong.
    #[error("the node's signed statement is unusable: {0}")]
    Unusable(String),
}

/// Splits a statement into its other members and its caveats.
fn without_caveats(mut statement: Value) -> (Value, Value) {
    let caveats = statement.pointer_mut("/predicate/caveats").map(Value::take);
    (statement, caveats.unwrap_or_default())
}

fn unusable(cause: impl ToString) -> ExportError {
    ExportError::Unusable(cause.to_string())
}

pub(super) const STATEMENT: &str = "statement.json";
const NO_TIMESTAMP: &str =
    "the signature has no timestamp, so it depends on its certificate staying valid";
const NO_LIST: &str =
    "the node has no current revocation list, so an offline validator reports INDETERMINATE";
