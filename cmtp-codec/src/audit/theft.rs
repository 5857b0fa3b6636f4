//! [AUD-37] The entries that only a stolen key attests.
//!
//! A commit's signature covers no other commit. The thief of a layer key has the log key too, and so
//! can replace any entries of a copy with backdated ones. Only a mark rules that out.

use std::collections::BTreeSet;
use std::ops::Range;

use cmtp_spec::{EntryType, JournalMode, KeyUse, SECOND, limits};

use crate::audit::{Auditor, Period, TreeHead};
use crate::hash::Digest;
use crate::journal::Commit;
use crate::key::PublicKey;
use crate::keylist::KeyList;
use crate::trust::Verified;

/// Entries that a stolen key has signed, and that no mark covers.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Unattested {
    /// Their indexes.
    pub entries: Range<u64>,
    /// Whether the new key shows that the node wrote these indexes during the rotation.
    pub is_in_rotation: bool,
}

/// The keys that have signed the commits so far.
#[derive(Clone, Debug, Default)]
pub(crate) struct Signers {
    runs: Vec<Run>,
    /// The keys that any known list marks. A thief can record an older list again.
    stolen: BTreeSet<PublicKey>,
    /// The time of the last commit.
    time: u64,
    /// The signatures of that time that cover no index. Times never decrease, so only these commits can be repeated.
    movable: BTreeSet<[u8; 64]>,
}

/// Consecutive commits by one key.
#[derive(Clone, Copy, Debug)]
struct Run {
    /// `None` for repeated commits, which only the log key attests. A node whose clock is behind can write them too.
    key: Option<PublicKey>,
    first: u64,
    /// Its first commit whose signature covers an index.
    anchor: Option<Anchor>,
}

#[derive(Clone, Copy, Debug)]
struct Anchor {
    time: u64,
    has_list: bool,
}

impl Signers {
    /// Takes the next commit, which `key` has signed.
    pub(crate) fn push(&mut self, commit: &Commit, key: PublicKey) {
        if self.time != commit.time {
            self.time = commit.time;
            self.movable.clear();
        }
        let is_first = commit.mode == JournalMode::WAL || self.movable.insert(commit.signature.0);
        let key = is_first.then_some(key);
        if self.runs.last().is_none_or(|it| it.key != key) {
            self.runs.push(Run { key, first: commit.first, anchor: None });
        }
        if let Some(run) = self.runs.last_mut().filter(|_| commit.mode == JournalMode::WAL) {
            run.anchor.get_or_insert_with(|| Anchor {
                time: commit.time,
                has_list: commit.pieces.iter().any(|it| it.entry.entry_type == EntryType::KEYS),
            });
        }
    }

    fn is_stolen(&self, run: &Run) -> bool {
        match run.key {
            Some(key) => self.stolen.contains(&key),
            // The thief of any layer key has the log key too.
            None => !self.stolen.is_empty(),
        }
    }
}

impl Auditor {
    /// Learns the keys that a list marks, and compares its marks with the latest entries.
    pub(super) fn learn_thefts(&mut self, keys: &Verified<KeyList>) {
        for listed in &keys.keys {
            if listed.key_use == KeyUse::MARK {
                let head = TreeHead { size: listed.not_before, root: Digest(listed.key.0) };
                self.tree.match_recent(head, listed.not_after);
            } else if listed.key_use == KeyUse::LAYER && keys.is_marked(&listed.key) {
                self.signers.stolen.insert(listed.key);
            }
        }
        self.distrust_kept();
    }

    /// [AUD-38] Stops trusting the kept entries, if a thief could have replaced them or left some out.
    pub(super) fn distrust_kept(&mut self) {
        let is_replaceable = self.uncompared > 0 && !self.signers.stolen.is_empty();
        let may_be_forged = is_replaceable || self.is_base_stolen();
        if let Some(pruned) = self.summary.pruned.as_mut().filter(|_| may_be_forged) {
            pruned.may_be_forged = true;
            self.gaps.distrust_retention();
        }
    }

    fn is_base_stolen(&self) -> bool {
        self.base.signed_by.is_some_and(|(_, key)| self.signers.stolen.contains(&key))
    }

    /// Returns the unattested entries that may have replaced calls of `period`, or shortened it. The oldest are first.
    pub(super) fn unattested(&self, period: Period) -> Vec<Unattested> {
        // The base's signature covers the tree only up to its edge. A stolen base has a run of its own.
        let first = if self.is_base_stolen() { self.base.index } else { self.base.edge.size() };
        let marked = self.tree.marked();
        let rotated_by = marked.not_after.saturating_add(limits::KEYS_OVERLAP * SECOND);
        let mut found = Vec::new();
        let mut end = self.next;
        // A thief chooses the times of its commits, so only the next one by another key dates them.
        let mut next: Option<Anchor> = None;
        for run in self.signers.runs.iter().rev() {
            let entries = run.first.max(marked.size).max(first)..end;
            end = run.first;
            if !self.signers.is_stolen(run) {
                next = run.anchor.or(next);
                continue;
            }
            let is_in_period = next.is_none_or(|it| it.time >= period.start);
            let is_in_rotation = next.is_some_and(|it| it.has_list && it.time <= rotated_by);
            let may_hide_retention = period.retention.is_some() && !is_in_rotation;
            if !entries.is_empty() && (is_in_period || may_hide_retention) {
                found.push(Unattested { entries, is_in_rotation });
            }
        }
        // [PRU-1] A thief could call any entries pruned, and backdate those that it keeps.
        if self.is_base_stolen() {
            found.push(Unattested { entries: 0..self.base.index, is_in_rotation: false });
        }
        found.reverse();
        found
    }
}
