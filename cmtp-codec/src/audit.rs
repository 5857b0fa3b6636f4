//! Auditing of a node's log and journal (`cmtp-spec/spec/20-audit.md`).
//!
//! The auditor reads the node's data once, in order, and reports each violation with the first
//! affected index. It needs no cooperation from the node and performs no I/O.
//!
//! The log is not held in memory. The auditor stores only the tree's latest leaves, the open messages
//! with their inner calls, one small record per erased message and per minute, and a few bits per entry
//! if calls have gaps.
//!
//! Start with [`Auditor`].

mod ahead;
mod calls;
mod changes;
mod commits;
mod entries;
mod erased;
mod finding;
mod gaps;
mod inner_calls;
mod messages;
mod peer_keys;
mod period;
mod preamble;
mod pruned;
mod receipts;
mod report;
mod summary;
mod theft;
mod tree;
mod unchecked;
mod withholding;

use std::sync::Arc;

use cmtp_spec::KeyUse;

pub use crate::audit::ahead::{Lookahead, VerifiedAhead};
use crate::audit::erased::Erased;
pub use crate::audit::finding::{Finding, RootOf, TileName, What};
use crate::audit::gaps::Gaps;
pub use crate::audit::gaps::{Calls, GapKind, RecordedSettings};
pub use crate::audit::inner_calls::TreeFault;
use crate::audit::messages::Messages;
use crate::audit::peer_keys::PeerKeys;
pub use crate::audit::period::Period;
pub use crate::audit::pruned::Pruned;
use crate::audit::receipts::{CallerReceipts, End};
pub use crate::audit::report::{SignedReport, read_report, sign_report};
pub use crate::audit::summary::{Check, DestroyedCall, Grades, Restore, Summary};
use crate::audit::theft::Signers;
pub use crate::audit::theft::Unattested;
use crate::audit::tree::TreeCheck;
pub use crate::audit::tree::TreeHead;
pub use crate::audit::unchecked::{
    Unchecked, UncheckedReason, UncheckedReceipt, UncheckedReceiptReason,
};
pub use crate::audit::withholding::Withholding;
use crate::fleet::ErasedEntries;
use crate::hash::Digest;
use crate::journal::{Base, Expiry};
use crate::key::PublicKey;
use crate::keylist::KeyList;
use crate::log::Tile;
use crate::message::Replay;
use crate::receipt::KnownStatements;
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
    /// The number of the newest log whose losses the user has accepted.
    accepted_log: u32,
    sealer: PublicKey,
    signers: Signers,
    next: u64,
    last_time: u64,
    base: Arc<Base>,
    /// The number of kept entries that the log has no tile for.
    uncompared: u64,
    tree: TreeCheck,
    messages: Messages,
    erased: Erased,
    peer_keys: PeerKeys,
    receipts: CallerReceipts,
    statements: Arc<KnownStatements>,
    ahead: VerifiedAhead,
    /// Counts the changes of the keys and the log, each of which outdates a [`Lookahead`].
    generation: u64,
    summary: Summary,
    findings: Vec<Finding>,
    unchecked: Vec<Unchecked>,
    /// Whether the input is a copy that may be older than the live log.
    is_copy: bool,
    /// Erasures from this time on may still be in progress, in microseconds since 1970.
    erasing_since: u64,
    /// Entries that were due by this time must be in the input, in microseconds since 1970.
    archived_until: u64,
    gaps: Gaps,
    /// The time of the last entry that can't be part of a restore, in microseconds since 1970.
    last_own_time: u64,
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
            accepted_log: 0,
            sealer: node,
            signers: Signers::default(),
            next: 0,
            last_time: 0,
            base: Arc::default(),
            uncompared: 0,
            tree: TreeCheck::default(),
            messages: Messages::default(),
            erased: Erased::default(),
            peer_keys: PeerKeys::default(),
            receipts: CallerReceipts::default(),
            statements: Arc::default(),
            ahead: VerifiedAhead::default(),
            generation: 0,
            summary: Summary::default(),
            findings: Vec::new(),
            unchecked: Vec::new(),
            is_copy: false,
            erasing_since: u64::MAX,
            archived_until: 0,
            gaps: Gaps::default(),
            last_own_time: 0,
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
            self.expect_marks(&keys);
            self.keys = Some(Arc::new(keys));
            self.discard_verified();
        } else {
            self.find(Finding::of_log(What::BadKeyList));
        }
    }

    /// [AUD-13] Compares the entries with the marks of `keys`, as far as the log's last list has them too.
    pub fn expect_marks(&mut self, keys: &Verified<KeyList>) {
        for mark in keys.keys.iter().filter(|listed| listed.key_use == KeyUse::MARK) {
            self.tree.add_mark(
                TreeHead { size: mark.not_before, root: Digest(mark.key.0) },
                mark.not_after,
            );
        }
        self.learn_thefts(keys);
    }

    /// Returns the key that signed the last commit, if commits are checked.
    pub fn sealer(&self) -> Option<PublicKey> {
        self.summary.checks.contains(&Check::Commits).then_some(self.sealer)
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

    /// [ARC-7] Accepts that the keys of erasures from `time` on still exist.
    pub const fn accept_erasures_since(&mut self, time: u64) {
        self.erasing_since = time;
    }

    /// [ARC-7] Reports the receipts that were due by `time`, and that are beyond the end of a copy.
    pub const fn expect_archived_until(&mut self, time: u64) {
        self.archived_until = time;
    }

    /// [ARC-7] Accepts destroyed keys beyond the checkpoint, whose notes may not be uploaded yet. Call
    /// this after the last commit.
    pub fn accept_erased_beyond_checkpoint(&mut self) {
        let size = self.tree.size();
        if size < self.next {
            let unrecorded = self.erased.finish().filter(|it| it.index >= Some(size));
            self.summary.erasures_unrecorded += unrecorded.count() as u64;
            let pieces = vec![size..=self.next - 1];
            self.erased.add_expiry(Expiry { pieces, ..Expiry::default() });
        }
    }

    /// [FLT-8] Accepts the keys that the node's fleet has destroyed. Call this after the last commit.
    pub fn accept_erased(&mut self, statement: &Verified<ErasedEntries>) {
        let Some(last) = self.next.checked_sub(1).filter(|_| statement.node == self.node) else {
            return;
        };
        let pieces = statement.pieces.iter().filter(|range| *range.start() <= last);
        let pieces = Vec::from_iter(pieces.map(|range| *range.start()..=last.min(*range.end())));
        self.summary.has_uncounted_erasures |=
            !pieces.is_empty() && !self.summary.checks.contains(&Check::Messages);
        pieces.iter().for_each(|range| self.gaps.add_removed(*range.end()));
        self.erased.add_expiry(Expiry { pieces, ..Expiry::default() });
    }

    /// Returns the time of the last entry so far, in microseconds since 1970.
    pub const fn last_time(&self) -> u64 {
        self.last_time
    }

    /// [AUD-23] Accepts the losses of the restores that opened log `number` or an earlier one. They
    /// are still listed in [`Summary::restores`].
    pub const fn accept_losses(&mut self, number: u32) {
        self.accepted_log = number;
    }

    /// Sets the current checkpoint of log `number`. The caller must have verified its signature.
    pub fn log(&mut self, number: u32, head: TreeHead) {
        self.summary.logged = head.size;
        let is_replaced = self.tree.knows_later_log(number);
        self.summary.is_replaced = self.is_copy && is_replaced;
        let Some(kept) = self.tree.set_checkpoint(number, head) else { return };
        // [AUD-9] A log that has shrunk MUST be reported, unless it is an older copy.
        if self.is_copy {
            self.summary.known = kept;
        } else if is_replaced {
            self.findings.push(Finding::of_log(What::ReplacedLog(number)));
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
        self.receipts.add(name, message, &self.node);
    }

    /// [AUD-28] Records that the caller runs `check`, so that a count of 0 means "none".
    pub fn runs(&mut self, check: Check) {
        self.summary.checks.insert(check);
    }

    /// Records a finding made outside the auditor, for example while reading files.
    pub fn find(&mut self, finding: Finding) {
        self.findings.push(finding);
    }

    /// Adds to the counts of decisions that were and were not re-evaluated.
    ///
    /// The caller does the evaluation, because this crate knows neither policies nor services.
    pub const fn decided(&mut self, evaluated: u64, not_evaluated: u64) {
        self.summary.decisions += evaluated;
        self.summary.decisions_not_checked += not_evaluated;
    }

    /// Records that the decision on the call that begins at `index` could not be re-evaluated.
    pub fn skip_decision(&mut self, index: u64) {
        self.summary.decisions_not_checked += 1;
        self.gaps.add_unchecked(index);
    }

    /// Counts contract writes that were executed again, and those that could not be.
    pub const fn executed(&mut self, executed: u64, not_executed: u64) {
        self.summary.executed += executed;
        self.summary.not_executed += not_executed;
    }

    /// [AUD-16] Records that the completed write at `index` could not be checked.
    pub fn skip(&mut self, index: u64, reason: UncheckedReason) {
        self.summary.writes_not_checked += 1;
        self.gaps.add_unchecked(index);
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
        self.summary.is_broken = true;
        self.findings.push(Finding::at(index, what));
    }

    /// Returns the index of the next entry.
    pub const fn next_index(&self) -> u64 {
        self.next
    }

    /// Returns the number of the log that the entries so far have opened.
    pub const fn log_number(&self) -> u32 {
        self.log_number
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

    /// Drains the findings made since the last call.
    pub fn findings(&mut self) -> Vec<Finding> {
        self.summary.findings += self.findings.len() as u64;
        std::mem::take(&mut self.findings)
    }

    /// Finishes the audit and returns the summary with all undrained findings.
    ///
    /// `now` is the auditor's clock, in microseconds since 1970.
    pub fn finish(mut self, now: u64) -> (Summary, Vec<Finding>) {
        if self.is_copy {
            self.end_copy();
        }
        self.tree.end_preamble(&mut self.findings);
        let size = self.tree.size();
        // [AUD-3] Entries that the checkpoint covers are missing.
        if self.next < size && !self.summary.is_broken {
            self.findings.push(Finding::at(self.next, What::Missing { size }));
        }
        self.check_base();
        self.findings.extend(self.messages.overdue(self.last_time));
        // [AUD-8] The entry that records an erasure may lie after the damage.
        if !self.summary.is_broken {
            self.findings.extend(self.erased.finish());
        }
        // [AUD-10] A copy made before an entry was due does not prove that the entry is missing.
        let end = End {
            now,
            logged_until: if self.is_copy { now.min(self.last_time) } else { now },
            archived_until: self.archived_until,
            is_broken: self.summary.is_broken,
            base: self.base.index,
            pruned_until: self.summary.pruned.map_or(u64::MAX, |it| it.time),
            log_number: self.log_number,
        };
        if let Some(keys) = &self.keys {
            self.receipts.apply_marks(keys);
        }
        self.findings.extend(self.receipts.finish(end, &mut self.summary));
        self.count_gaps(now);
        self.summary.unattested = self.unattested(self.summary.period);
        let is_destroyed =
            |index, seal: &Digest| self.base.is_pruned(index) || self.erased.has(index, seal);
        self.summary.destroyed_calls = self.receipts.destroyed(is_destroyed);
        // [AUD-4] The supplied key list MUST be the last one recorded in the log.
        if let (Some(given), Some((index, noted))) = (self.given_keys, self.logged_keys)
            && given != noted
        {
            self.findings.push(Finding::at(index, What::OtherKeyList));
        }
        self.summary.entries = self.next;
        if let Some(keys) = &self.keys {
            self.findings.extend(self.tree.mark_findings(keys));
        }
        self.summary.root = Some(self.tree.root());
        self.summary.open = self.messages.open();
        let findings = self.findings();
        (self.summary, findings)
    }
}
