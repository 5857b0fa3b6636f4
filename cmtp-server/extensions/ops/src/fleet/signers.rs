//! [FLT-8] The signatures of the commits in the archive of a node that no longer runs.

use cmtp_client_audit::archive::{ArchiveError, NodeArchive};
use cmtp_codec::fleet::RosterNode;
use cmtp_codec::journal::Commit;
use cmtp_codec::log::{SignedCheckpoint, log_origin, parse_log_origin};
use cmtp_codec::{KeyList, PublicKey, Verified};
use cmtp_server_node::fleet::ReportObject;
use cmtp_spec::KeyUse;

/// The layer keys of a node, and its last logs.
pub(super) struct Signers {
    node: PublicKey,
    /// The newest list that its root key has signed.
    list: Option<Verified<KeyList>>,
    /// The root key and the layer keys. The one that has signed last is first.
    keys: Vec<PublicKey>,
    /// The log of the checkpoint in the roster, and that of the one in the archive. The second is not verified.
    pub(super) last_logs: [u32; 2],
}

impl Signers {
    pub(super) fn read(archive: &NodeArchive, listed: &RosterNode) -> Result<Self, ArchiveError> {
        // The report is among the keys, so a writer of only the records can't put back an older list.
        let lists = [if_readable(archive.key_list())?, ReportObject::read(archive)?.key_list()];
        let lists = Vec::from_iter(lists.into_iter().flatten());
        let rows = lists.iter().flat_map(|list| &list.keys);
        let mut keys =
            Vec::from_iter(rows.filter(|it| it.key_use == KeyUse::LAYER).map(|it| it.key));
        keys.push(archive.did);
        keys.sort_unstable();
        keys.dedup();
        let archived = if_readable(archive.checkpoint())?.map(|it| it.checkpoint);
        let last_logs = [listed.checkpoint.as_ref(), archived.as_ref()].map(log_of);
        let list = lists.into_iter().max_by_key(|list| list.number);
        Ok(Self { node: archive.did, list, keys, last_logs })
    }

    pub(super) const fn has_list(&self) -> bool {
        self.list.is_some()
    }

    /// Returns the key that has signed `commit` as one of the log with this number.
    pub(super) fn signer(&mut self, commit: &Commit, log: u32) -> Option<PublicKey> {
        let (statement, _) = commit.statement(&log_origin(&self.node, log));
        let at = self.keys.iter().position(|it| statement.verify(it, &commit.signature).is_ok())?;
        self.keys.swap(0, at);
        self.keys.first().copied()
    }

    /// Returns whether `key` was valid at `time`, and is not declared stolen.
    pub(super) fn trusts(&self, key: &PublicKey, time: u64) -> bool {
        let Some(list) = &self.list else { return false };
        list.allows(KeyUse::LAYER, key, time) && !list.is_marked(key)
    }
}

/// Returns the number of a checkpoint's log, or 0 without one.
pub(super) fn log_of(checkpoint: Option<&SignedCheckpoint>) -> u32 {
    checkpoint.and_then(|it| parse_log_origin(&it.untrusted().origin)).map_or(0, |(_, log)| log)
}

fn if_readable<T>(read: Result<Option<T>, ArchiveError>) -> Result<Option<T>, ArchiveError> {
    match read {
        Err(error) if error.is_unreadable() => Ok(None),
        read => read,
    }
}
