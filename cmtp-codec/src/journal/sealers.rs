//! Tracking of sealing keys through the key lists in a journal (`cmtp-spec/spec/25-node-keys.md`).

use cmtp_spec::{EntryType, KeyUse};

use crate::hash::Digest;
use crate::journal::commit::Commit;
use crate::journal::record::Record;
use crate::key::PublicKey;
use crate::keylist::KeyList;
use crate::trust::Verified;

/// A node's layer keys, tracked while its journal is read from the first commit.
#[derive(Clone, Debug)]
pub struct Sealers {
    node: PublicKey,
    list: Option<Verified<KeyList>>,
}

impl Sealers {
    /// Creates a tracker. The node's root key is the sealing key until a key list is recorded.
    pub const fn new(node: PublicKey) -> Self {
        Self { node, list: None }
    }

    /// [NKY-5] Processes a commit. The last `keys` entry up to the commit's end determines the list
    /// in force.
    pub fn take(&mut self, commit: &Commit) {
        let noted = commit.pieces.iter().rev().find_map(|record| noted_list(record, &self.node));
        self.list = noted.or_else(|| self.list.take());
    }

    /// Returns the layer keys that are valid at a commit's time.
    pub fn at(&self, time: u64) -> Vec<PublicKey> {
        let Some(list) = &self.list else { return vec![self.node] };
        let valid = list.keys.iter().filter(|listed| {
            listed.key_use == KeyUse::LAYER && list.allows(KeyUse::LAYER, &listed.key, time)
        });
        valid.map(|listed| listed.key).collect()
    }
}

/// Returns the key list in a `keys` record, if it is readable and signed by `node`.
pub(crate) fn noted_list(record: &Record, node: &PublicKey) -> Option<Verified<KeyList>> {
    if record.entry.entry_type != EntryType::KEYS {
        return None;
    }
    let content = record.hidden.content(&record.entry.seal)?;
    if Digest::of(&content) != record.entry.seal {
        return None;
    }
    let list = KeyList::from_bytes(content).ok()?.verify().ok()?;
    (list.root == *node).then_some(list)
}
