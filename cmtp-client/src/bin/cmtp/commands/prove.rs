//! `cmtp prove`.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, anyhow};
use clap::Args;
use cmtp_base::files::write_whole_with;
use cmtp_client::evidence::{EvidenceSource, ProofRequest, ProofRequestError};
use cmtp_client::{Existing, MessageJson};
use cmtp_codec::log::parse_log_origin;
use cmtp_codec::stamp::{Stamp, StampFile, StampSubject};
use cmtp_codec::{Digest, Message, Replay, Verdict, Verified};
use cmtp_pki::Timestamp;
use cmtp_spec::limits;
use tokio::time::{Instant, sleep_until};

use crate::caller::CallerArgs;
use crate::commands::verify;
use crate::connect::{Patience, with_source};
use crate::endpoint::AnyNodeArg;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::Format;
use crate::terminal::{self, say};
use crate::{inclusion, stamps};

/// Add the node's log inclusion proof to a saved exchange.
///
/// This is `cmtp call --receipt proof` for a response that was saved without an inclusion proof. Such a
/// file has only the node's signed promise to log the response. If the node has replaced a compromised
/// key, the proof shows that the seal predates the compromise, so `cmtp verify` reports authentic
/// again.
///
/// Cosignatures are never discarded. If a file has cosignatures, the command changes it only to add a
/// witness or to make it authentic again, and first copies it to FILE.old.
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
    node: AnyNodeArg,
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
        let url = self.node.url()?;
        let name = self.file.display().to_string();
        let bytes = terminal::read_file(&name, limits::STORED_MAX)?;
        let pin = url.required_pin(self.caller.pin());
        let pin = pin.or_else(|| url.https().and_then(crate::https::pinned));
        let saved = verify::replay(bytes, pin).map_err(|it| it.about(name.clone()))?;
        let limit = self.timeout;
        let patience = Patience { retry_for: Some(limit), idle_timeout: None };
        with_source(&self.caller, &url, patience, async |source| {
            let message = with_proof(source, saved.message.clone(), limit).await?;
            let stamps = match self.stamped {
                true => Some(node_stamps(source, &message, limit).await?),
                false => None,
            };
            let proved = replace(&name, saved, &message)?;
            let mut text = format!("authentic: {}", inclusion::describe(&proved.standing));
            if let Some(stamps) = stamps {
                add_stamps(&name, &proved, stamps)?;
                let file = terminal::printable(&stamps::name_for(&name));
                text += &format!("\n  the node's timestamp is in {file}");
            }
            match self.format.json {
                true => terminal::write_message(&MessageJson::of(&proved))?,
                false => terminal::write_line(&text)?,
            }
            Ok(Exit::Success)
        })
    }
}

/// Replaces the file `name`, which has `saved`, with `message`, unless that would lose evidence. Returns its content.
pub(crate) fn replace(
    name: &str,
    saved: Verified<Replay>,
    message: &Message,
) -> Outcome<Verified<Replay>> {
    let all_stamps =
        stamps::read(name)?.and_then(|it| StampFile::parse(&it).ok()).unwrap_or_default().0;
    let root = message.seal.keys.as_ref().map(|keys| keys.root);
    let proved = verify::replay_of(message, root).ok();
    let proved = proved.filter(|it| it.verdict == Verdict::Authentic).ok_or_else(|| {
        Failure::invalid(anyhow!(
            "{name} is unchanged: the node's proof does not make it authentic"
        ))
    })?;
    // Whether the old file suffices must not depend on the other nodes that the user knows.
    let saved = verify::replay_of(&saved.message, root).unwrap_or(saved);
    // The node can send any line in a witness's name, so only the same bytes replace a cosignature.
    let old = cosignatures(&saved.message);
    let new = cosignatures(message);
    let covers =
        |replay: &Replay| all_stamps.iter().filter(|it| it.covering(replay).is_some()).count();
    let is_lossy = !old.is_subset(&new) || covers(&proved) < covers(&saved);
    let keys = message.seal.keys.clone().and_then(|it| it.verify().ok());
    let is_marked = keys.is_some_and(|it| it.is_marked(&message.seal.key));
    let is_needed = saved.verdict != Verdict::Authentic || is_marked || new.len() > old.len();
    if is_lossy && !is_needed {
        say!(
            "cmtp: {name} is unchanged, because the new proof lacks some of its cosignatures or timestamps"
        );
        return Ok(saved);
    }
    if is_lossy {
        let copy = keep_copy(name, &saved.message)?;
        if !all_stamps.is_empty() {
            stamps::write(&copy, all_stamps.clone())?;
        }
        say!(
            "cmtp: the new proof lacks some cosignatures or timestamps; the previous file is now {copy}"
        );
    }
    write_whole_with(name.as_ref(), &|out| message.write_stored(out), Existing::Replace)
        .with_context(|| name.to_owned())?;
    Ok(proved)
}

/// Returns the node's timestamp for a message with an inclusion proof, and waits up to `limit` for it.
pub(crate) async fn node_stamps(
    source: &EvidenceSource,
    message: &Message,
    limit: Duration,
) -> Outcome<Vec<Stamp>> {
    let index = message
        .inclusion_proof()
        .context("the node's proof is malformed")
        .map_err(Failure::invalid)?
        .index;
    let until = Instant::now() + limit;
    loop {
        match source.send(ProofRequest::stamp(message.seal.hash, index), &message.seal).await {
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
pub(crate) fn add_stamps(name: &str, replay: &Replay, new: Vec<Stamp>) -> Outcome<()> {
    let mut all = stamps::existing(name)?;
    for stamp in new.into_iter().take(1) {
        // Any other would pass for the holder's own.
        if !matches!(stamp.subject, StampSubject::Checkpoint(_)) {
            return Err(Failure::invalid(anyhow!("the node's timestamp is not of its log")));
        }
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

/// Returns the witnesses' signature lines in the message's inclusion proof. For a member of the node's own cluster,
/// that is only the name.
fn cosignatures(message: &Message) -> BTreeSet<&str> {
    let proof = message.seal.proof.as_deref().and_then(|proof| str::from_utf8(proof).ok());
    let lines = proof.unwrap_or_default().lines().filter_map(|it| it.strip_prefix("\u{2014} "));
    let lines = lines.filter_map(|line| Some((line.split(' ').next()?, line)));
    let lines = lines.filter(|(name, _)| parse_log_origin(name).is_none());
    lines.map(|(name, line)| if name.starts_with("cmtp/") { name } else { line }).collect()
}

/// Writes `message` to the first free name of `NAME.old`, `NAME.old2` and so on, and returns that.
fn keep_copy(name: &str, message: &Message) -> anyhow::Result<String> {
    let (mut copy, mut number) = (format!("{name}.old"), 1);
    loop {
        match write_whole_with(copy.as_ref(), &|out| message.write_stored(out), Existing::Keep) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => number += 1,
            written => return written.with_context(|| copy.clone()).map(|()| copy),
        }
        copy = format!("{name}.old{number}");
    }
}

/// Adds the node's inclusion proof to a message, with the key list that verifies it.
pub(crate) async fn with_proof(
    source: &EvidenceSource,
    mut message: Message,
    limit: Duration,
) -> Outcome<Message> {
    let keys = source.key_list(&message.seal).await.map_err(inclusion::failure)?;
    let proof = tokio::time::timeout(limit, source.prove(&message.seal, &keys)).await;
    let proof = proof.map_err(|_elapsed| Failure::invalid(anyhow!(inclusion::PROOF_TIMED_OUT)))?;
    message.seal.proof = Some(proof.map_err(inclusion::failure)?);
    message.seal.keys = Some((*keys).clone().into_inner());
    Ok(message)
}
