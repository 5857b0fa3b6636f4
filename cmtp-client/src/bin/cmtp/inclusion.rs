//! What is known of an answer in the node's log: its receipts, and whether the log only grew.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use clap::ValueEnum;
use cmtp_client::{Answer, Channel, LogBroken, LogSeen, Request};
use cmtp_codec::log::{LogProof, Policy};
use cmtp_codec::{Fqmn, KeyList, LogInclusion, Message, PublicKey, Replay, Unverified, Verified};
use cmtp_spec::{Status, binding};
use data_encoding::HEXLOWER;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::exit::{Failure, Outcome};
use crate::rejection::failed;

/// Which receipt is waited for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum ReceiptLevel {
    /// R0: the node's signed promise, which comes with the answer.
    Promise,
    /// R1: the proof that the answer's entry is in the node's log.
    Proof,
    /// R2: the same, under a checkpoint that the witnesses of --policy signed.
    Witnessed,
}

/// Reads a policy file.
pub(crate) fn read_policy(path: &Path) -> anyhow::Result<Arc<Policy>> {
    let named = || path.display().to_string();
    let text = cmtp_client::text::read(path, POLICY_MAX)?;
    Ok(Arc::new(text.parse().with_context(named)?))
}

/// The answer with the receipt that is wanted; `patience` is how long to wait for it.
pub(crate) async fn with_receipt(
    channel: &Channel,
    response: &Answer,
    wanted: ReceiptLevel,
    policy: Option<&Arc<Policy>>,
    limit: Duration,
) -> Outcome<Verified<Replay>> {
    let replay = response.replay();
    let until = Instant::now() + limit;
    // A refusal before a token was accepted has no entry that could be proved.
    if wanted == ReceiptLevel::Promise || replay.standing == LogInclusion::Unlogged {
        return Ok(replay.clone());
    }
    let mut message = replay.message.clone();
    let root = channel.node().await;
    loop {
        let result = timeout_at(until, request_proof(channel, &message, None)).await;
        let proof = result.map_err(|_elapsed| Failure::invalid(anyhow!(PROOF_TIMED_OUT)))??;
        message.seal.proof = Some(proof.into());
        let verified =
            Unverified::new(message.clone()).verify_under(root.as_ref(), policy.cloned());
        let verified = verified.map_err(Failure::invalid)?;
        match &verified.standing {
            LogInclusion::Witnessed { .. } => return Ok(verified),
            LogInclusion::Logged { .. } if wanted == ReceiptLevel::Proof => return Ok(verified),
            // Witnesses are asked with every checkpoint.
            LogInclusion::Logged { .. } if Instant::now() + POLL_INTERVAL < until => {
                sleep(POLL_INTERVAL).await
            }
            _ => {
                return Err(Failure::invalid(anyhow!(
                    "the witnesses of the policy have not signed a checkpoint with this entry; the answer is not saved"
                )));
            }
        }
    }
}

/// The proof of a message that was saved: under a mark, where the node's keys say that its seal needs that.
pub(crate) async fn proof(
    channel: &Channel,
    message: &Message,
    keys: &Verified<KeyList>,
) -> Outcome<String> {
    let proof = request_proof(channel, message, None).await?;
    if !keys.is_marked(&message.seal.key) {
        return Ok(proof);
    }
    let LogProof { index, .. } = LogProof::parse(&proof).map_err(Failure::invalid)?;
    let over = keys.marks().map(|mark| mark.size).filter(|size| *size > index).min();
    let Some(size) = over else {
        return Err(Failure::invalid(anyhow!(
            "the node sealed it when others may have had the key already: nothing can prove it any more"
        )));
    };
    request_proof(channel, message, Some((index, size))).await
}

/// Asks for the proof of a message, or of the entry `index` under the mark with so many leaves.
async fn request_proof(
    channel: &Channel,
    message: &Message,
    marked: Option<(u64, u64)>,
) -> Outcome<String> {
    let seal = HEXLOWER.encode(&message.seal.hash.0);
    let index = message.seal.receipt.as_ref().and_then(cmtp_codec::Receipt::index);
    let position = match marked {
        Some((index, size)) => format!(",{index},{size}"),
        None => index.map(|index| format!(",{index}")).unwrap_or_default(),
    };
    let target =
        Fqmn::parse(&format!("{PROOF}:[\"{seal}\"{position}]")).map_err(Failure::invalid)?;
    let response = channel.call(Request::new(target)).await.map_err(failed)?;
    let read = || {
        if response.status() != Status::OK {
            bail!(
                "the node gave no proof: {} {}",
                response.status().0,
                response.detail().unwrap_or_default()
            );
        }
        let body = response.body().context("the node's proof is empty")?;
        String::from_utf8(body.to_vec()).context("the node's proof is no text")
    };
    read().map_err(Failure::invalid)
}

/// Waits for what the node shows of its log, and says what is wrong with it.
///
/// `known` is whether an earlier checkpoint is kept, which the node then has to prove itself from.
pub(crate) async fn check_log(channel: &Channel, known: bool) -> Outcome<()> {
    let limit = if known { CONSISTENCY_TIMEOUT } else { FIRST_CHECKPOINT_TIMEOUT };
    match timeout(limit, channel.log_seen()).await.ok().flatten() {
        Some(LogSeen::Broken(broken)) => {
            let detail = anyhow!(contradiction(&broken, channel.node().await));
            Err(Failure::invalid(
                detail.context("do not rely on this node before its operator has explained this"),
            ))
        }
        Some(LogSeen::Followed { before, now }) => {
            eprintln!(
                "cmtp: the node was restored from a backup, its operator says: what it did since then may be lost, and a session \
                 that you opened since then with it. It goes on with a new log, {}; {} had {} entries when you called last. This is \
                 said once.",
                now.origin, before.origin, before.size
            );
            Ok(())
        }
        Some(LogSeen::Unknown(error)) => {
            eprintln!("cmtp: whether the node's log only grew is not known: {error}");
            Ok(())
        }
        None if known => Err(Failure::invalid(anyhow!(
            "the node did not show that its log only grew since the last call; do not rely on it before it does"
        ))),
        Some(_) | None => Ok(()),
    }
}

/// What is wrong with a log, and what to do about it.
pub(crate) fn contradiction(broken: &LogBroken, node: Option<PublicKey>) -> String {
    let node = node.map(|node| node.to_string()).unwrap_or_default();
    format!(
        "the node's log is not what it was: {broken}. Where the node was restored from a backup, and its operator says \
         so, accept it: cmtp audit accept {node}"
    )
}

/// A line for a person.
pub(crate) fn describe(standing: &LogInclusion) -> String {
    match standing {
        LogInclusion::Unlogged => "not in the node's log".to_owned(),
        LogInclusion::Promised => "promised to be in the node's log (R0)".to_owned(),
        LogInclusion::NotChecked => {
            "with a proof that no key list or policy here can judge".to_owned()
        }
        LogInclusion::Logged { index, size } => {
            format!("entry {index} of the node's log, proved under a checkpoint of {size} (R1)")
        }
        LogInclusion::Witnessed { index, size, witnesses } => {
            let names: Vec<_> = witnesses.iter().map(|(name, _)| name.as_str()).collect();
            let names = names.join(", ");
            format!(
                "entry {index} of the node's log, under a checkpoint of {size} that {names} signed, too (R2)"
            )
        }
        other => format!("{other:?}"),
    }
}

const PROOF: &str = binding::LOG_PROOF;
pub(crate) const PROOF_TIMED_OUT: &str =
    "the node gave no proof in time; ask again with a longer --timeout";
/// A node shows its log right behind the answer that accepted the token.
const CONSISTENCY_TIMEOUT: Duration = Duration::from_secs(5);
/// Where nothing is known there is nothing to compare, and a call should be quick.
const FIRST_CHECKPOINT_TIMEOUT: Duration = Duration::from_millis(200);
/// The least time between two checkpoints, by default.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const POLICY_MAX: u64 = 1 << 20;
