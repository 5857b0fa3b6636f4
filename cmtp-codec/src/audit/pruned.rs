//! [AUD-31] The audit of a journal or a log whose old entries are gone.

use std::sync::Arc;

use cmtp_spec::KeyUse;

use crate::audit::Auditor;
use crate::audit::finding::{Finding, What};
use crate::journal::Base;
use crate::log::Levels;

/// The period that an audit could not check, because the node has removed most of its entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Pruned {
    /// The index from which the audited entries are complete.
    pub index: u64,
    /// A time that no removed entry exceeds, in microseconds since 1970. It is that of an audited entry, or
    /// `u64::MAX` if the audit has ended before one.
    pub time: u64,
    /// The number of earlier entries that remain, and were audited.
    pub kept: u64,
    /// Whether all stored checkpoints are too old to be compared with the log.
    pub has_lost_checkpoints: bool,
    /// Whether the thief of a key could have changed the entries that remain. They then set no period.
    pub may_be_forged: bool,
}

impl Auditor {
    /// Starts with a journal that has this `base`. `tree` has the leaves for which the log has no tiles. Call
    /// this after [`Auditor::log`], and before any entry.
    pub fn begin_with_base(&mut self, base: Arc<Base>, tree: Levels) {
        self.summary.pruned = Some(Pruned {
            index: base.index,
            time: u64::MAX,
            kept: base.position(base.index),
            has_lost_checkpoints: self.tree.knows_only_heads_before(tree.size()),
            may_be_forged: false,
        });
        self.uncompared = base.position(tree.size());
        if (1..base.index).contains(&self.tree.size()) {
            let what = What::Checkpoint("it is older than the journal's base".to_owned());
            self.findings.push(Finding::of_log(what));
        }
        self.tree.expect_edge(&base.edge);
        self.tree.begin_with(tree, &mut self.findings);
        self.base = base;
        self.distrust_kept();
    }

    /// Returns the base, which is the default one for a complete journal.
    pub fn base(&self) -> &Base {
        &self.base
    }

    /// Passes the next entries if they are pruned, but only as far as their tiles are supplied. Returns whether
    /// pruned entries are still next.
    pub fn pass_pruned(&mut self) -> bool {
        let end = self.base.stored_from(self.next).start;
        loop {
            self.next = self.next.max(end.min(self.tree.leaves()));
            if self.next >= end || self.tree.needs_tile() {
                return self.next < end;
            }
            let leaf = self.tree.ahead().next();
            let Some(leaf) = leaf else {
                // The missing tile is reported.
                self.tree.begin_with(self.base.edge.clone(), &mut self.findings);
                continue;
            };
            self.receipts.check(self.next, self.log_number, leaf);
            self.tree.pruned_leaf(leaf, &mut self.findings);
        }
    }

    /// Takes the time of the entry `index`.
    pub(super) fn date_pruned(&mut self, index: u64) {
        let Some(pruned) = self.summary.pruned.as_mut().filter(|it| index + 1 >= it.index) else {
            return;
        };
        pruned.time = pruned.time.min(self.last_time);
        // [PRU-1] Other commands take that time from the base.
        let is_stated = index + 1 == pruned.index && self.base.signed_by.is_some();
        if is_stated && self.base.time() != self.last_time {
            self.findings.push(Finding::at(index, What::Files("its base states another time")));
        }
    }

    /// [PRU-1] Checks that the node has signed the base, and that it hides no loss.
    pub(super) fn check_base(&mut self) {
        // [AUD-23] A served log may lack the entry that declares the restore.
        if let Some((number, known)) = self.tree.lost_head().filter(|_| self.base.index > 0) {
            self.summary.lost = self.summary.lost.max(known);
            if number > self.accepted_log {
                self.findings.push(Finding::at(self.next, What::Lost { known }));
            }
        }
        let Some((node, signer)) = self.base.signed_by else { return };
        let is_listed = self.keys.as_ref().is_none_or(|it| it.lists(KeyUse::LAYER, &signer));
        if node != self.node || !is_listed && !self.summary.is_broken {
            self.findings.push(Finding::of_log(What::Files("the node has not signed its base")));
        }
    }
}
