//! `cmtp prove`.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, anyhow};
use clap::Args;
use cmtp_client::{Channel, Existing, write_whole};
use cmtp_codec::log::parse_log_origin;
use cmtp_codec::{Message, Verdict};
use cmtp_spec::limits;

use crate::caller::CallerArgs;
use crate::commands::verify;
use crate::connect::Patience;
use crate::endpoint::NodeArg;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::Format;
use crate::terminal::{self, say};
use crate::{connect, inclusion};

/// Add the node's log inclusion proof to a saved exchange.
///
/// This is `cmtp call --receipt proof` for a response that was saved with only the node's promise.
/// If the node has replaced a compromised key, the proof shows that the seal predates the
/// compromise, so `cmtp verify` reports authentic again.
///
/// Cosignatures are never discarded. If the new proof lacks some, an authentic file stays as it is,
/// and any other is first copied to FILE.old.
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
    /// Time to wait, such as 30s or 5m.
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = cmtp_client::text::duration)]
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
        let result = with_proof(&channel, saved.message.clone(), limit).await;
        channel.close().await;
        let message = result?;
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
            write_whole(&self.file, &file, Existing::Replace).with_context(|| name)?;
            proved
        };
        let text = format!("authentic: {}", inclusion::describe(&proved.standing));
        self.format.print(&text, &cmtp_client::json(&proved))?;
        Ok(Exit::Success)
    }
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
