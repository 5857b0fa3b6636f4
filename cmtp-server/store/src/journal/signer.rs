//! Commit signing. One signature covers the receipts (R0) of all entries in a commit. See
//! `cmtp-spec/spec/13-receipts.md`.

use std::sync::Arc;

use cmtp_codec::journal::{Commit, Record};
use cmtp_codec::log::log_origin;
use cmtp_codec::{Entry, Receipt, Signature};
use cmtp_spec::{EntryFlags, JournalMode};

use crate::journal::messages::PendingRecord;
use crate::node_keys::NodeKeys;

/// The signing keys, and the values that a commit's signature covers besides its entries.
#[derive(Clone)]
pub(crate) struct CommitSigner {
    pub(crate) keys: Arc<NodeKeys>,
    pub(crate) log_origin: String,
    pub(crate) merge_delay: u16,
}

impl CommitSigner {
    /// Builds and signs a commit at `time` whose first entry has index `first`.
    pub(crate) fn sign(
        &self,
        mode: JournalMode,
        first: u64,
        time: u64,
        records: Vec<PendingRecord>,
    ) -> (Commit, Vec<Receipt>) {
        let mut commit = self.unsigned(mode, first, time, records);
        let receipts = self.receipts(&mut commit);
        (commit, receipts)
    }

    /// Like [`Self::sign`], but leaves the signature zero.
    pub(crate) fn unsigned(
        &self,
        mode: JournalMode,
        first: u64,
        time: u64,
        records: Vec<PendingRecord>,
    ) -> Commit {
        let record = |(index, PendingRecord { entry, begin, hidden }): (u64, PendingRecord)| {
            let mut entry = Entry { time, ..entry };
            // [RCP-14] The entry flag `async` MUST be set in mode `async`, and in no other.
            if mode == JournalMode::ASYNC {
                entry.flags.0 |= EntryFlags::ASYNC.0;
            }
            Record { entry, begin: begin.unwrap_or(index), hidden }
        };
        Commit {
            first,
            durable: 0,
            mode,
            // [LOG-20] A checkpoint covers the commit within this many seconds.
            merge_delay: self.merge_delay,
            time,
            signature: Signature([0; 64]),
            pieces: (first..).zip(records).map(record).collect(),
        }
    }

    /// Signs a commit, and returns its receipts.
    pub(crate) fn receipts(&self, commit: &mut Commit) -> Vec<Receipt> {
        let opened = self.opened_origin(commit);
        commit.sign(opened.as_ref().unwrap_or(&self.log_origin), self.keys.layer_key())
    }

    /// Signs a commit whose receipts nobody needs.
    pub(crate) fn sign_in_place(&self, commit: &mut Commit) {
        let opened = self.opened_origin(commit);
        let (statement, _) = commit.statement(opened.as_ref().unwrap_or(&self.log_origin));
        commit.signature = statement.sign(self.keys.layer_key());
    }

    /// [LOG-19] Returns the origin of the transparency log that `commit` opens, if any. The
    /// commit's receipts belong to that log, whatever an older log has at the same indexes.
    pub(crate) fn opened_origin(&self, commit: &Commit) -> Option<String> {
        commit.opened_log().map(|number| log_origin(&self.keys.public(), number))
    }
}
