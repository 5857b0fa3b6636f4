//! Audits of a node's data directory, of an [`archive`] in S3, or of a served log: `cmtp-spec/spec/20-audit.md`.
//!
//! It finds and reads the files, and [`cmtp_codec::audit`] checks them. It may use the client's core, and never changes
//! its input. Programs use it as `cmtp_client::audit`. Start from [`Audit`].

pub mod archive;
mod archived;
mod checkpoints;
pub mod compare;
mod decisions;
mod end;
mod error;
mod executor;
pub mod export;
mod history;
mod http_log;
mod indirect_targets;
mod inner_calls;
mod journal;
mod log;
mod order;
pub mod parameters;
mod peer_rights;
mod policy_sets;
mod pruned;
mod report;
mod retention;
pub mod rows;
pub mod search;
mod settings;
mod subjects;
pub mod summary;
mod text;
mod verdict;
mod workers;

use std::fs::{self, File, TryLockError};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

pub use cmtp_client_core::trust::known_rosters::roster_file;
use cmtp_client_core::{Home, KnownKeys, KnownNodes};
use cmtp_codec::audit::{Auditor, Check, Finding, Lookahead, Unchecked, What};
use cmtp_codec::journal::Commit;
use cmtp_codec::log::{Policy, SignedCheckpoint, Tile, VerifierKey, parse_log_origin, read_bundle};
use cmtp_codec::{Entry, KeyList, PolicyFiles, PublicKey, Replay, Verified};
use cmtp_spec::EntryType;
use cmtp_view::Expectations;

use crate::checkpoints::Seen;
pub use crate::checkpoints::{accept, keep, keep_loss};
pub use crate::checkpoints::{keep_archived, keep_period, keep_roster, kept_roster};
pub use crate::compare::{
    Comparison, Difference, DifferenceKind, LostCall, ServerResult, UnknownWrite, compare,
};
pub use crate::decisions::Decisions;
pub use crate::error::{AuditError, unreadable};
use crate::executor::Executor;
pub use crate::executor::single::{ExecuteError, Executed, execute};
pub use crate::export::{Exported, export};
use crate::history::History;
pub use crate::history::SettingChange;
pub use crate::inner_calls::{DescendantSearch, InnerCallsError, find_inner_calls};
pub use crate::journal::{Journal, Next, RecordKeys};
use crate::log::LogReader;
pub use crate::log::inclusion_proof;
use crate::order::WriteChecker;
pub use crate::report::{AuditReport, Caveat};
use crate::report::{Context, Listed};
pub use crate::rows::{Filter, Row, TeamChange, request_user, rows, search_rows};
pub use crate::text::{record_links, shown_dispatch_hash};
pub use crate::verdict::{AuditVerdict, ReportCheck};
use crate::workers::{Batch, Workers};

/// Options for an [`Audit`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct AuditOptions {
    /// The expected root key of the node. Without it, a node is trusted only if `home` knows no other.
    pub pin: Option<PublicKey>,
    /// The file with an archive's record keys.
    pub keys: Option<PathBuf>,
    /// Whether to check only the log and skip the records.
    pub log_only: bool,
    /// The witnesses that must have cosigned the checkpoint.
    pub policy: Option<Policy>,
    /// The home directory with the known nodes and previously seen checkpoints, if any.
    pub home: Option<Home>,
    /// The node's key list.
    pub key_list: Option<Arc<Verified<KeyList>>>,
    /// The key that signs the log's checkpoints. It is used instead of the key list.
    pub log_key: Option<VerifierKey>,
    /// The policies with which to re-evaluate authorization decisions. `None` skips that check.
    pub decisions: Option<Decisions>,
    /// Whether to recompute writes to State, names and channels. Uses about 100 bytes of memory per
    /// key, name or channel.
    pub decide: bool,
    /// Whether to execute all contract writes again. Holds the code and storage of all contracts in
    /// memory.
    ///
    /// Run such an audit on a thread with a stack of [`AuditOptions::EXECUTE_STACK`] bytes. On a smaller
    /// one, nested calls may abort the process.
    pub execute: bool,
    /// Responses that callers saved, each with the name to use in findings.
    pub receipts: Vec<(String, Arc<Verified<Replay>>)>,
    /// The maximum age of the last entry. An older one is a finding.
    pub max_age: Option<Duration>,
    /// The start of the period, in microseconds since 1970. The default is the longest recorded retention,
    /// counted back from the last entry.
    pub retained_since: Option<u64>,
    /// The number of erased calls that a `sound` period may have. The default is 1% of its calls, and at least 10.
    pub erasures: Option<u64>,
}

impl AuditOptions {
    /// The stack size in bytes of a thread that executes contracts.
    pub const EXECUTE_STACK: usize = cmtp_contract::STACK;

    /// Whether these options have a key for the checkpoint's log, so that it is trusted without the
    /// node's key list.
    pub fn trusts_log(&self, checkpoint: &SignedCheckpoint) -> bool {
        let named = self.policy.iter().flat_map(|policy| &policy.logs);
        let mut keys = self.log_key.iter().chain(named);
        keys.any(|key| key.name() == checkpoint.untrusted().origin)
    }

    /// Returns the key lists of `node` in the home directory that declare a theft.
    fn thefts(&self, node: &PublicKey) -> Result<Vec<Arc<Verified<KeyList>>>, AuditError> {
        let Some(home) = &self.home else { return Ok(Vec::new()) };
        let known = KnownKeys::in_home(home).all();
        let mut known = known.map_err(|source| AuditError::Io { path: home.file(""), source })?;
        known.retain(|it| it.root == *node && declares_theft(it));
        Ok(known)
    }

    fn context(&self, node: &PublicKey) -> Result<Context, AuditError> {
        let mut expected = Expectations::default();
        if let Some(home) = self.home.as_ref().filter(|_| self.pin.is_none()) {
            let known = KnownNodes::load(home).and_then(|it| it.addresses());
            expected.known_nodes = known.map_err(AuditError::KnownNodes)?;
        }
        Ok(Context {
            is_node_trusted: self.pin.is_some() || expected.knows_only(node),
            addresses: expected.known_nodes.remove(node).unwrap_or_default(),
            erasures: self.erasures,
            log_only: self.log_only,
            ..Context::default()
        })
    }
}

/// An audit in progress.
///
/// A clone made between two steps continues independently.
///
/// ```no_run
/// # mod cmtp_client { pub mod audit { pub use cmtp_client_audit::*; } pub use cmtp_codec::PublicKey; }
/// use cmtp_client::audit::{Audit, AuditOptions};
///
/// # fn run(node: cmtp_client::PublicKey, now: u64) -> Result<(), cmtp_client::audit::AuditError> {
/// let mut options = AuditOptions::default();
/// options.pin = Some(node);
/// options.keys = Some("archive.keys".into());
/// let report = Audit::open("archive".as_ref(), &options)?.report(now)?;
/// println!("{}{}", report.verdict().name(), report.exceptions());
/// report.caveats().iter().for_each(|it| println!("{}", it.text));
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Audit {
    node: PublicKey,
    auditor: Auditor,
    /// `None` if the entries come from the log.
    journal: Option<Journal>,
    log: Option<LogReader>,
    checkpoint: Option<SignedCheckpoint>,
    log_key: Option<VerifierKey>,
    policy: Option<Policy>,
    decisions: Option<Decisions>,
    order: Option<WriteChecker>,
    executor: Option<Executor>,
    max_age: Option<Duration>,
    history: History,
    listed: Listed,
    context: Context,
    /// The node's known key lists that declare a theft.
    thefts: Vec<Arc<Verified<KeyList>>>,
    skips_commits: bool,
    is_log_trusted: bool,
    is_finished: bool,
}

/// The tree that the entries are compared with.
enum LogSource {
    Tiles(LogReader),
    Checkpoint(Option<SignedCheckpoint>),
}

impl Audit {
    /// Starts an audit of a data directory or an archive.
    ///
    /// # Errors
    /// [`AuditError`] if there is no journal, or it does not belong to the pinned node.
    pub fn open(folder: &Path, options: &AuditOptions) -> Result<Self, AuditError> {
        let is_archive = folder.join(KEY_LIST).exists();
        let journal = open_journal(folder, options.keys.clone())?;
        let node = journal.node();
        if let Some(expected) = options.pin.filter(|pin| *pin != node) {
            return Err(AuditError::OtherNode { expected, found: node });
        }
        let mut auditor = Auditor::new(node);
        if !journal.has_keys() {
            auditor = auditor.without_record_keys();
        }
        match &options.key_list {
            Some(keys) => auditor.key_list(Verified::clone(keys)),
            None if is_archive => auditor.key_list(read_key_list(&folder.join(KEY_LIST))?),
            None => {
                if let Some(keys) = first_key_list(journal.clone())? {
                    auditor.begin_with_keys(keys);
                }
            }
        }
        if is_archive || !is_locked_by_node(folder) {
            auditor = auditor.of_copy();
        }
        let log =
            LogReader::in_folder(folder).map_or(LogSource::Checkpoint(None), LogSource::Tiles);
        let mut audit = Self::start(auditor, node, Some(journal), log, options)?;
        audit.context.has_private_keys = has_private_keys(folder);
        Ok(audit)
    }

    /// Starts an audit of the entries, tiles and checkpoint served at `url`, such as
    /// `http://127.0.0.1:8080/log/0`.
    ///
    /// # Errors
    /// [`AuditError`] if there is no log, it does not belong to the pinned node, or there is no key
    /// to verify it.
    pub fn open_url(url: &str, options: &AuditOptions) -> Result<Self, AuditError> {
        let log = LogReader::from_url(url);
        let none = || AuditError::NoLog { url: url.to_owned() };
        let checkpoint = log.checkpoint()?.ok_or_else(none)?;
        let (node, _) = parse_log_origin(&checkpoint.untrusted().origin).ok_or_else(none)?;
        if let Some(expected) = options.pin.filter(|pin| *pin != node) {
            return Err(AuditError::OtherNode { expected, found: node });
        }
        let mut auditor = Auditor::new(node);
        match (&options.key_list, &options.log_key) {
            (Some(keys), _) => auditor.key_list(Verified::clone(keys)),
            (None, Some(_)) => {}
            (None, None) if options.trusts_log(&checkpoint) => {}
            (None, None) => return Err(AuditError::NoLogKey),
        }
        let options = AuditOptions { log_only: true, ..options.clone() };
        Self::start(auditor, node, None, LogSource::Tiles(log), &options)
    }

    fn start(
        mut auditor: Auditor,
        node: PublicKey,
        journal: Option<Journal>,
        log: LogSource,
        options: &AuditOptions,
    ) -> Result<Self, AuditError> {
        let mut context = options.context(&node)?;
        if context.is_node_trusted {
            auditor = auditor.trusted();
        }
        for (name, replay) in &options.receipts {
            auditor.promise(name, replay);
        }
        if options.decisions.is_some() && !options.log_only {
            auditor.runs(Check::Policies);
        }
        if options.decide && !options.log_only {
            auditor.runs(Check::Writes);
        }
        let home = options.home.as_ref();
        let thefts = options.thefts(&node)?;
        thefts.iter().for_each(|it| auditor.expect_marks(it));
        // [AUD-36] After a theft, only the commits show who wrote an archive.
        let is_stolen = !thefts.is_empty() || auditor.keys().is_some_and(declares_theft);
        let is_keyless = journal.as_ref().is_some_and(|it| !it.has_keys());
        let skips_commits = options.log_only && !(is_stolen && is_keyless);
        let journal = journal.map(|it| if skips_commits { it.entries_only() } else { it });
        let accepted = home.map(|it| checkpoints::accepted(it, &node)).transpose()?.flatten();
        auditor.accept_losses(accepted.map_or(0, |(number, _)| number));
        let stored = home.map(|it| checkpoints::load(it, &node)).transpose()?.unwrap_or_default();
        let (checkpoint, log) = match log {
            LogSource::Tiles(log) => (log.checkpoint()?, Some(log)),
            LogSource::Checkpoint(checkpoint) => (checkpoint, None),
        };
        let mut find =
            |what: &str| auditor.find(Finding::of_log(What::Checkpoint(what.to_owned())));
        match (&checkpoint, &log) {
            (None, Some(_)) => find("malformed"),
            (None, None) if !stored.is_empty() => find(LOG_GONE),
            _ => {}
        }
        if checkpoint.is_some() || log.is_some() {
            start_log(&mut auditor, checkpoint.as_ref(), &stored);
        }
        context.known_retention = home.map(|it| retention::load(it, &node)).transpose()?.flatten();
        if let Some(time) = options.retained_since {
            auditor.expect_retained_since(time);
        }
        let (log_key, policy) = (options.log_key.clone(), options.policy.clone());
        let decisions = options.decisions.clone();
        let end = checkpoint.as_ref().map(|it| it.untrusted().sort_key());
        context.is_end_accepted = end.is_some() && end == accepted;
        let number = end.map(|(number, _)| number);
        // A shorter copy cannot be compared with the accepted checkpoint.
        let compared = accepted.filter(|it| Some(it.0) == number && Some(*it) <= end);
        context.accepted = compared.map_or(0, |(_, size)| size);
        context.seen = stored.into_iter().filter(|it| Some(it.number) == number).collect();
        let is_log_trusted = checkpoint.as_ref().is_some_and(|it| options.trusts_log(it));
        let agreed = Vec::from_iter(decisions.iter().flat_map(Decisions::agreed));
        context.agreed = agreed.iter().map(PolicyFiles::digest).collect();
        let history = History::new(agreed);
        let mut audit = Self {
            node,
            auditor,
            journal,
            log,
            checkpoint,
            log_key,
            policy,
            decisions,
            order: options.decide.then(WriteChecker::default),
            executor: (options.execute && !options.log_only).then(Executor::default),
            max_age: options.max_age,
            history,
            listed: Listed::default(),
            context,
            thefts,
            skips_commits,
            is_log_trusted,
            is_finished: false,
        };
        audit.begin_with_base()?;
        Ok(audit)
    }

    /// The checkpoint that the entries are compared with. [`Audit::finish`] verifies its signature.
    pub const fn checkpoint(&self) -> Option<&SignedCheckpoint> {
        self.checkpoint.as_ref()
    }

    /// The root key of the node that the journal claims to belong to.
    pub const fn node(&self) -> PublicKey {
        self.node
    }

    /// The number of entries checked so far.
    pub const fn entries(&self) -> u64 {
        self.auditor.next_index()
    }

    /// The time of the last entry checked so far, in microseconds since 1970.
    pub const fn last_time(&self) -> u64 {
        self.auditor.last_time()
    }

    /// Audits up to the end of the current file. Returns `false` if there is nothing more to read.
    ///
    /// # Errors
    /// [`AuditError`] if a file can't be read.
    pub fn step(&mut self) -> Result<bool, AuditError> {
        self.step_with(|_, _| {})
    }

    /// Like [`Audit::step`], and passes each commit to `check` after the audit's own checks.
    ///
    /// `check` sees the bytes that were verified, even if the files change meanwhile. A key list that it
    /// sets may not apply to messages that have already begun.
    ///
    /// # Errors
    /// [`AuditError`] if a file can't be read.
    pub fn step_with(
        &mut self,
        mut check: impl FnMut(&Commit, &mut Auditor),
    ) -> Result<bool, AuditError> {
        while !self.is_finished {
            match self.check_in_parallel(&mut check)? {
                Next::Commit(commit) if self.skips_commits => {
                    let entries: Vec<_> =
                        commit.pieces.iter().map(|piece| piece.entry.to_bytes()).collect();
                    self.check_entries(&entries)?;
                }
                Next::Commit(commit) => {
                    self.commit(&commit)?;
                    check(&commit, &mut self.auditor);
                }
                Next::Entries(entries) => {
                    self.check_entries(&entries)?;
                    if self.journal.is_none() {
                        return Ok(true);
                    }
                }
                Next::Broken { index, what, entries } => {
                    self.check_entries(&entries)?;
                    self.auditor.broken(index, what);
                    self.is_finished = true;
                }
                Next::FileEnd => return Ok(true),
                Next::End => self.is_finished = true,
            }
        }
        Ok(false)
    }

    /// Takes the findings since the last call.
    pub fn findings(&mut self) -> Vec<Finding> {
        let findings = self.auditor.findings();
        self.listed.add_findings(&findings);
        findings
    }

    /// Takes the completed writes that could not be checked since the last call.
    pub fn unchecked(&mut self) -> Vec<Unchecked> {
        let writes = self.auditor.unchecked();
        self.listed.add_unchecked(&writes);
        writes
    }

    /// Checks commits for as long as the keys stay the same. Returns what follows them, unchecked.
    fn check_in_parallel(
        &mut self,
        check: &mut impl FnMut(&Commit, &mut Auditor),
    ) -> Result<Next, AuditError> {
        let mut workers = Workers::default();
        let next = loop {
            match self.journal.as_mut().map(Journal::read) {
                Some(Ok(Next::Commit(commit)))
                    if !self.skips_commits && !Lookahead::ends_at(&commit) =>
                {
                    if let Some(batch) = workers.push(*commit, &self.auditor) {
                        self.check_batch(batch, check)?;
                    }
                }
                next => break next.unwrap_or_else(|| self.next_bundle()),
            }
        };
        for batch in workers.finish(&self.auditor) {
            self.check_batch(batch, check)?;
        }
        next
    }

    fn check_batch(
        &mut self,
        batch: Batch,
        check: &mut impl FnMut(&Commit, &mut Auditor),
    ) -> Result<(), AuditError> {
        for commit in &*batch.join(&mut self.auditor) {
            self.commit(commit)?;
            check(commit, &mut self.auditor);
        }
        Ok(())
    }

    /// Reads the next bundle of entries, when auditing a log without its journal.
    fn next_bundle(&self) -> Result<Next, AuditError> {
        let size = self.checkpoint.as_ref().map_or(0, |checkpoint| checkpoint.untrusted().size);
        let next = self.auditor.next_index();
        let Some(log) = self.log.as_ref().filter(|_| next < size) else { return Ok(Next::End) };
        let tile = Tile::of_leaf(next, size);
        let bundle = log.bundle(tile)?.and_then(|bundle| read_bundle(&bundle));
        Ok(match bundle.filter(|entries| entries.len() == tile.width) {
            Some(entries) => Next::Entries(entries),
            None => {
                let what = What::Files("an entry bundle is missing or incomplete");
                Next::Broken { index: next, what, entries: Vec::new() }
            }
        })
    }

    fn commit(&mut self, commit: &Commit) -> Result<(), AuditError> {
        let end = commit.first.saturating_add(commit.pieces.len() as u64);
        self.load_tiles(end.saturating_add(Tile::FULL as u64))?;
        self.history.read(commit, &mut self.auditor);
        self.auditor.commit(commit);
        if let Some(order) = &mut self.order {
            order.check(commit, &mut self.auditor);
        }
        if let Some(decisions) = &mut self.decisions {
            decisions.check(commit, &mut self.auditor);
        }
        self.pass_pruned()?;
        if let Some(executor) = &mut self.executor {
            executor.take(commit, &mut self.auditor);
        }
        Ok(())
    }

    fn check_entries(&mut self, entries: &[[u8; Entry::LENGTH]]) -> Result<(), AuditError> {
        self.load_tiles(self.auditor.next_index().saturating_add(entries.len() as u64))?;
        self.auditor.entries(entries);
        self.pass_pruned()
    }

    /// Reads the tiles that the auditor needs for the entries below `through`.
    fn load_tiles(&mut self, through: u64) -> Result<(), AuditError> {
        let Some(log) = &self.log else { return Ok(()) };
        while let Some(tile) = self.auditor.wanted(through) {
            let hashes = log.tile(tile)?;
            self.auditor.tile(tile, hashes.as_deref());
        }
        Ok(())
    }
}

fn declares_theft(keys: &Verified<KeyList>) -> bool {
    keys.marks().next().is_some()
}

/// Passes the previously seen checkpoints and the log's current one to the auditor.
fn start_log(auditor: &mut Auditor, current: Option<&SignedCheckpoint>, stored: &[Seen]) {
    for stored in stored {
        auditor.kept(stored.number, stored.head);
    }
    if let Some(current) = current.map(SignedCheckpoint::untrusted) {
        auditor.log(current.sort_key().0, checkpoints::head(current));
    }
}

/// Opens the journal of a data directory or an archive. `keys` is the file with an archive's record
/// keys.
///
/// # Errors
/// [`AuditError`] if there is no journal.
pub fn open_journal(folder: &Path, keys: Option<PathBuf>) -> Result<Journal, AuditError> {
    if folder.starts_with("s3:") {
        return Err(AuditError::InBucket);
    }
    let keys = match keys {
        Some(keys) => RecordKeys::In(keys),
        None if folder.join(KEY_LIST).exists() => RecordKeys::Nowhere,
        None => RecordKeys::Beside,
    };
    Journal::open(&folder.join(JOURNAL), keys)
}

/// Whether a running node holds the journal's lock. If so, the journal is complete and not a copy.
fn is_locked_by_node(folder: &Path) -> bool {
    let lock = File::open(folder.join(JOURNAL).join("lock"));
    lock.is_ok_and(|lock| matches!(lock.try_lock_shared(), Err(TryLockError::WouldBlock)))
}

/// Whether a directory contains a node's signing keys. Anyone who has them can impersonate the
/// node.
pub fn has_private_keys(folder: &Path) -> bool {
    PRIVATE_KEY_FILES.iter().any(|name| folder.join(name).exists())
}

/// Returns the first key list in the journal, which covers its earliest signatures.
fn first_key_list(mut journal: Journal) -> Result<Option<Verified<KeyList>>, AuditError> {
    for _ in 0..KEY_LIST_SEARCH_COMMITS {
        let commit = match journal.read()? {
            Next::Commit(commit) => commit,
            Next::Entries(_) | Next::FileEnd => continue,
            Next::Broken { .. } | Next::End => break,
        };
        let record = commit.pieces.iter().find(|piece| piece.entry.entry_type == EntryType::KEYS);
        if let Some(record) = record {
            let list = record.hidden.content(&record.entry.seal);
            let list = list.and_then(|list| KeyList::from_bytes(list).ok()?.verify().ok());
            // An invalid list is reported later, when the audit reaches it.
            return Ok(list.filter(|list| list.root == journal.node()));
        }
    }
    Ok(None)
}

/// Reads and verifies a key list, in the format that a node serves.
///
/// # Errors
/// [`AuditError`] if the file can't be read or is not a valid key list.
pub fn read_key_list(path: &Path) -> Result<Verified<KeyList>, AuditError> {
    let bytes =
        fs::read(path).map_err(|source| AuditError::Io { path: path.to_owned(), source })?;
    let list = KeyList::from_bytes(bytes).ok().and_then(|list| list.verify().ok());
    list.ok_or_else(|| AuditError::NoKeyList { path: path.to_owned() })
}

/// The finding for a log that has disappeared since the last audit.
const LOG_GONE: &str = "missing, but the previous audit saw one";
/// Name of the journal directory, in a data directory and in an archive.
const JOURNAL: &str = "journal";
/// Names of the files with the node's private keys.
const PRIVATE_KEY_FILES: [&str; 2] = ["node.key", "online.keys"];
/// Name of an archive's key list file.
const KEY_LIST: &str = "key-list";
/// Number of commits to search for the first key list. A node records it before anything else.
const KEY_LIST_SEARCH_COMMITS: usize = 64;
