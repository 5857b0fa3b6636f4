//! [FLT-8] The check of the commits from which the job selects messages. Their times and the first entries of
//! their messages decide whose keys it destroys, and only a checksum protects a part.

use std::collections::{BTreeMap, BTreeSet};

use cmtp_codec::journal::Commit;
use cmtp_spec::JournalMode;
use serde::{Deserialize, Serialize};

use crate::fleet::signers::Signers;

/// The facts about the earlier commits of a pass.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct CommitCheck {
    /// The numbers of their logs.
    logs: BTreeSet<u32>,
    /// The IDs of the messages that have not ended, by their first entry.
    open: BTreeMap<u64, [u8; 16]>,
    last: Option<LastCommit>,
}

#[derive(Serialize, Deserialize)]
struct LastCommit {
    first: u64,
    time: u64,
    signature: Vec<u8>,
}

impl CommitCheck {
    /// Returns whether it has had no commit.
    pub(super) fn is_empty(&self) -> bool {
        self.logs.is_empty()
    }

    /// Returns whether the node has written `commit`, which is the next of the pass.
    ///
    /// Every key that the node has had counts, because an erasure must also reach the calls of a stolen one.
    pub(super) fn accepts(&mut self, commit: &Commit, signers: &mut Signers) -> bool {
        let known = self.logs.iter().rev().copied().chain(signers.last_logs).chain([0]);
        let mut logs = commit.opened_log().into_iter().chain(known);
        let Some(log) = logs.find(|log| signers.signer(commit, *log).is_some()) else {
            return false;
        };
        if self.is_moved(commit) || !self.add_messages(commit) {
            return false;
        }
        self.logs.insert(log);
        let signature = commit.signature.0.to_vec();
        self.last = Some(LastCommit { first: commit.first, time: commit.time, signature });
        true
    }

    /// [JRN-8] Returns whether `commit` is a copy of an earlier one. In mode `async`, its position is not signed.
    fn is_moved(&self, commit: &Commit) -> bool {
        // A pass may go back.
        let Some(last) = self.last.as_ref().filter(|it| it.first < commit.first) else {
            return false;
        };
        commit.mode != JournalMode::WAL
            && (commit.time < last.time || last.signature == commit.signature.0)
    }

    /// Returns `false` if a record claims to be of another message. Its `begin` is not signed.
    fn add_messages(&mut self, commit: &Commit) -> bool {
        // The pass stores its state also after a failure.
        let mut open = self.open.clone();
        for record in commit.pieces.iter().filter(|it| it.entry.is_of_message()) {
            let id = record.entry.message_id;
            if *open.entry(record.begin).or_insert(id) != id {
                return false;
            }
            if record.entry.ends_message() {
                open.remove(&record.begin);
            }
        }
        self.open = open;
        true
    }
}
