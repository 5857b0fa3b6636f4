//! An auditor of a node's log and journal: `cmtp-spec/spec/20-audit.md`.
//!
//! It takes what a node left behind, in order and once, and says what does not hold, with the first index that is wrong. It
//! needs neither the node nor its good will. It opens no file, and what it keeps does not grow with the log: the log's right
//! edge, the messages that have begun and not ended, one small record for each erased message, and two bits an entry where messages expired.
//!
//! Start from [`Auditor`].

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

/// Checks a log and a journal as they are read.
///
/// ```
/// use cmtp_codec::audit::Auditor;
/// use cmtp_codec::journal::Commit;
/// use cmtp_codec::PublicKey;
///
/// /// What was promised, without a log and without anybody's receipts.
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
    /// What the key list that was given has for a digest.
    given_keys: Option<Digest>,
    logged_keys: Option<(u64, Digest)>,
    reads_records: bool,
    log_number: u32,
    sealer: PublicKey,
    next: u64,
    last_time: u64,
    /// Where the log's time went on by more than clocks may differ from one commit to the next: from when, and to when.
    time_jump: Option<(u64, u64)>,
    tree: TreeCheck,
    messages: Messages,
    erased: Erased,
    receipts: CallerReceipts,
    statements: Arc<KnownStatements>,
    summary: Summary,
    findings: Vec<Finding>,
    unchecked: Vec<Unchecked>,
    /// Whether the journal's files could not be read to their end.
    is_broken: bool,
    /// Whether they were set aside once.
    is_copy: bool,
}

impl Auditor {
    /// Begins with the log of the node with this root key.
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

    /// The auditor knows by other means that the root key is the node's.
    #[must_use]
    pub const fn trusted(mut self) -> Self {
        self.is_trusted = true;
        self
    }

    /// The keys of the records are not there: only what needs none is checked.
    #[must_use]
    pub const fn without_record_keys(mut self) -> Self {
        self.reads_records = false;
        self
    }

    /// The node's key list, as it is served: the latest that the log notes has to be this one.
    pub fn key_list(&mut self, keys: Verified<KeyList>) {
        self.given_keys = Some(Digest::of(&keys.to_bytes()));
        self.begin_with_keys(keys);
    }

    /// A key list to begin with, until the log notes one.
    pub fn begin_with_keys(&mut self, keys: Verified<KeyList>) {
        if keys.root == self.node {
            // [AUD-13] The log MUST be found to have had, at each mark's size, the mark's tree hash.
            for Mark { size, root } in keys.marks() {
                self.tree.add_mark(TreeHead { size, root });
            }
            self.keys = Some(Arc::new(keys));
        } else {
            self.find(Finding::of_log(What::BadKeyList));
        }
    }

    /// The key list that is in force now.
    pub fn keys(&self) -> Option<&Verified<KeyList>> {
        self.keys.as_deref()
    }

    /// What is audited was set aside once: it may end before what is known of the log, which is then counted and not found.
    #[must_use]
    pub const fn of_copy(mut self) -> Self {
        self.is_copy = true;
        self
    }

    /// What the checkpoint of the log `number` says, once its signature was verified.
    pub fn log(&mut self, number: u32, head: TreeHead) {
        self.summary.logged = head.size;
        let Some(kept) = self.tree.set_checkpoint(number, head) else { return };
        // [AUD-9] A log that has fewer entries than it had MUST be reported, unless it is a copy of before.
        if self.is_copy {
            self.summary.known = kept;
        } else {
            self.findings.push(Finding::at(head.size, What::Shrunk { size: head.size, kept }));
        }
    }

    /// What a checkpoint of the log `number` said that was seen before; before [`Auditor::log`].
    pub fn kept(&mut self, number: u32, head: TreeHead) {
        self.tree.add_known(number, head);
    }

    /// What a caller was promised; `name` is how findings call it.
    pub fn promise(&mut self, name: &str, message: &Verified<Replay>) {
        let findings = self.receipts.add(name, message, &self.node, self.keys.as_deref());
        self.findings.extend(findings);
    }

    /// Something that who reads the files found.
    pub fn find(&mut self, finding: Finding) {
        self.findings.push(finding);
    }

    /// Who knows policies or services, as the codec does not, judged so many decisions again, and so many not.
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

    /// Takes the writes that were skipped since the last call.
    pub fn unchecked(&mut self) -> Vec<Unchecked> {
        std::mem::take(&mut self.unchecked)
    }

    /// Whether something is found at the entry `index` that was not asked for yet: what follows from it is not told again.
    pub fn blames(&self, index: u64) -> bool {
        self.findings.iter().any(|finding| finding.index == Some(index))
    }

    /// The journal's files can't be read beyond the entry `index`; nothing more of them is to come.
    pub fn broken(&mut self, index: u64, what: What) {
        self.is_broken = true;
        self.findings.push(Finding::at(index, what));
    }

    /// The index of the next entry.
    pub const fn next_index(&self) -> u64 {
        self.next
    }

    /// The tile that has to be handed in before the entries below `through`; ask until there is none.
    ///
    /// Who asks for some more than come next lets a commit that was cut be told from one that was forged.
    pub fn wanted(&self, through: u64) -> Option<Tile> {
        self.tree.wanted(through)
    }

    /// The tile that was wanted; `None` where it can't be read.
    pub fn tile(&mut self, tile: Tile, hashes: Option<&[Digest]>) {
        let finding = self.tree.tile(tile, hashes);
        self.findings.extend(finding);
    }

    /// Takes entries without their commits, as a log alone has them.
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

    /// Takes the next commit: its entries, its signature, its records.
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
        // [NKY-5] The list in force is the one that the last `keys` entry up to the commit's end notes.
        let own = commit.pieces.iter().zip(&mismatches).filter(|(_, is_mismatch)| !**is_mismatch);
        let noted = own.rev().find_map(|(record, _)| noted_list(record, &self.node));
        if let Some(keys) = noted.filter(|_| self.reads_records) {
            self.keys = Some(Arc::new(keys));
        }
        // What changes an entry changes its commit: that is said once, and where it is exact.
        if self.findings.len() == found {
            let finding = self.check_statement(first, commit, &statement, tree.leaves());
            self.findings.extend(finding);
        }
        // It was judged here: its messages need not say again what was found.
        self.statements.add(self.sealer, commit.signature, &statement);
        // If an entry is not the log's, or the commit is not the node's, its neighbours prove nothing.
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

    /// [RCP-15] Layers before this time may be much older than the entry, of `time`, that covers them: the clock was behind the log,
    /// or has moved since.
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

    /// What was found since this was last asked.
    pub fn findings(&mut self) -> Vec<Finding> {
        self.summary.findings += self.findings.len() as u64;
        std::mem::take(&mut self.findings)
    }

    /// Ends the audit; `now` is the auditor's clock, microseconds since 1970. What was not asked for yet comes with the counts.
    pub fn finish(mut self, now: u64) -> (Summary, Vec<Finding>) {
        let size = self.tree.size();
        // [AUD-3] Entries under the checkpoint that are not there.
        if self.next < size && !self.is_broken {
            self.findings.push(Finding::at(self.next, What::Missing { size }));
        }
        self.findings.extend(self.messages.overdue(self.last_time));
        self.findings.extend(self.erased.finish());
        // [AUD-10] What was set aside before an entry was due does not show that it is missing.
        let until = if self.is_copy { now.min(self.last_time) } else { now };
        self.findings.extend(self.receipts.finish(until));
        // [AUD-4] The key list that was given MUST be the latest that the log notes.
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

    /// [AUD-1] A log that follows a restored backup begins with an entry `opened` of its own, which has its number.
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

    /// Takes the next entry into the tree; whether it is the log's.
    fn check_entry(&mut self, entry: &Entry, leaf: Digest) -> bool {
        let index = self.next;
        self.next += 1;
        // [AUD-2] [JRN-8] Entry times MUST NOT decrease.
        if entry.time < self.last_time {
            self.findings.push(Finding::at(index, What::TimeWentBack));
        }
        self.last_time = self.last_time.max(entry.time);
        // [AUD-1] The log MUST begin with `opened`, with the digest of its origin.
        if index == 0 && !self.opens_log(entry) {
            self.findings.push(Finding::at(0, What::NotOpened));
        }
        if entry.entry_type == EntryType::KEYS {
            self.logged_keys = Some((index, entry.seal));
        }
        let receipt_findings = self.receipts.check(index, self.log_number, || leaf);
        self.findings.extend(receipt_findings);
        // [AUD-3] Each entry under the checkpoint MUST be the leaf that the tiles have there.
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

    /// [AUD-2] Each commit MUST be signed by a layer key of the node that was valid then.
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
            // What a list says of a key's end holds from where the log notes that list.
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

    /// Whether the commit was signed over these entries and some that the log has behind them.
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

    /// Takes an entry that stands for no message of its own.
    fn check_note(&mut self, index: u64, record: &Record) {
        let entry = &record.entry;
        // [AUD-4] [ERA-8] What the node noted of itself nobody may erase: its configuration, whom it revoked, what was erased.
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

/// In microseconds.
const CLOCK_SKEW_MAX: u64 = limits::CLOCK_SKEW_MAX * 1_000_000;
