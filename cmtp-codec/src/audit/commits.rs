//! Checks on journal commits: their signatures and records.

use std::sync::Arc;

use cmtp_spec::{EntryFlags, EntryType, JournalMode, KeyUse};

use crate::audit::finding::{Finding, What};
use crate::audit::messages::{LoggedRecord, SealContext, Tally};
use crate::audit::{Auditor, Check, Lookahead, changes};
use crate::hash::Digest;
use crate::journal::{Commit, EncryptionKeys, Expiry, Record, noted_list, receipt};
use crate::key::PublicKey;
use crate::merkle::Tree;
use crate::receipt::Statement;

impl Auditor {
    /// Checks the next commit: its entries, signature and records.
    pub fn commit(&mut self, commit: &Commit) {
        if commit.first != self.next {
            self.findings.push(Finding::at(
                self.next,
                What::Files("a commit does not follow the previous one"),
            ));
        }
        if Lookahead::ends_at(commit) {
            self.discard_verified();
        }
        let first = self.next;
        for record in &commit.pieces {
            self.switch_log(&record.entry, Some(record));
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
        self.runs(Check::Commits);
        if self.reads_records {
            self.runs(Check::Messages);
        }
        // [NKY-5] The last `keys` entry up to the commit's end determines the list in force.
        let own = commit.pieces.iter().zip(&mismatches).filter(|(_, is_mismatch)| !**is_mismatch);
        let noted = own.rev().find_map(|(record, _)| noted_list(record, &self.node));
        if let Some(keys) = noted.filter(|_| self.reads_records) {
            self.learn_thefts(&keys);
            self.keys = Some(Arc::new(keys));
        }
        // A changed entry also breaks the commit signature. Report only the precise finding.
        if self.findings.len() == found {
            let finding = self.check_statement(first, commit, &statement, tree.leaves());
            self.findings.extend(finding);
        }
        self.signers.push(commit, self.sealer);
        // Cache the statement, so that the commit's messages do not repeat a signature finding.
        self.statements.add(self.sealer, commit.signature, &statement);
        // Neighbouring entries prove nothing if an entry or the commit signature is invalid.
        let is_intact = self.findings.len() == found && !mismatches.contains(&true);
        for (offset, (record, is_mismatch)) in commit.pieces.iter().zip(mismatches).enumerate() {
            let index = first + offset as u64;
            if record.entry.is_of_message() {
                if !is_intact {
                    // The statements of peers may have evicted it.
                    self.statements.add(self.sealer, commit.signature, &statement);
                }
                let receipt = receipt(&statement, commit.signature, &tree, offset, &record.entry);
                let changes = changes::preceding(commit, offset);
                self.check_message(&LoggedRecord { index, record, receipt, is_mismatch, changes });
            } else if !is_mismatch {
                self.check_note(index, record);
                if is_intact && changes::is_orphaned(commit, offset) {
                    self.findings.push(Finding::at(index, What::ChangesWithoutCall));
                }
            }
        }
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
            if key == self.sealer && self.ahead.is_signed(first) {
                return None;
            }
            match statement.verify(&key, &commit.signature) {
                Ok(()) if key == self.sealer => return None,
                Ok(()) => {
                    self.sealer = key;
                    self.discard_verified();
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
        // [PRU-4] Without the keys, any record that began before the base may be a remnant.
        if self.base.is_remnant(logged.record) && !self.messages.is_open(logged.record.begin) {
            let ends = u64::from(logged.record.entry.ends_message());
            self.summary.not_checked += ends;
            if self.reads_records {
                self.summary.forgotten += ends;
                self.erased.add_keyless(logged.index);
                self.gaps.add_destroyed(logged.index, logged.record);
            }
            return;
        }
        let sealer = SealContext {
            key: self.sealer,
            root: self.node,
            keys: self.keys.as_ref(),
            known: &self.statements,
            peer_keys: &self.peer_keys,
            is_trusted: self.is_trusted && self.keys.is_some(),
            reads_records: self.reads_records,
        };
        let sound = self.ahead.take_message(logged.index);
        let Self { erased, gaps, summary, .. } = self;
        let tally = Tally { erased, gaps, summary };
        let findings = self.messages.push(logged, sealer, sound, &self.base, tally);
        self.findings.extend(findings);
    }

    /// Checks a note: an entry that the node wrote about itself and that is not part of a message.
    fn check_note(&mut self, index: u64, record: &Record) {
        let entry = &record.entry;
        if !self.reads_records {
            return self.count_unread(index, entry);
        }
        // [AUD-4] [ERA-8] Notes (configuration, revocations, erasures) must not be erased.
        let is_erased = record.hidden.keys.content() == EncryptionKeys::DESTROYED;
        if is_erased && entry.entry_type == EntryType::CHANGES {
            self.erased.add_keyless(index);
        } else if is_erased && entry.is_key_name() {
            // [CLU-51]
            self.erased.add(index, record, !record.hidden.keys.has_cores());
        } else if is_erased {
            self.findings.push(Finding::at(index, What::NoteGone));
        }
        // [AUD-5]
        let content = record.hidden.content(&entry.seal);
        if !is_erased && record.has_damaged_key() {
            self.findings.push(Finding::at(index, What::OtherRecord));
        }
        if matches!(entry.entry_type, EntryType::REDACTED | EntryType::FORGOTTEN) {
            match self.erased.add_erasure_note(index, record, &self.base) {
                Some(it) if it.what == What::NotErased && entry.time >= self.erasing_since => {
                    self.summary.erasures_pending += 1;
                }
                finding => self.findings.extend(finding),
            }
            return;
        }
        let Some(content) = content else { return };
        // [AUD-4] F of a note MUST be the digest of its content.
        if Digest::of(&content) != entry.seal {
            self.findings.push(Finding::at(index, What::OtherNote));
        } else if entry.entry_type == EntryType::KEYS && noted_list(record, &self.node).is_none() {
            self.findings.push(Finding::at(index, What::BadKeyList));
        } else if entry.entry_type == EntryType::EXPIRED {
            match Expiry::read(index, record) {
                Some(expiry) => self.accept_expiry(index, expiry),
                None => self.findings.push(Finding::at(index, What::BadExpiry)),
            }
        } else if entry.entry_type == EntryType::PEER_KEYS {
            let added = self.peer_keys.add(content, entry.time);
            self.findings.extend(added.err().map(|what| Finding::at(index, what)));
        }
    }
}
