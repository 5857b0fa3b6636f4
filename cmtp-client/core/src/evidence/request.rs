//! The requests to `0xI:log:proof`.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use cmtp_codec::log::LogProof;
use cmtp_codec::{Digest, Fqmn, KeyList, PublicKey, Receipt, Seal, Verified};
use cmtp_spec::{Status, binding};
use cmtp_view::printable;
use serde_json::{Value, json};

use crate::connection::channel::{Channel, ChannelError, send_until_answered};
use crate::evidence::export::ExportFormat;
use crate::https::{HttpsError, HttpsNode};
use crate::message::request::Request;

/// A request for evidence about an entry of a node's log. Every caller with a token may make it.
#[derive(Clone, Debug)]
pub struct ProofRequest {
    args: Value,
    body: Option<Bytes>,
}

impl ProofRequest {
    /// Requests the inclusion proof for `seal`. The node waits for its next checkpoint if necessary.
    pub fn inclusion(seal: &Seal) -> Self {
        let hash = seal.hash.to_string();
        let index = seal.receipt.as_ref().and_then(Receipt::index);
        Self { args: index.map_or_else(|| json!([hash]), |it| json!([hash, it])), body: None }
    }

    /// Requests the inclusion proof of entry `index` in the marked tree of `size` leaves.
    fn under_mark(seal: Digest, index: u64, size: u64) -> Self {
        Self { args: json!([seal.to_string(), index, size]), body: None }
    }

    /// Requests the node's key list, which only an HTTPS listener serves.
    pub(super) fn key_list() -> Self {
        Self { args: json!(["keys"]), body: None }
    }

    /// [INL-10] Posts the request to the node `signer` behind a listener, and returns the body of the response.
    pub(super) async fn post(
        self,
        node: &HttpsNode,
        signer: &PublicKey,
    ) -> Result<Bytes, ProofRequestError> {
        let wanted = if self.body.is_some() { "signature" } else { "proof" };
        let response =
            node.post(signer, &self.args.to_string(), self.body.unwrap_or_default()).await?;
        match Status(response.status.as_u16()) {
            Status::OK => Ok(response.body),
            status => Err(ProofRequestError::Rejected {
                wanted,
                status,
                detail: response.detail().unwrap_or_default(),
                retry_after: response.retry_after(),
            }),
        }
    }

    /// Requests a stamp file with the node's first timestamp that covers entry `index`.
    pub fn stamp(seal: Digest, index: u64) -> Self {
        Self { args: json!([seal.to_string(), index, "stamp"]), body: None }
    }

    /// Requests a [`SignedStatement`](super::SignedStatement) for a stored message with an inclusion proof.
    pub fn export(format: ExportFormat, message: Bytes) -> Self {
        Self { args: json!([format.as_str()]), body: Some(message) }
    }

    /// Fetches the inclusion proof for `seal`. If `keys` marks the sealing key, the proof is under the earliest mark
    /// that covers the entry, which makes the message authentic again (RCP-16).
    ///
    /// # Errors
    /// See [`ProofRequestError`].
    pub async fn prove(
        channel: &Channel,
        seal: &Seal,
        keys: &Verified<KeyList>,
    ) -> Result<Bytes, ProofRequestError> {
        let channel = channel.at_node(keys.root);
        Self::prove_with(seal, keys, |request| request.send(&channel)).await
    }

    pub(super) async fn prove_with<F: Future<Output = Result<Bytes, ProofRequestError>>>(
        seal: &Seal,
        keys: &Verified<KeyList>,
        send: impl Fn(Self) -> F,
    ) -> Result<Bytes, ProofRequestError> {
        let proof = send(Self::inclusion(seal)).await?;
        // The caller verifies the proof, and rejects a malformed one.
        let parsed = str::from_utf8(&proof).ok().and_then(|it| LogProof::parse(it).ok());
        let Some(LogProof { index, .. }) = parsed.filter(|_| keys.is_marked(&seal.key)) else {
            return Ok(proof);
        };
        let sizes: BTreeSet<_> =
            keys.marks().map(|mark| mark.size).filter(|it| *it > index).collect();
        let mut result = Err(ProofRequestError::AfterMark);
        // A restore may have lost the trees of some marks.
        for size in sizes {
            result = send(Self::under_mark(seal.hash, index, size)).await;
            if result.is_ok() {
                break;
            }
        }
        result
    }

    /// Sends the request, and returns the body of the response.
    ///
    /// # Errors
    /// See [`ProofRequestError`].
    pub async fn send(self, channel: &Channel) -> Result<Bytes, ProofRequestError> {
        let wanted = if self.body.is_some() { "signature" } else { "proof" };
        let rejected = |status, detail, retry_after| ProofRequestError::Rejected {
            wanted,
            status,
            detail,
            retry_after,
        };
        let target = Fqmn::parse(&format!("{}:{}", binding::LOG_PROOF, self.args));
        let target =
            target.map_err(|error| rejected(Status::BAD_REQUEST, error.to_string(), None))?;
        let response = match self.body {
            // A signer that has failed needs its operator, so a retry would only delay the error.
            Some(message) => {
                let request = channel.prepare(Request::new(target).body(message)).await?;
                send_until_answered(channel, &request, EXPORT_TIMEOUT).await?
            }
            None => channel.call(Request::new(target)).await?,
        };
        let detail = response.detail().unwrap_or_default();
        match response.status() {
            Status::OK => Ok(response.body().unwrap_or_default()),
            status => Err(rejected(status, printable(detail), response.retry_after())),
        }
    }
}

/// The reason that a node has returned no evidence.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ProofRequestError {
    /// There was no valid response.
    #[error(transparent)]
    Call(#[from] ChannelError),
    /// There was no valid response over HTTPS.
    #[error(transparent)]
    Https(#[from] HttpsError),
    /// No mark covers the entry.
    #[error(
        "the response was sealed after the key may have been compromised, so it can no longer be proved"
    )]
    AfterMark,
    /// The node rejected the request.
    #[error("the node returned no {wanted}: {} {detail}", status.0)]
    Rejected {
        /// `proof` or `signature`.
        wanted: &'static str,
        /// The response's status.
        status: Status,
        /// The cause, safe for a terminal.
        detail: String,
        /// The seconds after which a retry may succeed.
        retry_after: Option<u64>,
    },
}

/// Exceeds the time that a node gives its signer and its authority together.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(60);
