//! Requests to contracts, and to the targets under `0xA:code`. See
//! `cmtp-spec/spec/30-contracts.md`.

use cmtp_codec::{Digest, Fqmn, FqmnError, Pattern, encode_segment};
pub use cmtp_contract::{Rule, Version};
use cmtp_contract::{Stop, check_message, method_of};
use serde::Serialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

/// The target to which a module is uploaded.
pub const UPLOAD: &str = "0xAW:code:deploy";
/// The target that lists the names of contracts. Append the last name to get the next page.
pub const LIST: &str = "0xA:code:list";

/// Returns the target of a method. `contract` is a target such as `0xAW:greeter`.
///
/// # Errors
/// [`FqmnError`] if the method is too long.
pub fn method_target(contract: &Fqmn, method: &str) -> Result<Fqmn, FqmnError> {
    Fqmn::parse_target(&format!("{}:{}", contract.target(), encode_segment(method)))
}

/// Returns the target for a JSON message, which is then the request's body.
///
/// # Errors
/// [`MessageError`].
pub fn message_target(contract: &Fqmn, message: &str) -> Result<Fqmn, MessageError> {
    check_message(message.as_bytes())?;
    // Only the node knows whether the contract still accepts several members.
    Ok(method_target(contract, method_of(message.as_bytes()).as_deref().unwrap_or("_"))?)
}

/// An error from [`message_target`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum MessageError {
    /// No contract accepts the message.
    #[error(transparent)]
    Message(#[from] Stop),
    /// The method does not fit into a target.
    #[error(transparent)]
    Method(#[from] FqmnError),
}

/// An operation on a contract that needs no module.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ContractAction {
    /// Describes the contract.
    Info,
    /// Rejects further calls, but not queries.
    Pause,
    /// Ends a pause.
    Resume,
}

impl ContractAction {
    /// Returns the target to call, without the contract's name as its last element.
    pub const fn verb(self) -> &'static str {
        match self {
            Self::Info => "0xA:code:info",
            Self::Pause => "0xAW:code:pause",
            Self::Resume => "0xAW:code:resume",
        }
    }
}

/// The settings with which a contract gets its code. Send the module to [`UPLOAD`] first.
#[derive(Debug)]
pub struct Deployment {
    /// Whether the contract is new.
    pub kind: DeploymentKind,
    /// The version, which callers can require.
    pub version: Version,
    /// The message for `instantiate` or `migrate`.
    pub message: Option<Box<RawValue>>,
    /// The State keys and contract methods that it may read.
    pub reads: Vec<Pattern>,
}

/// The effect of a [`Deployment`]. The enum is exhaustive, because a contract is new or not.
#[derive(Clone, Copy, Debug)]
pub enum DeploymentKind {
    /// Creates a contract.
    New {
        /// The permanent upgrade rule.
        upgrade: Rule,
        /// The row quota, if it is not the default.
        rows: Option<u64>,
        /// The storage quota in bytes, if it is not the default.
        bytes: Option<u64>,
    },
    /// Replaces the code of a contract.
    Upgrade {
        /// Whether to announce the upgrade only.
        announce: bool,
        /// Whether to remove the declared reads. Otherwise an empty list leaves them unchanged.
        no_reads: bool,
    },
}

#[derive(Serialize)]
struct Settings<'a> {
    code: String,
    version: &'a Version,
    message: Option<&'a RawValue>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    reads: Vec<String>,
    #[serde(flatten)]
    more: Option<Value>,
}

impl Deployment {
    /// Returns the target to call, without the contract's name as its last element.
    pub const fn verb(&self) -> &'static str {
        match self.kind {
            DeploymentKind::New { .. } => "0xAW:code:instantiate",
            DeploymentKind::Upgrade { announce: true, .. } => "0xAW:code:announce",
            DeploymentKind::Upgrade { announce: false, .. } => "0xAW:code:upgrade",
        }
    }

    /// Returns the body of the request that installs `module`.
    ///
    /// # Errors
    /// None at present, because all settings have a JSON form.
    pub fn body(&self, module: &[u8]) -> serde_json::Result<Vec<u8>> {
        let more = match self.kind {
            DeploymentKind::New { upgrade, rows, bytes } => {
                Some(json!({ "upgrade": upgrade, "rows": rows, "bytes": bytes }))
            }
            DeploymentKind::Upgrade { no_reads, .. } => {
                (no_reads && self.reads.is_empty()).then(|| json!({ "reads": [] }))
            }
        };
        serde_json::to_vec(&Settings {
            code: Digest::of(module).to_string(),
            version: &self.version,
            message: self.message.as_deref(),
            reads: self.reads.iter().map(Pattern::to_string).collect(),
            more,
        })
    }
}
