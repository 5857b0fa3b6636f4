//! Auditing of a node's log and journal (`cmtp-spec/spec/20-audit.md`).
//!
//! The auditor reads the node's data once, in order, and reports each violation with the first
//! affected index. It needs no cooperation from the node and performs no I/O.
//!
//! The log is not held in memory. The auditor stores only the tree's right edge, the open messages,
//! one small record per erased message, and two bits per entry if messages have expired.
//!
//! Start with [`Auditor`].

mod changes;
mod erased;
mod finding;
mod messages;
mod receipts;
mod report;
mod summary;
mod tree;
mod unchecked;

use std::sync::Arc;

use cmtp_spec::{EntryFlags, EntryType, JournalMode, KeyUse, limits};

use crate::audit::erased::Erased;
pub use crate::audit::finding::{Finding, RootOf, TileName, What};
use crate::audit::messages::{LoggedRecord, Messages, SealContext};
use crate::audit::receipts::CallerReceipts;
pub use crate::audit::report::{read_report, sign_report};
pub use crate::audit::summary::{Grades, Summary};
use crate::audit::tree::TreeCheck;
pub use crate::audit::tree::TreeHead;
pub use crate::audit::unchecked::{Unchecked, UncheckedReason};
use crate::hash::Digest;
use crate::journal::{Commit, EncryptionKeys, Record, noted_list, receipt};
use crate::key::PublicKey;
use crate::keylist::{KeyList, Mark};
use crate::log::{Tile, log_origin};
use crate::merkle::{self, Tree};
use crate::message::Replay;
use crate::receipt::{Entry, KnownStatements, Statement};
use crate::trust::Verified;

/// A streaming verifier for a node's log and journal.
///
/// ```
/// use cmtp_codec::audit::Auditor;
/// use cmtp_codec::journal::Commit;
/// use cmtp_codec::PublicKey;
///
/// /// Audits the journal alone, without the log or callers' receipts.
/// fn audit(node: PublicKey, commits: &[Commit], now: u64) -> bool {
///     let mut auditor = Auditor::new(node);
///     for commit in commits {
///         auditor.commit(commit);
///     }
///     let (summary, _findings) = auditor.finish(now);
///     summary.findings == 0
/// }
/// ```
#[derive(Clone, Debug)]
pub struct Auditor {
    node: PublicKey,
    is_trusted: bool,
    keys: Option<Arc<Verified<KeyList>>>,
    /// Digest of the key list passed to [`Auditor::key_list`].
    given_keys: Option<Digest>,
    logged_keys: Option<(u64, Digest)>,
    reads_records: bool,
    log_number: u32,
    sealer: PublicKey,
    next: u64,
    last_time: u64,
    /// Start and end of the last gap between two commits that exceeded `clock-skew-max`.
    time_jump: Option<(u64, u64)>,
    tree: TreeCheck,
    messages: Messages,
    erased: Erased,
    receipts: CallerReceipts,
    statements: Arc<KnownStatements>,
    summary: Summary,
    findings: Vec<Finding>,
    unchecked: Vec<Unchecked>,
    /// Whether reading the journal files stopped before their end.
    is_broken: bool,
    /// Whether the input is a copy that may be older than the live log.
    is_copy: bool,
}

impl Auditor {
    /// Creates an auditor for the node with this root key.
    pub fn new(node: PublicKey) -> Self {
        Self {
            node,
            is_trusted: false,
            keys: None,
            given_keys: None,
            logged_keys: None,
            reads_records: true,
            log_number: 0,
            sealer: node,
            next: 0,
            last_time: 0,
            time_jump: None,
            tree: TreeCheck::default(),
            messages: Messages::default(),
            erased: Erased::default(),
            receipts: CallerReceipts::default(),
            statements: Arc::default(),
            summary: Summary::default(),
            findings: Vec::new(),
            unchecked: Vec::new(),
            is_broken: false,
            is_copy: false,
        }
    }

    /// Marks the root key as trusted: the caller has confirmed out of band that it is the node's.
    #[must_use]
    pub const fn trusted(mut self) -> Self {
        self.is_trusted = true;
        self
    }

    /// Skips all checks that need the records' encryption keys.
    #[must_use]
    pub const fn without_record_keys(mut self) -> Self {
        self.reads_records = false;
        self
    }

    /// Sets the key list that the node serves. It must match the last list recorded in the log.
    pub fn key_list(&mut self, keys: Verified<KeyList>) {
        self.given_keys = Some(Digest::of(&keys.to_bytes()));
        self.begin_with_keys(keys);
    }

    /// Sets the key list to use until the log records one.
    pub fn begin_with_keys(&mut self, keys: Verified<KeyList>) {
        if keys.root == self.node {
            // [AUD-13] The log's tree hash at each mark's size MUST equal the mark's hash.
            for Mark { size, root } in keys.marks() {
                self.tree.add_mark(TreeHead { size, root });
            }
            self.keys = Some(Arc::new(keys));
        } else {
            self.find(Finding::of_log(What::BadKeyList));
        }
    }

    /// Returns the key list currently in force.
    pub fn keys(&self) -> Option<&Verified<KeyList>> {
        self.keys.as_deref()
    }

    /// Marks the input as a copy, such as an archive.
    ///
    /// A copy may end before the log's known size. That is reported in [`Summary::known`] and is
    /// not a finding.
    #[must_use]
    pub const fn of_copy(mut self) -> Self {
        self.is_copy = true;
        self
    }

    /// Sets the current checkpoint of log `number`. The caller must have verified its signature.
    pub fn log(&mut self, number: u32, head: TreeHead) {
        self.summary.logged = head.size;
        let Some(kept) = self.tree.set_checkpoint(number, head) else { return };
        // [AUD-9] A log that has shrunk MUST be reported, unless it is an older copy.
        if self.is_copy {
            self.summary.known = kept;
        } else {
            self.findings.push(Finding::at(head.size, What::Shrunk { size: head.size, kept }));
        }
    }

    /// Adds a previously seen checkpoint of log `number`. Call this before [`Auditor::log`].
    pub fn kept(&mut self, number: u32, head: TreeHead) {
        self.tree.add_known(number, head);
    }

    /// Adds the receipts of a caller's message. Findings refer to the message as `name`.
    pub fn promise(&mut self, name: &str, message: &Verified<Replay>) {
        let findings = self.receipts.add(name, message, &self.node, self.keys.as_deref());
        self.findings.extend(findings);
    }

    /// Records a finding made outside the auditor, for example while reading files.
    pub fn find(&mut self, finding: Finding) {
        self.findings.push(finding);
    }

    /// Adds to the counts of decisions that were and were not re-evaluated.
    ///
    /// The caller does the evaluation, because this crate knows neither policies nor services.
    pub const fn decided(&mut self, judged: u64, not_judged: u64) {
        self.summary.decisions += judged;
        self.summary.decisions_not_checked += not_judged;
    }

    /// Counts contract writes that were executed again, and those that could not be.
    pub const fn executed(&mut self, executed: u64, not_executed: u64) {
        self.summary.executed += executed;
        self.summary.not_executed += not_executed;
    }

    /// [AUD-16] Records that the completed write at `index` could not be checked.
    pub fn skip(&mut self, index: u64, reason: UncheckedReason) {
        self.summary.writes_not_checked += 1;
        self.unchecked.push(Unchecked { index, reason });
    }

    /// Drains the writes that were skipped since the last call.
    pub fn unchecked(&mut self) -> Vec<Unchecked> {
        std::mem::take(&mut self.unchecked)
    }

    /// Returns whether an undrained finding concerns entry `index`. Use this to avoid reporting
    /// follow-on errors.
    pub fn blames(&self, index: u64) -> bool {
        self.findings.iter().any(|finding| finding.index == Some(index))
    }

    /// Records that the journal files are unreadable beyond entry `index`. No more journal data may
    /// follow.
    pub fn broken(&mut self, index: u64, what: What) {
        self.is_broken = true;
        self.findings.push(Finding::at(index, what));
    }

    /// Returns the index of the next entry.
    pub const fn next_index(&self) -> u64 {
        self.next
    }

    /// Returns the next tile needed to check the entries below `through`. Call this and
    /// [`Auditor::tile`] until it returns `None`.
    ///
    /// A `through` somewhat past the next commit lets the auditor distinguish a truncated commit
    /// from a forged one.
    pub fn wanted(&self, through: u64) -> Option<Tile> {
        self.tree.wanted(through)
    }

    /// Supplies the tile requested by [`Auditor::wanted`]. `hashes` is `None` if the tile is
    /// unreadable.
    pub fn tile(&mut self, tile: Tile, hashes: Option<&[Digest]>) {
        let finding = self.tree.tile(tile, hashes);
        self.findings.extend(finding);
    }

    /// Checks entries without their commits, for auditing a log without its journal.
    pub fn entries(&mut self, entries: &[[u8; Entry::LENGTH]]) {
        for bytes in entries {
            let leaf = merkle::leaf(bytes);
            let Some(entry) = Entry::from_bytes(bytes) else {
                self.tree.leaf(leaf, &mut self.findings);
                self.findings.push(Finding::at(self.next, What::NoEntry));
                self.next += 1;
                continue;
            };
            self.switch_log(&entry);
            self.check_entry(&entry, leaf);
        }
    }

    /// Checks the next commit: its entries, signature and records.
    pub fn commit(&mut self, commit: &Commit) {
        if commit.first != self.next {
            self.findings.push(Finding::at(
                self.next,
                What::Files("a commit does not continue the one before"),
            ));
        }
        let first = self.next;
        let excused_before = self.excused_before(commit.time);
        for record in &commit.pieces {
            self.switch_log(&record.entry);
        }
        let (statement, tree) = commit.statement(&self.origin());
        let mut mismatches = Vec::with_capacity(commit.pieces.len());
        let found = self.findings.len();
        for (record, &leaf) in commit.pieces.iter().zip(tree.leaves()) {
            let entry = &record.entry;
            // [AUD-2] An entry MUST have the time and the mode of its commit.
            if entry.time != commit.time {
                self.findings.push(Finding::at(self.next, What::OtherTime));
            }
            let is_async = entry.flags.0 & EntryFlags::ASYNC.0 != 0;
            if is_async != (commit.mode == JournalMode::ASYNC) {
                self.findings.push(Finding::at(self.next, What::OtherMode));
            }
            mismatches.push(!self.check_entry(entry, leaf));
        }
        self.summary.commits += 1;
        // [NKY-5] The last `keys` entry up to the commit's end determines the list in force.
        let own = commit.pieces.iter().zip(&mismatches).filter(|(_, is_mismatch)| !**is_mismatch);
        let noted = own.rev().find_map(|(record, _)| noted_list(record, &self.node));
        if let Some(keys) = noted.filter(|_| self.reads_records) {
            self.keys = Some(Arc::new(keys));
        }
        // A changed entry also breaks the commit signature. Report only the precise finding.
        if self.findings.len() == found {
            let finding = self.check_statement(first, commit, &statement, tree.leaves());
            self.findings.extend(finding);
        }
        // Cache the statement, so that the commit's messages do not repeat a signature finding.
        self.statements.add(self.sealer, commit.signature, &statement);
        // Neighbouring entries prove nothing if an entry or the commit signature is invalid.
        let is_intact = self.findings.len() == found && !mismatches.contains(&true);
        for (offset, (record, is_mismatch)) in commit.pieces.iter().zip(mismatches).enumerate() {
            let index = first + offset as u64;
            if record.entry.is_of_message() {
                let receipt = receipt(&statement, commit.signature, &tree, offset, &record.entry);
                let changes = changes::preceding(commit, offset);
                self.check_message(&LoggedRecord {
                    index,
                    record,
                    receipt,
                    is_mismatch,
                    excused_before,
                    changes,
                });
            } else if !is_mismatch {
                self.check_note(index, record);
                if is_intact && changes::is_orphaned(commit, offset) {
                    self.findings.push(Finding::at(index, What::ChangesWithoutCall));
                }
            }
        }
    }

    /// [RCP-15] Returns the time before which layers are exempt from the skew check in a commit
    /// made at `time`.
    ///
    /// The exemption applies if the node's clock lagged the log or has recently jumped forward.
    fn excused_before(&mut self, time: u64) -> u64 {
        if self.next == 0 {
            return 0;
        }
        if time == self.last_time {
            return time;
        }
        if time > self.last_time.saturating_add(CLOCK_SKEW_MAX) {
            self.time_jump = Some((self.last_time, time));
        }
        let recent = self.time_jump.filter(|(_, to)| time <= to.saturating_add(CLOCK_SKEW_MAX));
        recent.map_or(0, |(from, _)| from.saturating_add(CLOCK_SKEW_MAX))
    }

    /// Drains the findings made since the last call.
    pub fn findings(&mut self) -> Vec<Finding> {
        self.summary.findings += self.findings.len() as u64;
        std::mem::take(&mut self.findings)
    }

    /// Finishes the audit and returns the summary with all undrained findings.
    ///
    /// `now` is the auditor's clock, in microseconds since 1970.
    pub fn finish(mut self, now: u64) -> (Summary, Vec<Finding>) {
        let size = self.tree.size();
        // [AUD-3] Entries that the checkpoint covers are missing.
        if self.next < size && !self.is_broken {
            self.findings.push(Finding::at(self.next, What::Missing { size }));
        }
        self.findings.extend(self.messages.overdue(self.last_time));
        self.findings.extend(self.erased.finish());
        // [AUD-10] A copy made before an entry was due does not prove that the entry is missing.
        let until = if self.is_copy { now.min(self.last_time) } else { now };
        self.findings.extend(self.receipts.finish(until));
        // [AUD-4] The supplied key list MUST be the last one recorded in the log.
        if let (Some(given), Some((index, noted))) = (self.given_keys, self.logged_keys)
            && given != noted
        {
            self.findings.push(Finding::at(index, What::OtherKeyList));
        }
        self.summary.entries = self.next;
        self.summary.lost = self.tree.lost;
        self.summary.root = Some(self.tree.root());
        self.summary.open = self.messages.open();
        self.summary.receipts = self.receipts.matched;
        self.summary.receipts_pending = self.receipts.pending;
        self.summary.receipts_without_index = self.receipts.without_index;
        let findings = self.findings();
        (self.summary, findings)
    }

    /// [AUD-1] Switches to the next log if `entry` opens one. After a restore from backup, the new
    /// log starts with an `opened` entry that carries its number.
    fn switch_log(&mut self, entry: &Entry) {
        if entry.entry_type != EntryType::OPENED || self.next == 0 {
            return;
        }
        let number = entry.layers;
        if number <= self.log_number {
            self.findings.push(Finding::at(self.next, What::NotOpened));
        }
        self.log_number = self.log_number.max(number);
        self.tree.opened(number);
    }

    /// Appends the next entry to the tree, and returns whether it matches the log's leaf.
    fn check_entry(&mut self, entry: &Entry, leaf: Digest) -> bool {
        let index = self.next;
        self.next += 1;
        // [AUD-2] [JRN-8] Entry times MUST NOT decrease.
        if entry.time < self.last_time {
            self.findings.push(Finding::at(index, What::TimeWentBack));
        }
        self.last_time = self.last_time.max(entry.time);
        // [AUD-1] The log MUST start with an `opened` entry that has the digest of its origin.
        if index == 0 && !self.opens_log(entry) {
            self.findings.push(Finding::at(0, What::NotOpened));
        }
        if entry.entry_type == EntryType::KEYS {
            self.logged_keys = Some((index, entry.seal));
        }
        let receipt_findings = self.receipts.check(index, self.log_number, || leaf);
        self.findings.extend(receipt_findings);
        // [AUD-3] Each entry under the checkpoint MUST match its leaf in the tiles.
        let is_same = self.tree.leaf(leaf, &mut self.findings);
        if !is_same {
            self.findings.push(Finding::at(index, What::OtherLeaf));
        }
        is_same
    }

    fn opens_log(&self, entry: &Entry) -> bool {
        entry.entry_type == EntryType::OPENED && entry.seal == Digest::of(self.origin().as_bytes())
    }

    fn origin(&self) -> String {
        log_origin(&self.node, self.log_number)
    }

    /// [AUD-2] Checks that the commit is signed by a layer key that was valid at its time.
    fn check_statement(
        &mut self,
        first: u64,
        commit: &Commit,
        statement: &Statement,
        leaves: &[Digest],
    ) -> Option<Finding> {
        let mut candidates = vec![self.sealer];
        if let Some(keys) = &self.keys {
            let layer = keys.keys.iter().filter(|listed| listed.key_use == KeyUse::LAYER);
            candidates.extend(layer.map(|listed| listed.key));
            // A key's expiry applies only from the entry that records its list.
            let is_later = self.given_keys.is_some_and(|given| {
                !self.reads_records && self.logged_keys.is_none_or(|(_, noted)| noted != given)
            });
            candidates.retain(|key| match is_later {
                true => keys.lists(KeyUse::LAYER, key),
                false => keys.allows(KeyUse::LAYER, key, commit.time),
            });
            candidates.dedup();
        }
        let mut failed = What::ForeignKey;
        for &key in &candidates {
            match statement.verify(&key, &commit.signature) {
                Ok(()) => {
                    self.sealer = key;
                    return None;
                }
                Err(error) => failed = What::Statement(error),
            }
        }
        if self.is_truncated(&candidates, commit, statement, leaves) {
            return Some(Finding::at(self.next, What::CutCommit));
        }
        Some(Finding::at(first, failed))
    }

    /// Returns whether the signature covers these entries plus some that follow them in the log.
    fn is_truncated(
        &self,
        keys: &[PublicKey],
        commit: &Commit,
        statement: &Statement,
        leaves: &[Digest],
    ) -> bool {
        let mut leaves = leaves.to_vec();
        self.tree.ahead().any(|leaf| {
            leaves.push(leaf);
            let statement = Statement {
                count: u32::try_from(leaves.len()).unwrap_or(u32::MAX),
                root: Tree::new(leaves.clone()).root(),
                ..statement.clone()
            };
            keys.iter().any(|key| statement.verify(key, &commit.signature).is_ok())
        })
    }

    fn check_message(&mut self, logged: &LoggedRecord<'_>) {
        let sealer = SealContext {
            key: self.sealer,
            root: self.node,
            keys: self.keys.as_ref(),
            known: &self.statements,
            is_trusted: self.is_trusted && self.keys.is_some(),
            reads_records: self.reads_records,
        };
        let findings = self.messages.push(logged, sealer, &mut self.erased, &mut self.summary);
        self.findings.extend(findings);
    }

    /// Checks a note: an entry that the node wrote about itself and that is not part of a message.
    fn check_note(&mut self, index: u64, record: &Record) {
        let entry = &record.entry;
        // [AUD-4] [ERA-8] Notes (configuration, revocations, erasures) must not be erased.
        let is_erased = record.hidden.keys.content() == EncryptionKeys::DESTROYED;
        if self.reads_records && is_erased && entry.entry_type == EntryType::CHANGES {
            self.erased.lost_changes(index);
        } else if self.reads_records && is_erased {
            self.findings.push(Finding::at(index, What::NoteGone));
        }
        if matches!(entry.entry_type, EntryType::REDACTED | EntryType::FORGOTTEN) {
            if self.reads_records {
                let finding = self.erased.add_erasure_note(index, record);
                self.findings.extend(finding);
            }
            return;
        }
        if !self.reads_records || is_erased {
            return;
        }
        let Some(content) = record.hidden.content(&entry.seal) else {
            self.findings.push(Finding::at(index, What::OtherRecord));
            return;
        };
        // [AUD-4] F of a note MUST be the digest of its content.
        if Digest::of(&content) != entry.seal {
            self.findings.push(Finding::at(index, What::OtherNote));
        } else if entry.entry_type == EntryType::KEYS && noted_list(record, &self.node).is_none() {
            self.findings.push(Finding::at(index, What::BadKeyList));
        } else if entry.entry_type == EntryType::EXPIRED {
            self.findings.extend(self.erased.add_expiry_note(index, record));
        }
    }
}

/// `clock-skew-max` in microseconds.
const CLOCK_SKEW_MAX: u64 = limits::CLOCK_SKEW_MAX * 1_000_000;
