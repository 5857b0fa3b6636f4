//! `cmtpd erase`.

mod contracts;
mod plan;
mod subject;
mod targets;

use std::collections::HashSet;
use std::io::{self, IsTerminal, Write};
use std::path::Path;
use std::time::Duration;

use anyhow::{anyhow, bail, ensure};
use clap::Args;
use cmtp_client::Request;
use cmtp_codec::Fqmn;
use cmtp_server::{Degree, Erased, erase_closed};
use cmtp_spec::limits;
use serde::Deserialize;

use crate::data::Data;
use crate::erase::plan::Plan;
use crate::erase::subject::Subject;
use crate::operator::{self, Operator};
use crate::root::Root;
use crate::terminal::{Stream, note, say};

/// Erase a message from the node's journal, for good: its keys are destroyed, and nobody can read it any more.
///
/// Nothing else changes: every entry, receipt and checkpoint holds as before, and a new entry says what was
/// erased. There are two degrees:
///
///   --redact   fields, bodies and recorded answer go; who wrote it when, and
///              that it was not changed, can still be proved from its cores
///   --forget   the cores go, too; its entry is all that is left: type,
///              status, time, message id, seal
///
/// The message is named by its seal, by one of its entries, or by its id, as `cmtpd journal list` and
/// `cmtp inspect` show them. An id that several messages have is refused, and the messages are named.
///
///   cmtpd erase --redact 17
///   cmtpd erase --forget 0199c1d2-7a52-7b31-9d0e-5a4f6f7c2b11 --yes
///   cmtpd erase --redact "$(cmtp inspect answer.cmtp --json | jq -r .seal.hash)" --yes --json
///
/// --of erases the messages of a person, or of a target and everything below it: writes, reads and refusals, by any
/// caller. It first shows what it will destroy. A batch (cmtp batch) is one message, so erasing one key erases all values
/// of that batch. Messages that only contain the same text are listed and kept, unless you add --mentions. Contracts are
/// asked to remove a person's rows, and may refuse.
///
///   cmtpd erase --forget --of 0xS:0x001:color --dry-run
///   cmtpd erase --forget --of 0xS:0x001:color --yes
///   cmtpd erase --forget --of did:key:z6Mk… --mentions
///
/// The node may run: then it is asked to, and goes on. The request sent again gets 410, and is not executed again. What a
/// write to State made is gone, too, unless it was written over since. Copies that callers kept are to be erased
/// where they are. On a file system that keeps old versions (snapshots, copy on write) and in backups the keys live on.
///
/// A node that runs erases for its root key only; where that was exported, say where it is with --root.
///
/// Exit codes: 0; 1 if a message was not erased, with the reason; 2 for usage.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Erase {
    /// Destroy the content: fields, bodies, salts.
    #[arg(long, required_unless_present = "forget", conflicts_with = "forget")]
    redact: bool,
    /// Destroy content and cores.
    #[arg(long)]
    forget: bool,
    /// The message: a seal (64 hexadecimal digits), the index of an entry, or a message id (32 digits, or with hyphens).
    #[arg(value_name = "SEAL|INDEX|ID", required_unless_present = "of")]
    message: Option<String>,
    /// Erase all messages of a person (did:key:z6Mk…) or of a target (0xS:0x001:color).
    #[arg(long, value_name = "DID|TARGET", conflicts_with = "message")]
    of: Option<Subject>,
    /// With --of, also erase other messages that contain the DID, or the target without its opcode, as text.
    #[arg(long, conflicts_with = "message")]
    mentions: bool,
    /// With --of, print what would be erased and change nothing.
    #[arg(long, conflicts_with = "message")]
    dry_run: bool,
    #[command(flatten)]
    data: Data,
    #[command(flatten)]
    root: Root,
    /// Do not ask.
    #[arg(long)]
    yes: bool,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

impl Erase {
    pub(crate) fn run(self) -> anyhow::Result<()> {
        let (degree, word) =
            if self.forget { (Degree::Forget, "forget") } else { (Degree::Redact, "redact") };
        // A data directory without a journal has nothing to erase, and none is made.
        let (journal, keys) = self.data.journal()?;
        let plan = |of| Plan::read(of, &journal, &keys.public(), degree, self.mentions);
        let mut to_forget = None;
        let (named, mut messages) = match (&self.of, &self.message) {
            (Some(subject), _) => {
                let plan = plan(subject)?;
                if self.dry_run {
                    return say(if self.json { plan.json() } else { plan.text(usize::MAX) });
                }
                note(plan.text(TARGETS_SHOWN));
                to_forget =
                    subject.persona().filter(|_| plan.asks_contracts).map(|it| (subject, it));
                let messages = plan.seals(|_| true);
                ensure!(
                    !messages.is_empty() || to_forget.is_some(),
                    "no message tells of {}",
                    subject.text
                );
                (format!("these {} messages", messages.len()), messages)
            }
            (None, message) => {
                (message.clone().unwrap_or_default(), Vec::from_iter(message.clone()))
            }
        };
        if !self.yes && !confirm(word, &named)? {
            bail!("nothing was erased");
        }
        let folder = self.data.folder()?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let mut refused = Vec::new();
        if let Some((subject, persona)) = to_forget {
            let asked = runtime.block_on(contracts::forget(&folder, &self.root, persona));
            refused.extend(asked.err().map(|error| format!("the rows of contracts: {error:#}")));
            // Those requests name the person too. Nothing else is added: the operator has not seen it.
            let confirmed: HashSet<String> = messages.iter().cloned().collect();
            let added = plan(subject)?.seals(|target| target.starts_with("0xA:code:forget:"));
            messages.extend(added.into_iter().filter(|seal| !confirmed.contains(seal)));
        }
        let results = runtime.block_on(async {
            match erase_closed(&folder, word, &messages).await {
                Err(error) if error.is_in_use() => ask(&folder, &self.root, word, &messages).await,
                erased => Ok(erased?.into_iter().map(|it| it.map_err(Into::into)).collect()),
            }
        })?;
        for (message, result) in messages.iter().zip(results) {
            match result {
                Ok(erased) if self.json => say(serde_json::to_string(&erased)?)?,
                Ok(erased) => say(shown(&erased))?,
                Err(error) if self.of.is_none() => return Err(error),
                Err(error) => refused.push(format!("{message}: {error:#}")),
            }
        }
        ensure!(refused.is_empty(), "{} stay:\n{}", refused.len(), refused.join("\n"));
        Ok(())
    }
}

fn shown(Erased { seal, erased, entries, noted, again, .. }: &Erased) -> String {
    let entries: Vec<_> = entries.iter().map(u64::to_string).collect();
    let before = if *again { " before" } else { "" };
    format!("{erased}{before}: {seal}, entries {}; entry {noted} says so", entries.join(", "))
}

/// The node's result for one message of a list.
#[derive(Deserialize)]
#[serde(untagged)]
enum Listed {
    Erased(Erased),
    Kept { error: String },
}

/// Sends the erasure to the running node.
async fn ask(
    data: &Path,
    root: &Root,
    degree: &str,
    messages: &[String],
) -> anyhow::Result<Vec<anyhow::Result<Erased>>> {
    let erase = Fqmn::parse("0xIW:erase")?;
    if let [message] = messages {
        let body = operator::ask(data, root, erase.with_words([degree, message])?, PATIENCE).await;
        return Ok(vec![body.and_then(|body| Ok(serde_json::from_slice(&body)?))]);
    }
    let (erase, operator) =
        (erase.with_words([degree])?, Operator::root(data, root, usize::MAX).await?);
    let per_request = (operator.body_max().min(limits::BODY_MAX) / BYTES_PER_MESSAGE).max(1);
    let mut results = Vec::with_capacity(messages.len());
    for list in messages.chunks(usize::try_from(per_request)?) {
        let request = Request::new(erase.clone()).body(serde_json::to_vec(list)?);
        let sent = operator.send(request.valid_for(PATIENCE)).await;
        // The results of earlier requests must still be reported.
        let listed = sent.and_then(|body| Ok(serde_json::from_slice::<Vec<Listed>>(&body)?));
        let listed = listed.unwrap_or_else(|error| {
            let error = format!("{error:#}; run the command again to finish or confirm it");
            list.iter().map(|_| Listed::Kept { error: error.clone() }).collect()
        });
        results.extend(listed.into_iter().map(|result| match result {
            Listed::Erased(erased) => Ok(erased),
            Listed::Kept { error } => Err(anyhow!(error)),
        }));
    }
    operator.close().await;
    Ok(results)
}

fn confirm(degree: &str, message: &str) -> anyhow::Result<bool> {
    ensure!(
        io::stdin().is_terminal() && io::stderr().is_terminal(),
        "nobody can be asked here whether to {degree} {message} for good; if so, say it with --yes"
    );
    Stream::Error.write_all(format!("cmtpd: {degree} {message} for good? [y/N] ").as_bytes())?;
    let mut line = String::new();
    io::stdin().read_line(&mut line)?;
    Ok(matches!(line.trim(), "y" | "Y" | "yes"))
}

/// To read 70 bytes of each entry: some hundred million.
const PATIENCE: Duration = Duration::from_secs(300);
/// Room for a message in a request and in its response. With the default body limit, a request has 65,536 messages.
const BYTES_PER_MESSAGE: u64 = 256;
/// Lines in each list above the prompt. `--dry-run` shows all.
const TARGETS_SHOWN: usize = 10;
