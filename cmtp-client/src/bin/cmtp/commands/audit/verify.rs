//! `cmtp audit verify`.

mod fleet;
mod text;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use anyhow::{Context, anyhow};
use bytes::Bytes;
use clap::{Args, ColorChoice};
use cmtp_base::clock;
use cmtp_client::audit::search::micros;
use cmtp_client::audit::{
    Audit, AuditError, AuditOptions, AuditReport, AuditVerdict, Decisions, has_private_keys, keep,
    keep_loss, read_key_list,
};
use cmtp_client::policy::IS_BUILT_IN;
use cmtp_client::program::Progress;
use cmtp_client::{Existing, Home, Identity, KnownKeys, without_password, write_whole};
use cmtp_client_audit::archive::{HeadCheck, NodeArchive, STATE_DIRECTORY, TEST_MARK};
use cmtp_client_audit::summary::SummaryCheck;
use cmtp_client_audit::summary::bloom::wrong_filters;
use cmtp_client_audit::{keep_archived, keep_period};
use cmtp_codec::audit::{Finding, What};
use cmtp_codec::fleet::Pin;
use cmtp_codec::log::VerifierKey;
use cmtp_codec::{PublicKey, Replay, Verified};
use cmtp_spec::limits;
use cmtp_view::value::count;
use cmtp_view::{InvalidCause, ProofVerdict};

use crate::caller::PersonaArgs;
use crate::commands::audit::bucket::{self, NodeChoice};
use crate::commands::audit::commits::{advise_on_keys, check_unpacked, name_files};
use crate::commands::audit::verdict;
use crate::commands::audit::verify::text::TextFormat;
use crate::commands::contract::with_stack;
use crate::commands::verify;
use crate::did_web;
use crate::exit::{Failure, Outcome};
use crate::output::Format;
use crate::terminal::{self, say};

/// Verify that a node's log and journal are intact and match its receipts.
///
/// Reads a data directory, an archive (from `cmtp audit export`, or in S3), or the URL of a log, which
/// has no records. For a fleet, it audits every node of the roster. It reports the first bad index. It
/// checks:
///
///   - every entry against the log, and the log against the signed checkpoint
///   - the checkpoint against those of earlier audits, in CMTP_HOME/audited; an archive or
///     a copy may be shorter, which is reported
///   - the signature of every batch of journal entries
///   - the hashes, signatures, steps and seal of every message
///   - that every write has an outcome, and every erased message an entry that records it
///   - that every request from a peer has that peer's keys
///   - that every --receipt is in the log
///   - that no restore lost known entries; `cmtp audit accept` accepts such a loss
///   - with --policies, every policy decision, against the set that was in force
///
/// A gap is a call of the period that could not be read whole. The period ends at the last entry. It
/// starts at --since, or else covers the longest retention that the node has ever recorded. The verdict
/// is one of:
///
///   sound       (exit 0)  no check failed, and you trust the node; the same line counts any
///                         gaps, such as a few erased calls
///   consistent  (exit 5)  no check failed, but you don't trust the node, or the period is not
///                         complete: calls have expired or were pruned, too many were erased,
///                         the node was restored, the copy is old, the keys are missing, or
///                         the call of a --receipt is gone; the output names the reason
///   invalid     (exit 4)  a check failed; the output names it
///   empty       (exit 2)  the journal has no entries
///
/// The output names each check that did not run, and each change of policies, retention and
/// withholding. In JSON, see `reasons`, `gaps`, `checks` and `caveats`.
///
/// Without the witnesses of --witnesses, `sound` means only that the data agrees with itself and with
/// your earlier checkpoints. Its operator could have rewritten everything that you had not seen.
///
/// Examples:
///
///   cmtp audit verify ~/.local/share/cmtpd --pin did:key:z6Mk…
///   cmtp audit verify archive --keys archive.keys --receipt response.cmtp --report audit.txt
///   cmtp audit verify http://127.0.0.1:8080/log/0 --key-list key-list --witnesses policy.txt
///   cmtp audit verify ~/.local/share/cmtpd --policies journal --decide --execute
///   cmtp audit verify archive --json | jq .first
///   cmtp audit verify s3://evidence/prod --pin fleet:z6Mk… --max-age 1d
///
/// Exits 2 if the source is unreadable, and 3 if the log is unreachable. Completeness is not
/// checked: the audit cannot detect other nodes, and it detects an omitted message only if you pass
/// its receipt.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Verify {
    /// A node's data directory, an archive (a directory or s3://BUCKET/PREFIX), or the URL of a log [default: that of cmtpd]
    #[arg(value_name = "DATA-DIR|ARCHIVE|URL", env = "CMTPD_DATA", default_value_t = super::default_node_data().display().to_string(), hide_default_value = true)]
    source: String,
    /// DID of the node to trust, did:web:DOMAIN, or the ID of a fleet [default: the known node, if there is only one]
    #[arg(long, value_name = "DID", value_parser = did_web::parse_pin_or_fleet)]
    pin: Option<Pin>,
    /// File with the keys of an archive's records, or their S3 URL if they are stored apart from the
    /// archive. Without the keys or --log-only, the verdict is at best `consistent`.
    #[arg(long, value_name = "FILE")]
    keys: Option<PathBuf>,
    /// Audit only this node of a fleet.
    #[arg(long, value_name = "NUMBER|DID")]
    node: Option<NodeChoice>,
    /// The node's key list, such as the file key-list in an archive.
    #[arg(long, value_name = "FILE")]
    key_list: Option<PathBuf>,
    /// The log's key, as NAME+ID+KEY, instead of a key list.
    #[arg(long, value_name = "KEY", conflicts_with = "key_list")]
    vkey: Option<VerifierKey>,
    /// Witnesses that must have cosigned the checkpoint: a file of `witness`, `group` and `quorum`
    /// lines. For access rules, see --policies.
    #[arg(long = "witnesses", value_name = "FILE")]
    policy: Option<String>,
    /// Re-evaluate policy decisions, and compare the node's policies with the agreed ones in DIR.
    ///
    /// Pass the word journal to compare nothing. DIR holds .cedar files, as on a node, or one
    /// subdirectory of them for each agreed set. Reports each set of the period whose files differ,
    /// and decisions that differ from the policies. For witnesses, see --witnesses.
    #[arg(long, value_name = "DIR|journal", conflicts_with = "log_only")]
    policies: Option<PathBuf>,
    /// Re-evaluate each write to State, a name or a channel, and compare versions, conditions,
    /// lifetimes, owners, targets and event numbers.
    #[arg(long, conflicts_with = "log_only")]
    decide: bool,
    /// Execute all contract writes again, in order, and report changes that no call made.
    ///
    /// Writes that can't be executed, such as erased ones, are counted and listed. The code and
    /// storage of all contracts are held in memory.
    #[arg(long, conflicts_with = "log_only")]
    execute: bool,
    /// Check only entries, log and checkpoint; skip the records.
    #[arg(long)]
    log_only: bool,
    /// Saved responses that must be in the journal, or directories of .cmtp files; may be repeated.
    #[arg(long, value_name = "FILE", num_args = 1..)]
    receipt: Vec<String>,
    /// Fail if the last entry is older than this, such as 90m or 2d; in a fleet, that of any active
    /// node.
    #[arg(long, value_name = "TIME", value_parser = cmtp_client::text::duration)]
    max_age: Option<Duration>,
    /// Start of the period whose calls must still be there, such as 29d or 2026-03-01. Earlier entries
    /// are still checked [default: the longest recorded retention, before the last entry]
    #[arg(long, value_name = "TIME", value_parser = micros)]
    since: Option<u64>,
    /// Number of erased calls that a sound period may have [default: 1% of its calls, at least 10]
    #[arg(long, value_name = "COUNT")]
    erasures: Option<u64>,
    /// Print all counts on a terminal too.
    #[arg(short, long)]
    verbose: bool,
    /// Write the result to this file, signed by your identity. `cmtp verify` checks it.
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,
    #[command(flatten)]
    persona: PersonaArgs,
    #[command(flatten)]
    format: Format,
}

impl Verify {
    pub(crate) fn run(self, color: ColorChoice) -> Outcome {
        if self.is_url() && (self.decide || self.execute || self.policies.is_some()) {
            return Err(Failure::usage(anyhow!(
                "a served log has no records, which --decide, --execute and --policies need; pass \
                 a data directory or an archive"
            )));
        }
        if self.execute { with_stack(|| self.audit(color)) } else { self.audit(color) }
    }

    fn audit(self, color: ColorChoice) -> Outcome {
        verify::check_known_nodes(self.pin.as_ref())?;
        let mut options = self.options()?;
        let source = Path::new(&self.source);
        let pinned = options.pin.filter(|_| bucket::is_url(source)).map(NodeChoice::Did);
        let fleet = self.pin.and_then(Pin::fleet);
        let contents = bucket::open(source, self.keys.as_deref(), self.node, fleet)?;
        let archive = match contents {
            Some(fleet) if fleet.roster.is_some() && self.node.or(pinned).is_none() => {
                return fleet::audit(&self, fleet, options, color);
            }
            Some(mut contents) => {
                fleet::pin_node(self.pin, &contents, &mut options)?;
                if contents.nodes.iter().any(|it| Some(it.did) == options.pin) {
                    contents.nodes.retain(|it| Some(it.did) == options.pin);
                }
                if let Some(node) = options.pin.filter(|_| contents.nodes.is_empty()) {
                    return Err(Failure::invalid(anyhow!(
                        "{} has no archive of {node}",
                        self.source
                    )));
                }
                Some(bucket::only_node(source, contents)?)
            }
            None if fleet.is_some() => {
                return Err(anyhow!(
                    "the archive of a fleet is in S3; for this source, pin the node's DID"
                )
                .into());
            }
            None => None,
        };
        let signer = match &self.report {
            Some(path) => {
                terminal::check_output("--report", path)?;
                Some(signer(&self.persona, options.home.as_ref())?)
            }
            None => None,
        };
        let result = self.examine(archive.as_ref(), &options)?;
        let outcome = self.conclude(&result, &options)?;
        if let (Some(path), Some(signer)) = (&self.report, signer) {
            let note = signer.sign_report(&result.lines()).map_err(Failure::usage)?;
            let written = write_whole(path, note.as_bytes(), Existing::Replace);
            written.with_context(|| path.display().to_string())?;
        }
        self.format.print(&TextFormat::new(color, self.verbose).node(&result), &result.json())?;
        self.warn_of_unread(unread(&result), archive.as_ref());
        outcome
    }

    /// Audits one node: `archive`, or else the source.
    fn examine(
        &self,
        archive: Option<&NodeArchive>,
        options: &AuditOptions,
    ) -> Outcome<AuditReport> {
        let mut audit = self.open(archive, options)?;
        let mut findings = 0;
        let progress = Progress::new(audit.checkpoint().map(|it| it.untrusted().size));
        let mut summaries = archive
            .map_or_else(|| SummaryCheck::new(Path::new(&self.source)), SummaryCheck::of_archive);
        if summaries.has_other_format() {
            say!(
                "cmtp: note: the console's summaries from another release were not checked; only that release uses them"
            );
        }
        let mut heads = archive.cloned().map(HeadCheck::new);
        loop {
            let has_more = audit.step_with(|commit, _| {
                summaries.push(commit);
                heads.iter_mut().for_each(|heads| heads.push(commit));
            });
            heads.iter_mut().for_each(HeadCheck::end_part);
            audit.unchecked();
            if !has_more.map_err(failure)? {
                break;
            }
            findings += audit.findings().len();
            let entries = audit.entries();
            progress.update(entries, || {
                format!("{entries} entries, {}", count(findings, "finding", "findings"))
            });
        }
        drop(progress);
        match summaries.finish() {
            Ok(wrong) => wrong.iter().for_each(|name| {
                say!("cmtp: warning: {name} differs from the journal, so the console may list other calls; delete it");
            }),
            Err(error) => say!("cmtp: warning: the archive's summaries were not checked: {error}"),
        }
        match archive.zip(heads.map(HeadCheck::finish)) {
            Some((archive, Ok(Some(part)))) => say!(
                "cmtp: warning: {} differs from the entries, so `search --since` and `show` may miss names or entries; \
                 delete its directory, and restart the node",
                archive.records.below(&part.head_name()).url()
            ),
            Some((_, Err(error))) => {
                say!("cmtp: warning: the archive's heads were not checked: {error}")
            }
            _ => {}
        }
        let report = audit.report(clock::now()).map_err(failure)?;
        if archive.is_none() && report.summary.findings == 0 {
            check_filters(Path::new(&self.source));
        }
        Ok(report)
    }

    /// Stores what the next audit needs, and returns the end of the command for this verdict.
    ///
    /// It fails if it cannot store a baseline in a writable home. Call it before printing, so that no
    /// printed verdict has another exit code.
    fn conclude(&self, result: &AuditReport, options: &AuditOptions) -> Outcome<Outcome> {
        let node = result.node;
        // The log of a copy from `cmtpd restore --test` diverges from the real one.
        // Anyone can add its mark, so the auditor is told.
        let mark = Path::new(&self.source).join(STATE_DIRECTORY).join(TEST_MARK);
        let is_rehearsal = has_private_keys(Path::new(&self.source)) && mark.exists();
        if is_rehearsal {
            say!(
                "warning: {} marks this as a test copy, so later audits are not compared with it",
                mark.display()
            );
        }
        let home = options.home.as_ref().filter(|_| result.is_trusted && !is_rehearsal);
        let loss = home.zip(result.acceptable_loss());
        // [AUD-13] Later verifications of proofs must know of a stolen key, whatever the verdict.
        let keys_stored = home.zip(result.keys.as_ref()).map(|(home, keys)| {
            let stored = KnownKeys::in_home(home).keep(keys);
            stored.map_err(|source| AuditError::Io { path: home.file(""), source })
        });
        if let Some(first) = result.first_finding() {
            let source =
                if self.is_url() { without_password(&self.source) } else { self.source.clone() };
            let mut failure = Failure::invalid(anyhow!("{source}: {first}"));
            let short_keys = self.keys.as_deref().filter(|_| first.what == What::FewKeys);
            failure = advise_on_keys(failure, short_keys);
            if let Some(index) = result.findings.iter().find_map(damaged_entry) {
                failure = name_files(failure, Path::new(&self.source), index);
            }
            let is_lost = |it: &Finding| matches!(it.what, What::Lost { .. });
            if let Some((home, checkpoint)) = loss.filter(|_| result.findings.iter().any(is_lost)) {
                failure = failure.with_advice(&match keep_loss(home, &node, checkpoint) {
                    Ok(()) => format!(
                        "once the operator has explained the loss, accept it: cmtp audit accept {node}"
                    ),
                    Err(error) => format!("the loss cannot be saved for acceptance: {error}"),
                });
            }
            return Ok(Err(failure));
        }
        // Only a checkpoint without findings, from a trusted node, becomes the next audit's baseline.
        // [AUD-36] A thief's would put the node in the wrong.
        let baseline = result.checkpoint.as_ref().filter(|_| !result.may_be_forged);
        if let Some((home, checkpoint)) = home.zip(baseline) {
            let mut stored = keep(home, &node, checkpoint).and_then(|()| keep_period(home, result));
            if bucket::is_url(Path::new(&self.source)) {
                stored = stored.and_then(|()| keep_archived(home, &node, checkpoint));
            }
            if loss.is_some() {
                stored = stored.and_then(|()| keep_loss(home, &node, checkpoint));
            }
            check_stored(home, "checkpoint", stored.and(keys_stored.unwrap_or(Ok(()))))?;
        } else if let Some((home, checkpoint)) = loss {
            check_stored(home, "checkpoint", keep_loss(home, &node, checkpoint))?;
        }
        Ok(self.outcome(result.verdict()))
    }

    /// Returns the end of the command for a verdict without findings.
    fn outcome(&self, verdict: AuditVerdict) -> Outcome {
        if verdict == AuditVerdict::Empty {
            let source = without_password(&self.source);
            let error = anyhow!("{source} has no entries, so nothing was checked");
            return Err(Failure::new(verdict::exit(verdict), error));
        }
        Ok(verdict::exit(verdict))
    }

    fn warn_of_unread(&self, unread: u64, archive: Option<&NodeArchive>) {
        if unread > 0 && self.keys.is_none() && !self.log_only && !self.is_url() {
            let messages = count(unread, "message was", "messages were");
            say!("{messages} not read; pass {}", bucket::keys_option(archive));
        }
    }

    fn options(&self) -> Result<AuditOptions, Failure> {
        let mut options = AuditOptions::default();
        (options.pin, options.log_only) = (self.pin.and_then(Pin::node), self.log_only);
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
                return Err(anyhow!(
                    "--policies: this cmtp was built without policies; build it with the feature \
                     `cedar`"
                )
                .into());
            }
            options.decisions = Some(match directory.to_str() {
                Some("journal") => Decisions::of_journal(),
                _ => Decisions::given(directory).map_err(failure)?,
            });
        }
        options.decide = self.decide;
        options.execute = self.execute;
        options.max_age = self.max_age;
        options.retained_since = self.since;
        options.erasures = self.erasures;
        for name in receipt_files(&self.receipt)? {
            let bytes = terminal::read_file(&name, limits::STORED_MAX)?;
            let replay =
                read_receipt(bytes.into(), self.pin).map_err(|it| it.about(name.clone()))?;
            options.receipts.push((name, Arc::new(replay)));
        }
        Ok(options)
    }

    fn is_url(&self) -> bool {
        ["http://", "https://"].iter().any(|scheme| self.source.starts_with(scheme))
    }

    fn open(&self, archive: Option<&NodeArchive>, options: &AuditOptions) -> Outcome<Audit> {
        let audit = if let Some(archive) = archive {
            archive.start_audit(options)
        } else if self.is_url() {
            Audit::open_url(&self.source, options)
        } else {
            check_unpacked(Path::new(&self.source))?;
            Audit::open(Path::new(&self.source), options)
        };
        audit.map_err(failure)
    }
}

/// [LOK-21] Warns of each Bloom filter in a node's `data` directory that could hide a call.
fn check_filters(data: &Path) {
    let progress = Progress::new(None);
    let wrong = wrong_filters(data, |done, all| {
        progress.update(done as u64, || format!("{done} of {all} Bloom filters"));
    });
    drop(progress);
    for path in wrong {
        say!(
            "cmtp: warning: {} differs from the journal, so searches may miss calls; delete it",
            path.display()
        );
    }
}

/// Fails if the next audit's `baseline` was not stored. A read-only home gets only a note.
fn check_stored(home: &Home, baseline: &str, stored: Result<(), AuditError>) -> Outcome<()> {
    if stored.is_err() && home.is_read_only() {
        say!(
            "cmtp: the home directory is read-only, so the next audit will not compare with this {baseline}"
        );
        return Ok(());
    }
    stored.map_err(failure)
}

/// Loads the identity that signs the report.
fn signer(persona: &PersonaArgs, home: Option<&Home>) -> Result<Identity, Failure> {
    let home = home.ok_or_else(|| anyhow!("--report: set CMTP_HOME to a directory of yours"))?;
    let identity = persona.load(home).map_err(Failure::usage)?;
    let missing = "--report: a report is signed with your identity; create one: cmtp id new";
    identity.ok_or_else(|| anyhow!(missing).into())
}

/// Returns the number of messages of a sound journal that their keys would make readable.
const fn unread(report: &AuditReport) -> u64 {
    let summary = &report.summary;
    // Keys don't help with messages that were erased completely.
    if summary.findings == 0 { summary.not_checked.saturating_sub(summary.forgotten) } else { 0 }
}

/// Returns the files of `--receipt`, with the proofs in each directory in place of its name.
fn receipt_files(names: &[String]) -> anyhow::Result<Vec<String>> {
    let mut files = Vec::new();
    for name in names {
        if !Path::new(name).is_dir() {
            files.push(name.clone());
            continue;
        }
        let before = files.len();
        add_proofs(Path::new(name), &mut files).with_context(|| format!("--receipt: {name}"))?;
        anyhow::ensure!(files.len() > before, "--receipt: {name} has no .cmtp file");
        files[before..].sort_unstable();
    }
    Ok(files)
}

fn add_proofs(directory: &Path, files: &mut Vec<String>) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let path = entry.path();
        if entry.file_type()?.is_dir() {
            add_proofs(&path, files)?;
        } else if path.extension().is_some_and(|it| it == "cmtp") {
            files.push(path.display().to_string());
        }
    }
    Ok(())
}

/// Verifies a `--receipt` file. The audited node `pin` sealed it, or served it for a forwarder.
fn read_receipt(file: Bytes, pin: Option<Pin>) -> Outcome<Verified<Replay>> {
    let mut report = verify::report(file.clone(), pin)?;
    if let ProofVerdict::Invalid { cause: InvalidCause::Peer(forwarder), .. } = report.verdict {
        report = verify::report(file, Some(forwarder))?;
    }
    // A receipt binds the node even if the steps break the process.
    let exchange = report.exchange.as_deref().map_or_else(|| verify::valid(&report, pin), Ok)?;
    Ok(exchange.replay.clone())
}

pub(super) fn is_known(node: &PublicKey) -> bool {
    verify::expectations(None::<Pin>).is_ok_and(|expected| expected.knows_only(node))
}

/// Returns the entry of a finding that a damaged file can cause.
const fn damaged_entry(finding: &Finding) -> Option<u64> {
    match finding.what {
        What::Files(_)
        | What::FewKeys
        | What::NoEntry
        | What::OtherLeaf
        | What::OtherTime
        | What::OtherRecord
        | What::NoteGone
        | What::ErasedSilently
        | What::ForgottenSilently => finding.index,
        _ => None,
    }
}

pub(super) fn failure(error: AuditError) -> Failure {
    match error {
        AuditError::OtherNode { .. } | AuditError::Unsound { .. } => Failure::invalid(error),
        AuditError::Http { .. } | AuditError::NoLog { .. } => Failure::no_node(error),
        AuditError::Archive(error) => bucket::failure(error),
        error => Failure::usage(error),
    }
}

pub(super) const PRINTED_FINDINGS_MAX: usize = 20;
/// Maximum size of a policy in bytes: a few hundred witnesses, even with post-quantum keys.
const POLICY_MAX: u64 = 1 << 20;
