//! Inclusion proofs of responses.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow};
use clap::ValueEnum;
use cmtp_client::UntrustedLog;
use cmtp_client::evidence::{EvidenceSource, ProofRequest, ProofRequestError};
use cmtp_codec::log::Policy;
use cmtp_codec::{LogInclusion, Replay, Seal, Unverified, Verified};
use tokio::time::{Instant, sleep, timeout_at};

use crate::exit::{Failure, Outcome};
use crate::rejection::failed;

/// The receipt to wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum ReceiptLevel {
    /// R0: the node's signed promise to log the response; arrives with the response.
    Promise,
    /// R1: a proof that the response is in the node's log.
    Proof,
    /// R2: that proof, under a checkpoint signed by the witnesses in --witnesses.
    Witnessed,
}

/// Reads a policy file.
pub(crate) fn read_policy(path: &Path) -> anyhow::Result<Arc<Policy>> {
    let named = || path.display().to_string();
    let text = cmtp_client::text::read(path, POLICY_MAX)?;
    Ok(Arc::new(text.parse().with_context(named)?))
}

/// Returns the response with the wanted receipt, waiting at most `limit` for it.
pub(crate) async fn with_receipt(
    source: &EvidenceSource,
    replay: &Verified<Replay>,
    wanted: ReceiptLevel,
    policy: Option<&Arc<Policy>>,
    limit: Duration,
) -> Outcome<Verified<Replay>> {
    let until = Instant::now() + limit;
    // A rejection before a token was accepted has no log entry to prove.
    if wanted == ReceiptLevel::Promise || replay.standing == LogInclusion::Unlogged {
        return Ok(replay.clone());
    }
    let mut message = replay.message.clone();
    let root = message.seal.keys.as_ref().map(|it| it.root);
    let verified = loop {
        let result = timeout_at(until, request_proof(source, &message.seal)).await;
        let proof = result.map_err(|_elapsed| Failure::invalid(anyhow!(PROOF_TIMED_OUT)))??;
        message.seal.proof = Some(proof.into());
        let verified =
            Unverified::new(message.clone()).verify_under(root.as_ref(), policy.cloned());
        let verified = verified.map_err(Failure::invalid)?;
        match &verified.standing {
            LogInclusion::Witnessed { .. } => break verified,
            LogInclusion::Logged { .. } if wanted == ReceiptLevel::Proof => break verified,
            // The node contacts its witnesses at every checkpoint.
            LogInclusion::Logged { .. } if Instant::now() + POLL_INTERVAL < until => {
                sleep(POLL_INTERVAL).await
            }
            _ => {
                return Err(Failure::invalid(anyhow!(
                    "the policy's witnesses have not signed a checkpoint with this entry, or \
                     the policy does not list the node's current log"
                )));
            }
        }
    };
    // The checkpoint from the start of the connection does not cover the entry.
    if let EvidenceSource::Quic(channel) = source {
        let channel = root.map_or_else(|| channel.clone(), |it| channel.at_node(it));
        let _elapsed = timeout_at(until, channel.store_checkpoint()).await;
        if let Some(broken) = channel.broken_log() {
            return Err(Failure::invalid(UntrustedLog::Inconsistent { node: broken.node, broken }));
        }
    }
    Ok(verified)
}

/// Requests an inclusion proof.
async fn request_proof(source: &EvidenceSource, seal: &Seal) -> Outcome<String> {
    let proof = source.send(ProofRequest::inclusion(seal), seal).await.map_err(failure)?;
    String::from_utf8(proof.into())
        .context("the node's proof is not UTF-8")
        .map_err(Failure::invalid)
}

pub(crate) fn failure(error: ProofRequestError) -> Failure {
    match error {
        ProofRequestError::Call(error) => failed(error),
        ProofRequestError::Https(error) => crate::https::failure(error),
        rejected => Failure::invalid(rejected),
    }
}

/// Describes a response's inclusion in the log, in one line.
pub(crate) fn describe(standing: &LogInclusion) -> String {
    match standing {
        LogInclusion::Unlogged => "not in the node's log".to_owned(),
        LogInclusion::Promised => "promised to be in the node's log (R0)".to_owned(),
        LogInclusion::NotChecked => {
            "has a proof that can't be verified without a key list or policy".to_owned()
        }
        LogInclusion::Logged { index, size } => {
            format!("entry {index} of the node's log, proved under a checkpoint of {size} (R1)")
        }
        LogInclusion::Witnessed { index, size, witnesses } => {
            let names: Vec<_> = witnesses.iter().map(|(name, _)| name.as_str()).collect();
            let names = names.join(", ");
            format!(
                "entry {index} of the node's log, under a checkpoint of {size} cosigned by \
                 {names} (R2)"
            )
        }
        other => format!("{other:?}"),
    }
}

pub(crate) const PROOF_TIMED_OUT: &str =
    "the node returned no proof in time; retry with a longer --timeout";
/// The default minimum time between two checkpoints.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const POLICY_MAX: u64 = 1 << 20;
