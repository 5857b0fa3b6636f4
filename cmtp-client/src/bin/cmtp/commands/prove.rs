//! `cmtp prove`.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, anyhow};
use clap::Args;
use cmtp_client::{Channel, Existing, write_whole};
use cmtp_codec::{Message, Verdict};
use cmtp_spec::limits;

use crate::caller::CallerArgs;
use crate::commands::verify;
use crate::endpoint::NodeArg;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::Format;
use crate::{connect, inclusion, terminal};

/// Add the node's log inclusion proof to a saved exchange.
///
/// This is `cmtp call --receipt proof` for a response that was saved with only the node's promise.
/// If the node has replaced a compromised key, the proof shows that the seal predates the
/// compromise, so `cmtp verify` reports authentic again.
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
        let invalid =
            |fault: anyhow::Error| Failure::invalid(fault.context(format!("{name}: invalid")));
        let saved = verify::replay(&bytes, pin, None).map_err(invalid)?;
        let caller = self.caller.caller()?;
        let home = caller.home.as_ref();
        let limit = self.timeout;
        let client = caller.client(None)?;
        let channel = connect::connect(client, &url, self.caller.pin, home, Some(limit)).await?;
        let result = with_proof(&channel, saved.message.clone(), limit).await;
        channel.close().await;
        let message = result?;
        let file = message.to_stored();
        let root = message.seal.keys.map(|keys| keys.root);
        let proved = verify::replay(&file, root, None).map_err(invalid)?;
        if proved.verdict != Verdict::Authentic {
            return Err(Failure::invalid(anyhow!("the node's proof does not make it authentic")));
        }
        write_whole(&self.file, &file, Existing::Replace).with_context(|| name)?;
        let text = format!("authentic: {}", inclusion::describe(&proved.standing));
        self.format.print(&text, &cmtp_client::json(&proved))?;
        Ok(Exit::Success)
    }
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
