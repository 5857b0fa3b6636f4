//! The objects of one node.

use std::ops::Range;

use cmtp_base::BucketUrl;
use cmtp_codec::fleet::{Certificate, ErasedEntries, NodeState, RosterNode};
use cmtp_codec::journal::{Base, Commit, EncryptionKeys, HEADER, PREFIX, framed};
use cmtp_codec::log::{Growth, Levels, parse_log_origin};
use cmtp_codec::{Digest, KeyList, PublicKey, Verified};
use cmtp_journal::base;
use cmtp_spec::KeyUse;

use crate::archive::Archive;
use crate::archive::bucket::{Bucket, Listed};
use crate::archive::error::ArchiveError;
use crate::archive::head::{CommitPlace, PartHead};
use crate::archive::part::{Part, PartKind};

/// The archive of one node. A request fails if the storage does, or if an object is invalid.
#[derive(Clone, Debug)]
pub struct NodeArchive {
    /// The node's root key.
    pub did: PublicKey,
    /// Its directory among the records.
    pub records: Bucket,
    /// Its directory among the keys.
    pub keys: Bucket,
    /// The directory of its fleet's erasure statements.
    pub statements: Bucket,
    /// Its line in the roster, if that was read, and is of its fleet.
    pub listed: Option<RosterNode>,
    /// The place of all nodes' keys, unless it is that of the records.
    pub separate_keys: Option<BucketUrl>,
    reads_keys: bool,
    /// The directories of all nodes, among the records and among the keys.
    nodes: [Bucket; 2],
}

/// One object of a part, in a listing.
#[derive(Clone, Copy, Debug)]
pub struct ListedPart {
    /// The part.
    pub part: Part,
    /// Whether the object's storage class suggests that it is frozen.
    pub is_cold: bool,
    /// A value that changes with the object.
    pub revision: Digest,
    /// The time of the object's last change by the storage's clock, in microseconds since 1970.
    pub modified: u64,
}

impl ListedPart {
    fn parse(object: Listed<'_>, is_recent: bool) -> Option<Self> {
        let part = Part::parse(object.name, is_recent)?;
        Some(Self {
            part,
            is_cold: object.is_cold,
            revision: object.revision(),
            modified: object.modified(),
        })
    }
}

impl NodeArchive {
    /// The object with the node's key list.
    pub const KEY_LIST: &'static str = "key-list";
    /// The object with the last checkpoint whose entries and erasures are archived.
    pub const CHECKPOINT: &'static str = "checkpoint";
    /// The object among the keys with the checkpoint whose entries are being uploaded.
    pub const CLAIM: &'static str = "claim";
    /// The object with the URL of the keys. It is empty if they are with the records.
    pub const KEYS_URL: &'static str = "keys-url";
    /// The number of parts in one listing.
    pub const PAGE: usize = 1000;

    pub(super) fn new(archive: &Archive, did: PublicKey) -> Self {
        let directory = format!("{}/{}", Archive::NODES, did.multibase());
        Self {
            did,
            records: archive.records.below(&directory),
            keys: archive.keys.below(&directory),
            statements: archive.records.below(&format!("fleet/erased/{}", did.multibase())),
            listed: None,
            separate_keys: Some(archive.keys.url().clone())
                .filter(|it| it != archive.records.url()),
            reads_keys: true,
            nodes: [&archive.records, &archive.keys].map(|it| it.below(Archive::NODES)),
        }
    }

    /// [FLT-13] Adds the node's line, if its roster `is_trusted` or the node has the same certificate. Anyone
    /// can sign a roster.
    pub fn listed_as(self, listed: &RosterNode, is_trusted: bool) -> Result<Self, ArchiveError> {
        let is_own = is_trusted
            || match self.key_list() {
                Err(ArchiveError::Damaged { .. }) => false,
                list => {
                    list?.and_then(|it| Certificate::of(&it)).as_ref() == Some(&listed.certificate)
                }
            };
        Ok(Self { listed: is_own.then(|| listed.clone()), ..self })
    }

    /// [ARC-10] Returns the place that the node has written its keys to, if it has recorded one. The inner
    /// value is like [`NodeArchive::separate_keys`].
    pub fn recorded_keys(&self) -> Result<Option<Option<BucketUrl>>, ArchiveError> {
        let object = match self.records.get(Self::KEYS_URL) {
            Err(ArchiveError::Damaged { .. }) => None,
            read => read?,
        };
        Ok(match object.as_ref().map(|it| str::from_utf8(&it.bytes).map(str::trim)) {
            Some(Ok("")) => Some(None),
            Some(Ok(text)) => text.parse().ok().map(Some),
            _ => None,
        })
    }

    /// Returns an archive that reads all keys as zeros.
    #[must_use]
    pub fn without_keys(self) -> Self {
        Self { reads_keys: false, ..self }
    }

    /// Returns whether it reads the records' keys.
    pub const fn reads_keys(&self) -> bool {
        self.reads_keys
    }

    /// Returns the node's line in the roster, if its fleet has revoked it.
    pub fn revoked(&self) -> Option<&RosterNode> {
        self.listed.as_ref().filter(|it| it.state == NodeState::Revoked)
    }

    /// Returns the bucket with one kind of object.
    pub const fn bucket(&self, kind: PartKind) -> &Bucket {
        match kind {
            PartKind::Records => &self.records,
            PartKind::Keys => &self.keys,
        }
    }

    /// Returns whether any part has keys.
    pub fn has_key_objects(&self) -> Result<bool, ArchiveError> {
        let has = |is_recent: bool| Ok(!self.parts(PartKind::Keys, is_recent, 0)?.is_empty());
        Ok(has(true)? || has(false)?)
    }

    /// Lists up to a page of the parts that end after entry `index`, in the order of their ends.
    pub fn parts(
        &self,
        kind: PartKind,
        is_recent: bool,
        index: u64,
    ) -> Result<Vec<Part>, ArchiveError> {
        Ok(self.listed_parts(kind, is_recent, index)?.iter().map(|it| it.part).collect())
    }

    /// Like [`NodeArchive::parts`], with the facts of the listing.
    pub fn listed_parts(
        &self,
        kind: PartKind,
        is_recent: bool,
        index: u64,
    ) -> Result<Vec<ListedPart>, ArchiveError> {
        let after = Part::last_name_until(index);
        self.bucket(kind).list_as(kind.directory(is_recent), &after, Self::PAGE, |object| {
            ListedPart::parse(object, is_recent)
        })
    }

    /// Returns the merged part with entry `index`, from a short listing.
    pub fn merged_part_of(&self, index: u64) -> Result<Option<Part>, ArchiveError> {
        let after = Part::last_name_until(index);
        let own =
            |object: Listed<'_>| Part::parse(object.name, false).filter(Part::has_possible_length);
        // A stray object may have the name of a part that ends first.
        let parts = self.records.list_as(PartKind::Records.directory(false), &after, 4, own)?;
        Ok(parts.into_iter().find(|it| it.contains(index)))
    }

    /// Deletes the stray objects that would hide the parts of `kind` from a listing.
    pub fn uncover_parts(&self, kind: PartKind) -> Result<(), ArchiveError> {
        [true, false].into_iter().try_for_each(|it| self.bucket(kind).uncover(kind.directory(it)))
    }

    /// Deletes the stray objects that would hide this node or its parts from a listing, as far as the storage
    /// allows that.
    pub fn uncover(&self) {
        for (kind, nodes) in [PartKind::Records, PartKind::Keys].into_iter().zip(&self.nodes) {
            let _or_next_time =
                [nodes.uncover(""), self.bucket(kind).uncover(""), self.uncover_parts(kind)];
        }
        let _or_next_time = [Part::HEADS, Part::SUMMARIES].map(|it| self.records.uncover(it));
    }

    /// Reads a part. Returns `None` if an object is missing.
    pub fn read(&self, part: Part) -> Result<Option<Vec<Commit>>, ArchiveError> {
        // [ARC-5] Keys are destroyed before their records are emptied, so they are read afterwards.
        let name = part.name(PartKind::Records);
        let Some(records) = self.records.get_part(&name)? else { return Ok(None) };
        let keys =
            self.reads_keys.then(|| self.keys.get_part(&part.name(PartKind::Keys))).transpose()?;
        if matches!(keys, Some(None)) {
            return Ok(None);
        }
        let keys = keys.flatten().map(|keys| keys.bytes);
        let commits = part.decode(&self.did, &records.bytes, keys.as_deref());
        commits.map(Some).ok_or_else(|| match part.decode(&self.did, &records.bytes, None) {
            Some(_) => self.keys.damaged(&part.name(PartKind::Keys), "the part's keys are damaged"),
            None => self.records.damaged(&name, "the part is damaged"),
        })
    }

    /// Lists up to `max` of the parts that have a head, and that end after entry `index`.
    pub fn heads(&self, index: u64, max: usize) -> Result<Vec<Part>, ArchiveError> {
        Ok(self.listed_heads(index, max)?.iter().map(|it| it.part).collect())
    }

    /// Like [`NodeArchive::heads`], with the facts of the listing.
    pub fn listed_heads(&self, index: u64, max: usize) -> Result<Vec<ListedPart>, ArchiveError> {
        // [FLT-6] A thief may have written them.
        if self.revoked().is_some() {
            return Ok(Vec::new());
        }
        let after = Part::last_name_until(index);
        self.records.list_as(Part::HEADS, &after, max, |object| ListedPart::parse(object, false))
    }

    /// Lists up to a page of the summaries whose parts end after entry `index`.
    pub fn listed_summaries(&self, index: u64) -> Result<Vec<ListedPart>, ArchiveError> {
        // [FLT-6] A thief may have written them.
        if self.revoked().is_some() {
            return Ok(Vec::new());
        }
        let after = Part::last_name_until(index);
        self.records.list_as(Part::SUMMARIES, &after, Self::PAGE, |it| {
            ListedPart::parse(it, false).filter(|it| it.part.has_possible_length())
        })
    }

    /// Returns whether a release with an earlier format of summaries has stored any.
    pub(crate) fn has_older_summaries(&self) -> Result<bool, ArchiveError> {
        for directory in ["summaries", "summaries-2"] {
            if !self.records.list_as(directory, "", 1, |_| Some(()))?.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Reads the head of a part, unless it is missing or unusable.
    pub fn head(&self, part: Part) -> Result<Option<PartHead>, ArchiveError> {
        Ok(self
            .records
            .get_signed(&part.head_name())?
            .and_then(|it| PartHead::decode(&it.bytes, part)))
    }

    /// Reads the last usable head of a part that ends at entry `end` or before. It tries only a few.
    pub fn last_head(&self, mut end: u64) -> Result<Option<PartHead>, ArchiveError> {
        // About as many entries as the recent parts have.
        let mut distance = 2048_u64;
        let mut attempts = 4;
        while end > 0 && attempts > 0 {
            let start = end.saturating_sub(distance);
            let mut listed = self.heads(start, Self::PAGE)?;
            while let Some(&last) = listed.get(Self::PAGE - 1).filter(|it| it.end < end) {
                listed = [vec![last], self.heads(last.end, Self::PAGE - 1)?].concat();
            }
            match listed.into_iter().rfind(|it| it.end <= end) {
                Some(part) => match self.head(part)? {
                    Some(head) => return Ok(Some(head)),
                    None => {
                        end = part.end - 1;
                        attempts -= 1;
                    }
                },
                None => {
                    end = start;
                    distance = distance.saturating_mul(8);
                }
            }
        }
        Ok(None)
    }

    /// Reads one commit. Returns `None` unless it is at `place`.
    pub(super) fn read_commit(&self, place: &CommitPlace) -> Option<Commit> {
        let CommitPlace { part, entries, bytes } = place;
        let part = Part { first: part.start, end: part.end, is_recent: false };
        // [ARC-5] As for a whole part, the keys are read afterwards.
        let records = self.records.get_range(&part.name(PartKind::Records), bytes.clone())?;
        let mut commit = Commit::decode(records.slice(framed(&records, 0)?))?;
        let is_expected =
            *entries == (commit.first..commit.first.checked_add(commit.pieces.len() as u64)?);
        let offset =
            |index: u64| index.checked_sub(part.first)?.checked_mul(EncryptionKeys::LENGTH as u64);
        let keys = offset(entries.start)?..offset(entries.end).filter(|_| is_expected)?;
        let keys = if self.reads_keys {
            self.keys.get_range(&part.name(PartKind::Keys), keys)?
        } else {
            bytes::Bytes::new()
        };
        Part::add_keys(std::slice::from_mut(&mut commit), &keys);
        Some(commit)
    }

    /// Reads the time of a part's first commit, without checking it.
    pub fn first_time(&self, part: Part) -> Option<u64> {
        let start = (HEADER + PREFIX) as u64;
        // Every commit has these bytes, and its time among them.
        let bytes = self.records.get_range(&part.name(PartKind::Records), start..start + 128)?;
        Some(Commit::decode_bare(bytes)?.0.time)
    }

    /// Reads and verifies the node's key list.
    pub fn key_list(&self) -> Result<Option<Verified<KeyList>>, ArchiveError> {
        let Some(object) = self.records.get(Self::KEY_LIST)? else { return Ok(None) };
        let list = KeyList::from_bytes(object.bytes).ok().and_then(|it| it.verify().ok());
        let list = list.filter(|list| list.root == self.did).map(Some);
        list.ok_or_else(|| self.records.damaged(Self::KEY_LIST, "the node has not signed it"))
    }

    /// [PRU-9] Reads and verifies the node's last base, if it has pruned its journal.
    pub fn base(&self) -> Result<Option<Base>, ArchiveError> {
        let Some(object) = self.records.get_part(base::NAME)? else { return Ok(None) };
        // A stranger or a thief could otherwise leave out a revocation.
        let list = self.key_list()?.filter(|_| self.revoked().is_none());
        let is_own = |base: &Base| {
            list.zip(base.signed_by).is_some_and(|(list, (node, signer))| {
                node == self.did && list.lists(KeyUse::LAYER, &signer) && !list.is_marked(&signer)
            })
        };
        let damaged = || self.records.damaged(base::NAME, "the node has not signed it");
        Base::read(&object.bytes).filter(is_own).map(Some).ok_or_else(damaged)
    }

    /// [PRU-9] Returns the node's base if the archive lacks entries before it. Without a valid base, a reader takes
    /// the archive for complete, and so reports the gap.
    pub fn base_after_gap(&self) -> Result<Option<Base>, ArchiveError> {
        match self.base() {
            Ok(Some(base)) if self.merged_until(0..base.index)? < base.index => Ok(Some(base)),
            Ok(_) | Err(ArchiveError::Damaged { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns the tree from which the archive has every entry. It is empty unless there is a gap before the base.
    pub fn first_tree(&self) -> Result<Levels, ArchiveError> {
        Ok(self.base_after_gap()?.map(|it| it.edge).unwrap_or_default())
    }

    /// Returns the first of `entries` that no merged part has, or else their end.
    pub fn merged_until(&self, entries: Range<u64>) -> Result<u64, ArchiveError> {
        let mut next = entries.start;
        while next < entries.end {
            let start = next;
            let mut parts = self.parts(PartKind::Records, false, next)?;
            parts.sort_by_key(|it| it.first);
            for part in parts {
                if part.contains(next) {
                    next = part.end;
                }
            }
            if next == start {
                break;
            }
        }
        Ok(next.min(entries.end))
    }

    /// Reads the last checkpoint, without verifying it.
    pub fn checkpoint(&self) -> Result<Option<Growth>, ArchiveError> {
        let Some(object) = self.records.get(Self::CHECKPOINT)? else { return Ok(None) };
        let growth = str::from_utf8(&object.bytes).ok().and_then(|it| Growth::parse(it).ok());
        let is_own = |growth: &Growth| {
            parse_log_origin(&growth.checkpoint.untrusted().origin)
                .is_some_and(|it| it.0 == self.did)
        };
        let damaged = || self.records.damaged(Self::CHECKPOINT, "not a checkpoint of this node");
        growth.filter(is_own).map(Some).ok_or_else(damaged)
    }

    /// [FLT-8] Passes on each valid statement of its fleet about this node, if it no longer runs.
    pub fn each_statement(
        &self,
        mut take: impl FnMut(&Verified<ErasedEntries>),
    ) -> Result<(), ArchiveError> {
        let Some(listed) = self.listed.as_ref().filter(|it| it.state != NodeState::Active) else {
            return Ok(());
        };
        for name in self.statements.digests("")? {
            let object = match self.statements.get(&name) {
                Err(ArchiveError::Damaged { .. }) => None,
                read => read?,
            };
            let Some(object) = object else { continue };
            ErasedEntries::verify(&object.bytes, &listed.certificate.fleet)
                .iter()
                .filter(|statement| statement.node == self.did)
                .for_each(&mut take);
        }
        Ok(())
    }
}
