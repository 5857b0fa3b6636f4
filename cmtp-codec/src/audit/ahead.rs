//! Verifies signatures and messages ahead of the auditor, so that other threads can do most of its work.
//!
//! Only success is passed on. The auditor checks everything else itself, so its findings and their order do not change.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use cmtp_spec::EntryType;

use crate::audit::messages::{LoggedRecord, Messages, SealContext, SoundMessage};
use crate::audit::peer_keys::PeerKeys;
use crate::audit::{Auditor, changes};
use crate::journal::{Commit, receipt};
use crate::key::PublicKey;
use crate::keylist::KeyList;
use crate::trust::Verified;

/// A copy of the auditor's keys, with which any thread can verify later commits.
#[derive(Clone, Debug)]
pub struct Lookahead {
    generation: u64,
    origin: String,
    root: PublicKey,
    sealer: PublicKey,
    keys: Option<Arc<Verified<KeyList>>>,
    peer_keys: PeerKeys,
    is_trusted: bool,
    reads_records: bool,
}

/// The result of [`Lookahead::verify`].
#[derive(Clone, Debug, Default)]
pub struct VerifiedAhead {
    generation: u64,
    /// The entries of the commits that the auditor's current key has signed.
    signed: Range<u64>,
    /// The sound messages that are wholly in those commits, by their first entry.
    messages: BTreeMap<u64, SoundMessage>,
}

impl Auditor {
    /// Copies the current keys, so that another thread can verify the next commits.
    pub fn lookahead(&self) -> Lookahead {
        Lookahead {
            generation: self.generation,
            origin: self.origin(),
            root: self.node,
            sealer: self.sealer,
            keys: self.keys.clone(),
            peer_keys: self.peer_keys.clone(),
            is_trusted: self.is_trusted,
            reads_records: self.reads_records,
        }
    }

    /// Skips the checks that `verified` has passed, unless the keys have changed meanwhile. The commits that it was made
    /// from must be the next ones.
    pub fn accept_verified(&mut self, verified: VerifiedAhead) {
        let is_current =
            verified.generation == self.generation && verified.signed.start == self.next;
        self.ahead = if is_current { verified } else { VerifiedAhead::default() };
    }

    /// Records that the keys or the log have changed.
    pub(super) fn discard_verified(&mut self) {
        self.generation += 1;
        self.ahead = VerifiedAhead::default();
    }
}

impl Lookahead {
    /// Returns whether `commit` may change the keys or the log. The auditor must check it before it can look further.
    pub fn ends_at(commit: &Commit) -> bool {
        use EntryType as Type;
        let mut types = commit.pieces.iter().map(|record| record.entry.entry_type);
        types.any(|it| matches!(it, Type::OPENED | Type::KEYS | Type::PEER_KEYS))
    }

    /// Verifies `commits`, up to the first that is out of order, changes the keys, or has another signer.
    pub fn verify(&self, commits: &[Commit]) -> VerifiedAhead {
        let first = commits.first().map_or(0, |commit| commit.first);
        let (mut signed, mut messages) = (first..first, BTreeMap::new());
        let (mut open, known) = (Messages::default(), Arc::default());
        let context = SealContext {
            key: self.sealer,
            root: self.root,
            keys: self.keys.as_ref(),
            known: &known,
            peer_keys: &self.peer_keys,
            is_trusted: self.is_trusted && self.keys.is_some(),
            reads_records: self.reads_records,
        };
        for commit in commits {
            let (statement, tree) = commit.statement(&self.origin);
            let is_next = commit.first == signed.end && !Self::ends_at(commit);
            let end = commit.first.checked_add(commit.pieces.len() as u64);
            let is_signed = || statement.verify(&self.sealer, &commit.signature).is_ok();
            let Some(end) = end.filter(|&end| is_next && end > signed.end && is_signed()) else {
                break;
            };
            signed.end = end;
            known.add(self.sealer, commit.signature, &statement);
            let records = commit.pieces.iter().enumerate();
            for (offset, record) in records.filter(|(_, it)| it.entry.is_of_message()) {
                let logged = LoggedRecord {
                    index: commit.first + offset as u64,
                    record,
                    receipt: receipt(&statement, commit.signature, &tree, offset, &record.entry),
                    is_mismatch: false,
                    changes: changes::preceding(commit, offset),
                };
                messages.extend(open.push_ahead(&logged, context).map(|it| (record.begin, it)));
            }
        }
        VerifiedAhead { generation: self.generation, signed, messages }
    }
}

impl VerifiedAhead {
    /// Returns whether the auditor's current key has signed the commit that starts at entry `first`.
    pub(super) fn is_signed(&self, first: u64) -> bool {
        self.signed.contains(&first)
    }

    pub(super) fn take_message(&mut self, begin: u64) -> Option<SoundMessage> {
        self.messages.remove(&begin)
    }
}
