//! Checks on log entries, which need neither the journal nor its keys.

use cmtp_spec::EntryType;

use crate::audit::Auditor;
use crate::audit::finding::{Finding, What};
use crate::hash::Digest;
use crate::log::log_origin;
use crate::merkle;
use crate::receipt::Entry;

impl Auditor {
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

    /// [AUD-1] Switches to the next log if `entry` opens one. After a restore from backup, the new
    /// log starts with an `opened` entry that carries its number.
    pub(super) fn switch_log(&mut self, entry: &Entry) {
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
    pub(super) fn check_entry(&mut self, entry: &Entry, leaf: Digest) -> bool {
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

    pub(super) fn origin(&self) -> String {
        log_origin(&self.node, self.log_number)
    }
}
