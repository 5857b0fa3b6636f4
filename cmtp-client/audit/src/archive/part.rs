//! [ARC-1] Parts: runs of commits, each stored as one object with the records and one with their keys.

use bytes::Bytes;
use cmtp_codec::PublicKey;
use cmtp_codec::journal::{Commit, EncryptionKeys, header, scan};

/// The entries from `first` up to `end`, exclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Part {
    /// Its first entry.
    pub first: u64,
    /// The entry after its last.
    pub end: u64,
    /// Whether it is a small part that a larger one will replace.
    pub is_recent: bool,
}

/// One of the two objects of a part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartKind {
    /// The commits, in which all keys are zeros.
    Records,
    /// The keys.
    Keys,
}

impl PartKind {
    pub(super) const fn directory(self, is_recent: bool) -> &'static str {
        match (self, is_recent) {
            (Self::Records, false) => "records",
            (Self::Records, true) => "recent/records",
            (Self::Keys, false) => "keys",
            (Self::Keys, true) => "recent/keys",
        }
    }
}

impl Part {
    /// The directory of the heads.
    pub(crate) const HEADS: &'static str = "heads";
    /// The directory of the summaries. Each of their formats has its own, so that releases can share a fleet.
    pub(crate) const SUMMARIES: &'static str = "summaries-3";

    /// Returns the name of its object. Names sort by `end`, so one listing finds the part of an entry.
    pub fn name(self, kind: PartKind) -> String {
        format!("{}/{}", kind.directory(self.is_recent), self.file_name())
    }

    /// Returns the name of its head, among the records.
    pub fn head_name(self) -> String {
        format!("{}/{}", Self::HEADS, self.file_name())
    }

    /// Returns the name of its summary, among the records.
    pub fn summary_name(self) -> String {
        format!("{}/{}", Self::SUMMARIES, self.file_name())
    }

    /// Returns whether it has the entry `index`.
    pub fn contains(self, index: u64) -> bool {
        (self.first..self.end).contains(&index)
    }

    /// Returns whether a node may have written it. A part has 4 MiB and one more commit.
    pub(super) const fn has_possible_length(&self) -> bool {
        self.end - self.first <= 1 << 18
    }

    /// Returns the size of its keys in bytes.
    pub(crate) fn keys_length(self) -> u64 {
        (self.end - self.first).saturating_mul(EncryptionKeys::LENGTH as u64)
    }

    /// Encodes its commits, and returns the records and the keys.
    pub fn encode(self, node: &PublicKey, commits: Vec<Commit>) -> (Vec<u8>, Vec<u8>) {
        let mut records = header(node, self.first).to_vec();
        records.reserve(commits.iter().map(Commit::size).sum());
        let mut keys = Vec::new();
        let mut encoded = Vec::new();
        for mut commit in commits {
            for record in &mut commit.pieces {
                keys.extend(std::mem::replace(
                    &mut record.hidden.keys.0,
                    [0; EncryptionKeys::LENGTH],
                ));
            }
            commit.encode(&mut encoded);
            records.extend_from_slice(&encoded);
        }
        (records, keys)
    }

    /// Decodes its objects. Returns `None` unless they have exactly its entries.
    pub(super) fn decode(
        self,
        node: &PublicKey,
        records: &Bytes,
        keys: Option<&[u8]>,
    ) -> Option<Vec<Commit>> {
        let scanned = scan(records, node, self.first).ok().filter(|it| !it.torn)?;
        let mut commits = Vec::from_iter(scanned.commits.into_iter().map(|(commit, _)| commit));
        let count: usize = commits.iter().map(|commit| commit.pieces.len()).sum();
        if count as u64 != self.end - self.first
            || keys.is_some_and(|keys| keys.len() as u64 != self.keys_length())
        {
            return None;
        }
        Self::add_keys(&mut commits, keys.unwrap_or_default());
        Some(commits)
    }

    /// Gives the records of `commits` their `keys`, or else zeros.
    pub(super) fn add_keys(commits: &mut [Commit], keys: &[u8]) {
        let mut keys = keys.as_chunks().0.iter().copied();
        for record in commits.iter_mut().flat_map(|commit| &mut commit.pieces) {
            // Keys among the records could not be erased, so they do not count.
            record.hidden.keys = EncryptionKeys(keys.next().unwrap_or([0; EncryptionKeys::LENGTH]));
        }
    }

    pub(super) fn parse(name: &str, is_recent: bool) -> Option<Self> {
        let (end, first) = name.split_once('-')?;
        let part = Self { first: first.parse().ok()?, end: end.parse().ok()?, is_recent };
        // No journal gets that far, and callers may add to an index.
        let is_possible = part.first < part.end && part.end < 1 << 63;
        (is_possible && part.file_name() == name).then_some(part)
    }

    /// Returns a name that sorts behind those of all parts that end at `index` or before.
    pub(super) fn last_name_until(index: u64) -> String {
        Self { first: u64::MAX, end: index, is_recent: false }.file_name()
    }

    fn file_name(self) -> String {
        format!("{:020}-{:020}", self.end, self.first)
    }
}
