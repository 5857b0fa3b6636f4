//! `cmtp prove`.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, anyhow};
use clap::Args;
use cmtp_client::evidence::{ProofRequest, ProofRequestError};
use cmtp_client::{Channel, Existing, write_whole};
use cmtp_codec::log::parse_log_origin;
use cmtp_codec::stamp::{Stamp, StampFile};
use cmtp_codec::{Digest, Message, Replay, Verdict};
use cmtp_pki::Timestamp;
use cmtp_spec::limits;
use tokio::time::{Instant, sleep_until};

use crate::caller::CallerArgs;
use crate::commands::verify;
use crate::connect::Patience;
use crate::endpoint::NodeArg;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::Format;
use crate::terminal::{self, say};
use crate::{connect, inclusion, stamps};

/// Add the node's log inclusion proof to a saved exchange.
///
/// This is `cmtp call --receipt proof` for a response that was saved with only the node's promise.
/// If the node has replaced a compromised key, the proof shows that the seal predates the
/// compromise, so `cmtp verify` reports authentic again.
///
/// Cosignatures are never discarded. If the new proof lacks some, an authentic file stays as it is,
/// and any other is first copied to FILE.old.
///
/// With --stamped, the node's own timestamp of its log is also added to FILE.stamp.
///
///   cmtp prove response.cmtp cmtp://127.0.0.1:4433
///   cmtp verify response.cmtp
///
/// Exit codes: 0 success, 2 usage error, 3 connection or trust error, 4 the node has no proof or
/// verification failed.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Prove {
    /// File from `cmtp call --save`; it is replaced.
    file: PathBuf,
    #[command(flatten)]
    node: NodeArg,
    #[command(flatten)]
    caller: CallerArgs,
    /// Also get the node's first timestamp that covers the exchange. See `cmtp stamp`.
    #[arg(long)]
    stamped: bool,
    /// Time to wait, such as 30s or 5m. With --stamped, the default is 90s.
    #[arg(long, value_name = "TIME", default_value = "30s", default_value_if("stamped", "true", "90s"), value_parser = cmtp_client::text::duration)]
    timeout: Duration,
    #[command(flatten)]
    format: Format,
}

impl Prove {
    pub(crate) fn run(self) -> Outcome {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.context("can't start the runtime").map_err(Failure::usage)?.block_on(self.prove())
    }

    async fn prove(self) -> Outcome {
        let url = self.node.url()?;
        let name = self.file.display().to_string();
        let bytes = terminal::read_file(&name, limits::STORED_MAX)?;
        let pin = url.pinned_did(self.caller.pin);
        let about = |failure: Failure| failure.about(name.clone());
        let saved = verify::replay(bytes, pin).map_err(about)?;
        let caller = self.caller.caller()?;
        let limit = self.timeout;
        let patience = Patience { retry_for: Some(limit), idle_timeout: None };
        let channel = connect::connect(&caller, &url, self.caller.pin, patience).await?;
        let proving = async {
            let message = with_proof(&channel, saved.message.clone(), limit).await?;
            let stamps = if self.stamped {
                node_stamps(&channel, &message, limit).await?
            } else {
                Vec::new()
            };
            Outcome::Ok((message, stamps))
        };
        let result = proving.await;
        channel.close().await;
        let (message, new_stamps) = result?;
        let file = message.to_stored();
        let root = message.seal.keys.as_ref().map(|keys| keys.root);
        let proved = verify::replay(file.clone(), root).ok();
        let proved = proved.filter(|it| it.verdict == Verdict::Authentic).ok_or_else(|| {
            Failure::invalid(anyhow!(
                "{name} is unchanged: the node's proof does not make it authentic"
            ))
        })?;
        let is_weaker = !cosigners(&saved.message).is_subset(&cosigners(&message));
        let proved = if is_weaker && saved.verdict == Verdict::Authentic {
            say!("cmtp: {name} is unchanged, because the new proof lacks some of its cosignatures");
            saved
        } else {
            if is_weaker {
                let old = format!("{name}.old");
                let written = write_whole(old.as_ref(), &saved.message.to_stored(), Existing::Keep);
                written.with_context(|| old.clone())?;
                say!("cmtp: the new proof lacks some cosignatures; the previous file is now {old}");
            }
            write_whole(&self.file, &file, Existing::Replace).with_context(|| name.clone())?;
            proved
        };
        let mut text = format!("authentic: {}", inclusion::describe(&proved.standing));
        if self.stamped {
            add_stamps(&name, &proved, new_stamps)?;
            text += &format!(
                "\n  the node's timestamp is in {}",
                terminal::printable(&stamps::name_for(&name))
            );
        }
        self.format.print(&text, &cmtp_client::json(&proved))?;
        Ok(Exit::Success)
    }
}

/// Returns the node's timestamp for a message with an inclusion proof, and waits up to `limit` for it.
async fn node_stamps(channel: &Channel, message: &Message, limit: Duration) -> Outcome<Vec<Stamp>> {
    let index = message
        .inclusion_proof()
        .context("the node's proof is malformed")
        .map_err(Failure::invalid)?
        .index;
    let until = Instant::now() + limit;
    loop {
        match ProofRequest::stamp(message.seal.hash, index).send(channel).await {
            Ok(file) => return Ok(StampFile::parse(&file).map_err(Failure::invalid)?.0),
            Err(ProofRequestError::Rejected { retry_after: Some(seconds), .. })
                if Instant::now() < until =>
            {
                sleep_until(until.min(Instant::now() + Duration::from_secs(seconds.clamp(1, 60))))
                    .await;
            }
            Err(error) => return Err(inclusion::failure(error)),
        }
    }
}

/// Verifies the node's timestamps, apart from their authority, and adds the new ones to the stamp file of `name`.
fn add_stamps(name: &str, replay: &Replay, new: Vec<Stamp>) -> Outcome<()> {
    let mut all = stamps::existing(name)?;
    for stamp in new.into_iter().take(1) {
        let stamped =
            stamp.covering(replay).context("the node's timestamp is for another exchange");
        let imprint = Digest::of(&stamped.map_err(Failure::invalid)?);
        Timestamp::verify(&stamp.reply, &imprint.0)
            .context("the node's timestamp is invalid")
            .map_err(Failure::invalid)?;
        all.extend((!all.contains(&stamp)).then_some(stamp));
    }
    Ok(stamps::write(name, all)?)
}

/// Returns the names of the witnesses that cosigned the message's inclusion proof.
fn cosigners(message: &Message) -> BTreeSet<&str> {
    let proof = message.seal.proof.as_deref().and_then(|proof| str::from_utf8(proof).ok());
    let lines = proof.unwrap_or_default().lines().filter_map(|it| it.strip_prefix("\u{2014} "));
    let names = lines.filter_map(|line| line.split(' ').next());
    names.filter(|name| parse_log_origin(name).is_none()).collect()
}

/// Adds the node's inclusion proof to a message, with the key list that verifies it.
pub(crate) async fn with_proof(
    channel: &Channel,
    mut message: Message,
    limit: Duration,
) -> Outcome<Message> {
    let keys = channel.connect().await.map_err(Failure::no_node)?.keys();
    let proof = tokio::time::timeout(limit, inclusion::proof(channel, &message, &keys)).await;
    let proof =
        proof.map_err(|_elapsed| Failure::invalid(anyhow!(inclusion::PROOF_TIMED_OUT)))??;
    message.seal.proof = Some(proof.into());
    message.seal.keys = Some((*keys).clone().into_inner());
    Ok(message)
}
