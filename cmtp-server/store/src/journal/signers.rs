//! Verifies the signatures of stored commits. Nothing else covers the entries of a segment.

use cmtp_codec::journal::{Commit, Record};
use cmtp_codec::log::log_origin;
use cmtp_codec::{KeyList, PublicKey};
use cmtp_spec::{EntryType, KeyUse};
use parking_lot::Mutex;

use crate::node_keys::NodeKeys;

/// Every key that may have signed a commit of one node. This finds damage, and is no audit.
#[derive(Debug)]
pub(crate) struct Signers {
    node: PublicKey,
    /// The key that matched last is first.
    keys: Mutex<Vec<PublicKey>>,
}

impl Signers {
    pub(crate) fn new(keys: &NodeKeys) -> Self {
        // The root key signed the first format.
        let all = keys.sealers().into_iter().rev().chain([keys.public()]);
        Self { node: keys.public(), keys: Mutex::new(all.collect()) }
    }

    /// [NKY-5] Adds the keys of the lists in `commit`, which one of them has signed.
    pub(crate) fn learn(&self, commit: &Commit) {
        let list = |Record { entry, hidden, .. }: &Record| {
            let list = KeyList::from_bytes(hidden.content(&entry.seal)?).ok()?.verify().ok()?;
            (list.root == self.node).then_some(list)
        };
        let notes = commit.pieces.iter().filter(|it| it.entry.entry_type == EntryType::KEYS);
        for list in notes.filter_map(list) {
            let mut keys = self.keys.lock();
            for listed in list.keys.iter().filter(|it| it.key_use == KeyUse::LAYER) {
                if !keys.contains(&listed.key) {
                    keys.insert(0, listed.key);
                }
            }
        }
    }

    /// Returns whether the node has signed `commit` for its log of the number `log`.
    pub(crate) fn have_signed(&self, commit: &Commit, log: u32) -> bool {
        let (statement, _) = commit.statement(&log_origin(&self.node, log));
        let candidates = self.keys.lock().clone();
        let is_signer = |key: &PublicKey| statement.verify(key, &commit.signature).is_ok();
        let Some(signer) = candidates.into_iter().find(is_signer) else { return false };
        self.keys.lock().sort_by_key(|key| *key != signer);
        true
    }
}

/// `Signers` for a journal that is not open, so that each commit's log is not known.
pub struct SignatureCheck {
    signers: Signers,
    /// The numbers of the logs that are known so far. The one that matched last is first.
    logs: Vec<u32>,
}

impl SignatureCheck {
    /// `newest` is the number of the newest log that has a checkpoint.
    pub fn new(keys: &NodeKeys, newest: u32) -> Self {
        let mut logs = vec![0, newest];
        logs.dedup();
        Self { signers: Signers::new(keys), logs }
    }

    /// Returns whether the node has signed `commit`.
    pub fn is_signed(&mut self, commit: &Commit) -> bool {
        self.signers.learn(commit);
        let mut logs = commit.opened_log().into_iter().chain(self.logs.iter().copied());
        let Some(log) = logs.find(|&log| self.signers.have_signed(commit, log)) else {
            return false;
        };
        self.logs.retain(|it| *it != log);
        self.logs.insert(0, log);
        true
    }
}
