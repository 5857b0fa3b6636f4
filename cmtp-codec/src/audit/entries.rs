//! Checks on log entries, which need neither the journal nor its keys.

use cmtp_spec::EntryType;
use data_encoding::BASE64;

use crate::audit::finding::{Finding, What};
use crate::audit::{Auditor, Check, Restore, TreeHead};
use crate::hash::Digest;
use crate::journal::Record;
use crate::log::{log_origin, parse_log_origin};
use crate::merkle;
use crate::receipt::Entry;

impl Auditor {
    /// Checks entries without their commits, for auditing a log without its journal.
    pub fn entries(&mut self, entries: &[[u8; Entry::LENGTH]]) {
        for bytes in entries {
            let leaf = merkle::leaf(bytes);
            let Some(entry) = Entry::from_bytes(bytes) else {
                self.tree.leaf(leaf, false, &mut self.findings);
                self.findings.push(Finding::at(self.next, What::NoEntry));
                self.next += 1;
                continue;
            };
            self.switch_log(&entry, None);
            self.check_entry(&entry, leaf);
            self.summary.not_checked += u64::from(entry.is_of_message() && entry.ends_message());
            // With record keys, these are the last entries of a damaged journal.
            if !self.summary.checks.contains(&Check::Messages) {
                self.count_unread(self.next - 1, &entry);
            }
        }
    }

    /// [AUD-28] Counts an erasure by its entry alone, in an audit that cannot see destroyed keys.
    pub(super) fn count_unread(&mut self, index: u64, entry: &Entry) {
        if self.erased.count_unread(entry, &mut self.summary) {
            self.gaps.add_erased(index);
        }
    }

    /// [AUD-1] Switches to the next log if `entry` opens one. After a restore from backup, the new
    /// log starts with an `opened` entry that carries its number. `record` is that entry's.
    pub(super) fn switch_log(&mut self, entry: &Entry, record: Option<&Record>) {
        if entry.entry_type != EntryType::OPENED || self.next == 0 {
            return;
        }
        let number = entry.layers;
        if number <= self.log_number {
            self.findings.push(Finding::at(self.next, What::NotOpened));
        }
        let content = record.and_then(|record| record.hidden.content(&entry.seal));
        let cited = content.as_ref().and_then(|text| self.cited_loss(text));
        if let Some(preamble) = self.tree.preamble() {
            self.receipts.opened(preamble.first(), number);
        }
        let lost = self.tree.opened(number, entry.time).max(cited.unwrap_or(0));
        self.log_number = self.log_number.max(number);
        // [AUD-23] An auditor MUST list each restore, and report a loss until its user accepts it.
        self.summary.restores.push(Restore {
            index: self.next,
            log: number,
            time: entry.time,
            backup_time: self.last_own_time,
            is_accepted: number <= self.accepted_log,
            lost,
            is_read: content.is_some(),
        });
        self.summary.lost = self.summary.lost.max(lost);
        if lost > 0 && number > self.accepted_log {
            self.findings.push(Finding::at(self.next, What::Lost { known: lost }));
        }
    }

    /// [AUD-26] Takes the notes that end a copy for those of a restore whose node has not started.
    pub(super) fn end_copy(&mut self) {
        let Some(first) = self.tree.first_unlogged_note() else { return };
        self.receipts.opened(first, u32::MAX);
        if let Some(known) = self.tree.take_conflicts_after(first) {
            self.summary.lost = self.summary.lost.max(known);
            self.findings.push(Finding::at(first, What::Lost { known }));
        }
    }

    /// Returns the size of the checkpoint that an `opened` entry cites, if it covers lost entries.
    fn cited_loss(&self, text: &[u8]) -> Option<u64> {
        let mut lines = str::from_utf8(text).ok()?.lines();
        let (_, number) = parse_log_origin(lines.next()?)?;
        let size = lines.next()?.parse().ok()?;
        let root =
            lines.next().and_then(|root| BASE64.decode(root.as_bytes()).ok()?.try_into().ok());
        let head = root.map(|root| TreeHead { size, root: Digest(root) });
        let is_replaced =
            self.tree.preamble().zip(head).is_some_and(|(notes, head)| notes.conflicts_with(head));
        (number > self.log_number || size > self.next || is_replaced).then_some(size)
    }

    /// Appends the next entry to the tree, and returns whether it matches the log's leaf.
    pub(super) fn check_entry(&mut self, entry: &Entry, leaf: Digest) -> bool {
        let index = self.next;
        self.next += 1;
        // [AUD-2] [JRN-8] Entry times MUST NOT decrease.
        if entry.time < self.last_time {
            self.findings.push(Finding::at(index, What::TimeWentBack));
        }
        self.last_time = self.last_time.max(entry.time);
        if !entry.may_be_offline_note() {
            self.last_own_time = self.last_time;
        }
        self.follow_period(index, entry);
        self.date_pruned(index);
        // [AUD-1] The log MUST start with an `opened` entry that has the digest of its origin.
        if index == 0 && !self.opens_log(entry) {
            self.findings.push(Finding::at(0, What::NotOpened));
        }
        if entry.entry_type == EntryType::KEYS {
            self.logged_keys = Some((index, entry.seal));
        }
        self.receipts.check(index, self.log_number, leaf);
        // The log has no tile for this kept entry.
        if index < self.tree.leaves() {
            return true;
        }
        // [AUD-3] Each entry under the checkpoint MUST match its leaf in the tiles.
        let is_same = self.tree.leaf(leaf, entry.may_be_offline_note(), &mut self.findings);
        if !is_same {
            self.findings.push(Finding::at(index, What::OtherLeaf));
        }
        is_same
    }

    fn opens_log(&self, entry: &Entry) -> bool {
        entry.entry_type == EntryType::OPENED && entry.seal == Digest::of(self.origin().as_bytes())
    }

    pub(super) fn origin(&self) -> String {
        log_origin(&self.node, self.log_number)
    }
}
