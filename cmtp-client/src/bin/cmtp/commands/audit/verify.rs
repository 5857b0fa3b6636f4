//! `cmtp audit verify`.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, anyhow};
use clap::{Args, ColorChoice};
use cmtp_client::audit::{
    Audit, AuditError, AuditOptions, Decisions, has_private_keys, keep, read_key_list,
};
use cmtp_client::policy::IS_BUILT_IN;
use cmtp_client::program::Progress;
use cmtp_client::{
    Existing, Home, Identity, KnownNodes, Paint, Style, without_password, write_whole,
};
use cmtp_codec::PublicKey;
use cmtp_codec::audit::{Finding, Summary};
use cmtp_codec::log::{SignedCheckpoint, VerifierKey};
use cmtp_spec::limits;
use serde_json::json;

use crate::caller::PersonaArgs;
use crate::commands::audit::executor::Executor;
use crate::commands::audit::skipped::Skipped;
use crate::commands::contract::with_stack;
use crate::commands::verify;
use crate::exit::{Exit, Failure, Outcome};
use crate::terminal;

/// Check a log and a journal: has anything been changed, left out, put in, or promised and not kept?
///
/// Takes a node's data folder, an archive (`cmtp audit export`), or the URL of a log, which has no records. Every
/// entry is compared with the log's tiles, and they with its checkpoint, which has to be signed by the log and to
/// agree with those that were seen before (folder audited in CMTP_HOME; an archive, or the copy of a folder, may end
/// earlier, which is said); every commit's signature is checked; every
/// message is read from its records, with its hashes, signatures, steps and seal; so are writes without an outcome,
/// erased messages without an entry that says so, and callers' receipts, which have to be in the log. With --policies
/// what policies decided is judged again, each by the set that was in force. The first index that is wrong is named.
/// The result is one of:
///
///   sound       (exit 0)  all holds, and the node is one that you trust
///   consistent  (exit 5)  all holds, and nothing ties it to a node that you trust
///   invalid     (exit 4)  something does not hold; it is named
///
///   cmtp audit verify ~/.local/share/cmtpd --pin did:key:z6Mk…
///   cmtp audit verify archive --keys archive.keys --receipt answer.cmtp --report audit.txt
///   cmtp audit verify http://127.0.0.1:8080/log/0 --key-list key-list --policy policy.txt
///   cmtp audit verify ~/.local/share/cmtpd --policies journal --decide --execute
///   cmtp audit verify archive --json | jq .first
///
/// What can't be read ends with 2, a log that can't be reached with 3. Whether there are other nodes, or messages that
/// this one never logged and gave no receipt for, no log can say: completeness is not checked.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Verify {
    /// A node's data folder, an archive, or the URL of a log.
    #[arg(value_name = "DATA-DIR|ARCHIVE|URL")]
    source: String,
    /// The DID of the node to trust; without it all known nodes are (file known_nodes in CMTP_HOME).
    #[arg(long, value_name = "DID")]
    pin: Option<PublicKey>,
    /// The keys of an archive's records; without them its messages are not read.
    #[arg(long, value_name = "FILE")]
    keys: Option<PathBuf>,
    /// The node's key list; an archive has it in its file key-list.
    #[arg(long, value_name = "FILE")]
    key_list: Option<PathBuf>,
    /// The key of the log, as NAME+ID+KEY, in place of a key list.
    #[arg(long, value_name = "KEY", conflicts_with = "key_list")]
    vkey: Option<VerifierKey>,
    /// Which witnesses have to have cosigned the checkpoint: a file of `witness`, `group` and `quorum` lines.
    #[arg(long, value_name = "FILE")]
    policy: Option<String>,
    /// Judge again what the node's policies decided, by those that its journal notes (the word journal), and those in DIR.
    ///
    /// DIR is a folder of .cedar files, as a node has one, or has such folders in it: one for each set that was ever in
    /// force. What the node allowed and its policies deny, or the reverse, is named, and so is what was decided by policies
    /// that nobody has.
    #[arg(long, value_name = "DIR|journal", conflicts_with = "log_only")]
    policies: Option<PathBuf>,
    /// Decide each write to State, to a name and to a channel again, and compare: versions, conditions, lifetimes, owners, targets, numbers.
    #[arg(long, conflicts_with = "log_only")]
    decide: bool,
    /// Execute all contract writes again, in order, and report changes that no call made.
    ///
    /// Writes that can't be executed, such as erased ones, are counted and listed. The code and storage of all contracts
    /// are held in memory.
    #[arg(long, conflicts_with = "log_only")]
    execute: bool,
    /// Leave the records alone: check entries, log and checkpoint.
    #[arg(long)]
    log_only: bool,
    /// Answers that callers saved; each has to be in the log. May be repeated.
    #[arg(long, value_name = "FILE", num_args = 1..)]
    receipt: Vec<String>,
    /// Write the result to this file, signed with your identity: a note that anybody can verify.
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,
    #[command(flatten)]
    persona: PersonaArgs,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

impl Verify {
    pub(crate) fn run(self, color: ColorChoice) -> Outcome {
        if self.is_url() && (self.decide || self.execute || self.policies.is_some()) {
            return Err(Failure::usage(anyhow!(
                "a served log has no records, which --decide, --execute and --policies need; name a data folder or an archive"
            )));
        }
        if self.execute { with_stack(|| self.audit(color)) } else { self.audit(color) }
    }

    fn audit(self, color: ColorChoice) -> Outcome {
        verify::check_known_nodes(self.pin.as_ref())?;
        let mut options = self.options()?;
        let signer = match &self.report {
            Some(path) => {
                terminal::check_parent_dir("--report", path)?;
                Some(signer(&self.persona, options.home.as_ref())?)
            }
            None => None,
        };
        let mut audit = self.open(&options)?;
        if options.pin.is_none() && is_known(&audit.node()) {
            options.pin = Some(audit.node());
            audit = self.open(&options)?;
        }
        let (node, checkpoint) = (audit.node(), audit.checkpoint().cloned());
        let is_trusted = options.pin.is_some()
            || checkpoint.as_ref().is_some_and(|checkpoint| options.trusts_log(checkpoint));
        let mut found = Findings::default();
        let (mut skipped, mut executor) =
            (Skipped::default(), self.execute.then(Executor::default));
        let progress = Progress::new(checkpoint.as_ref().map(|it| it.untrusted().size));
        loop {
            let has_more = audit.step_with(|commit, auditor| {
                if let Some(executor) = &mut executor {
                    executor.take(commit, auditor);
                }
            });
            skipped.add(audit.unchecked());
            if !has_more.map_err(failure)? {
                break;
            }
            found.add(audit.findings());
            let (entries, findings) = (audit.entries(), found.shown.len() + found.more);
            progress.update(entries, || format!("{entries} entries, {findings} findings"));
        }
        drop(progress);
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let now = u64::try_from(now.as_micros()).unwrap_or(u64::MAX);
        let (summary, findings) = audit.finish(now).map_err(failure)?;
        found.add(findings);
        let exit = match (summary.findings, is_trusted) {
            (0, true) => Exit::Success,
            (0, false) => Exit::NotAuthentic,
            _ => Exit::Invalid,
        };
        let has_keys = !self.is_url() && has_private_keys(Path::new(&self.source));
        let result =
            AuditReport { node, checkpoint, exit, summary, found, skipped, time: now, has_keys };
        if let (Some(path), Some(signer)) = (&self.report, signer) {
            let note = signer.sign_report(&result.lines()).map_err(Failure::usage)?;
            let written = write_whole(path, note.as_bytes(), Existing::Replace);
            written.with_context(|| path.display().to_string())?;
        }
        if self.json {
            terminal::write_line(&format!("{:#}", terminal::Json(&result.json())))?;
        } else {
            terminal::write_out(result.text(terminal::style(&io::stdout(), color)).as_bytes())?;
        }
        if let Some(first) = result.found.first() {
            let source = if self.is_url() { without_password(&self.source) } else { self.source };
            return Err(Failure::invalid(anyhow!("{source}: {first}")));
        }
        // What did not hold is no measure for the next audit, nor is what nobody vouches for.
        if let (Some(home), Some(checkpoint), true) =
            (&options.home, &result.checkpoint, is_trusted)
        {
            keep(home, &node, checkpoint).map_err(failure)?;
        }
        Ok(exit)
    }

    fn options(&self) -> Result<AuditOptions, Failure> {
        let mut options = AuditOptions::default();
        (options.pin, options.log_only) = (self.pin, self.log_only);
        options.keys.clone_from(&self.keys);
        options.log_key.clone_from(&self.vkey);
        options.home = Home::from_env().ok();
        if let Some(path) = &self.key_list {
            options.key_list = Some(Arc::new(read_key_list(path).map_err(failure)?));
        }
        if let Some(path) = &self.policy {
            let text =
                cmtp_client::text::read(Path::new(path), POLICY_MAX).map_err(Failure::usage)?;
            options.policy = Some(text.parse().with_context(|| path.clone())?);
        }
        if let Some(directory) = &self.policies {
            if !IS_BUILT_IN {
                return Err(anyhow!("--policies: this cmtp was built without policies: build it with the feature `cedar`").into());
            }
            options.decisions = Some(match directory.to_str() {
                Some("journal") => Decisions::of_journal(),
                _ => Decisions::given(directory).map_err(failure)?,
            });
        }
        options.decide = self.decide;
        for name in &self.receipt {
            let bytes = terminal::read_file(name, limits::STORED_MAX)?;
            let replay = verify::replay(&bytes, self.pin, None).with_context(|| name.clone());
            options.receipts.push((name.clone(), Arc::new(replay.map_err(Failure::invalid)?)));
        }
        Ok(options)
    }

    fn is_url(&self) -> bool {
        ["http://", "https://"].iter().any(|scheme| self.source.starts_with(scheme))
    }

    fn open(&self, options: &AuditOptions) -> Result<Audit, Failure> {
        let audit = if self.is_url() {
            Audit::open_url(&self.source, options)
        } else {
            Audit::open(Path::new(&self.source), options)
        };
        audit.map_err(failure)
    }
}

/// Signs reports with the identity that is kept.
fn signer(persona: &PersonaArgs, home: Option<&Home>) -> Result<Identity, Failure> {
    let home = home.ok_or_else(|| anyhow!("--report: set CMTP_HOME to a directory of yours"))?;
    let identity = persona.load(home).map_err(Failure::usage)?;
    let missing = "--report: it is signed with your identity; make one: cmtp id new";
    identity.ok_or_else(|| anyhow!(missing).into())
}

/// What was found, as far as it is shown.
#[derive(Default)]
struct Findings {
    shown: Vec<Finding>,
    more: usize,
}

impl Findings {
    fn add(&mut self, findings: Vec<Finding>) {
        let capacity = FINDINGS_MAX.saturating_sub(self.shown.len());
        self.more += findings.len().saturating_sub(capacity);
        self.shown.extend(findings.into_iter().take(capacity));
    }

    /// The one with the lowest index.
    fn first(&self) -> Option<&Finding> {
        self.shown.iter().min_by_key(|finding| finding.index.unwrap_or(u64::MAX))
    }
}

/// What an audit came to.
struct AuditReport {
    node: PublicKey,
    checkpoint: Option<SignedCheckpoint>,
    exit: Exit,
    summary: Summary,
    found: Findings,
    skipped: Skipped,
    time: u64,
    /// Whether what was audited holds what the node signs with.
    has_keys: bool,
}

impl AuditReport {
    const fn verdict(&self) -> (Paint, &'static str) {
        match self.exit {
            Exit::Success => (Paint::Green, "sound"),
            Exit::NotAuthentic => (Paint::Yellow, "consistent"),
            _ => (Paint::Red, "invalid"),
        }
    }

    fn text(&self, style: Style) -> String {
        let (paint, word) = self.verdict();
        let mut out = format!("{}: {}\n", style.paint(paint, word), self.node);
        if self.exit == Exit::NotAuthentic {
            let hint =
                "nothing ties it to a node that you trust; if you know it by this DID, say: --pin";
            out.push_str(&format!("  {hint} {}\n", self.node));
        }
        for finding in self.found.shown.iter().take(PRINTED_FINDINGS_MAX) {
            out.push_str(&format!("  {}\n", style.paint(Paint::Red, &finding.to_string())));
        }
        let more = self.summary.findings.saturating_sub(PRINTED_FINDINGS_MAX as u64);
        if more > 0 {
            out.push_str(&format!("  and {more} more\n"));
        }
        for line in self.skipped.lines() {
            out.push_str(&format!("  {}\n", style.paint(Paint::Yellow, &line)));
        }
        let Summary { entries, known, lost, .. } = self.summary;
        if known > 0 {
            out.push_str(&format!(
                "  a copy of before: it ends with {entries} entries, and {known} are known of the log; what there is was compared\n"
            ));
        }
        if lost > 0 {
            out.push_str(&format!(
                "  the node was restored from a backup: of the log before this one {lost} entries are known, and not all are here\n"
            ));
        }
        if self.has_keys {
            out.push_str(
                "  this folder holds the node's private keys: whoever has it is the node; for auditors: cmtp audit export\n",
            );
        }
        if self.summary.receipts_pending > 0 {
            out.push_str(
                "  of what receipts promise, not all is due here: ask for the log, or an archive, of a minute later or more\n",
            );
        }
        for line in self.summary.to_string().lines() {
            out.push_str(&format!("  {line}\n"));
        }
        out.push_str("  completeness not checked\n");
        out
    }

    /// [AUD-12] A report MUST be a signed note of these lines.
    fn lines(&self) -> String {
        let mut text = format!("node {}\n", self.node);
        if let Some(checkpoint) = &self.checkpoint {
            text.push_str(&format!("log {}\n", checkpoint.untrusted().origin));
        }
        text.push_str(&format!("time {}\nverdict {}\n", self.time, self.verdict().1));
        text.push_str(&self.summary.to_string());
        for Finding { index, layer, what } in self.found.shown.iter().take(PRINTED_FINDINGS_MAX) {
            let index = index.map_or("-".to_owned(), |index| index.to_string());
            let layer = layer.map_or("-".to_owned(), |layer| layer.to_string());
            text.push_str(&format!("finding {index} {layer} {}\n", what.kind()));
        }
        text.push_str("completeness not checked\n");
        text
    }

    fn json(&self) -> serde_json::Value {
        let finding = |finding: &Finding| {
            json!({
                "index": finding.index,
                "layer": finding.layer,
                "kind": finding.what.kind(),
                "text": finding.what.to_string(),
            })
        };
        let findings: Vec<_> = self.found.shown.iter().map(finding).collect();
        let counts = self.summary.all_counts().map(|(name, count)| (name.to_owned(), json!(count)));
        json!({
            "verdict": self.verdict().1,
            "node": self.node.to_string(),
            "log": self.checkpoint.as_ref().map(|it| it.untrusted().origin.clone()),
            "root": self.summary.root.map(|root| root.to_string()),
            "counts": counts.collect::<serde_json::Map<_, _>>(),
            "completeness": "not checked",
            "known": self.summary.known,
            "lost": self.summary.lost,
            "private_keys": self.has_keys,
            "first": self.found.first().map(finding),
            "findings": findings,
            "findings_not_shown": self.found.more,
            "unchecked": self.skipped.json(),
        })
    }
}

fn is_known(node: &PublicKey) -> bool {
    let known = Home::from_env().ok().and_then(|home| KnownNodes::load(&home).ok());
    known.is_some_and(|known| known.holds(node))
}

fn failure(error: AuditError) -> Failure {
    match error {
        AuditError::OtherNode { .. } => Failure::invalid(error),
        AuditError::Http { .. } | AuditError::NoLog { .. } => Failure::no_node(error),
        error => Failure::usage(error),
    }
}

/// Findings that JSON has: a log that lost an entry differs from there on.
const FINDINGS_MAX: usize = 1000;
const PRINTED_FINDINGS_MAX: usize = 20;
/// Bytes of a policy: some hundred witnesses, also where their keys are post-quantum ones.
const POLICY_MAX: u64 = 1 << 20;
