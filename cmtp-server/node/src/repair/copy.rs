//! The copy of a journal from which a repair takes commits.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;

use cmtp_base::BucketUrl;
use cmtp_client_audit::archive::{Archive, NodeArchive};
use cmtp_client_audit::{AuditError, Journal, Next, unreadable};
use cmtp_codec::PublicKey;
use cmtp_codec::journal::{Base, Commit};
use cmtp_journal::{Item, KeySource, Reader, files};
use cmtp_server_core::config::JOURNAL;

use crate::repair::RepairError;

/// A backup, another member's data directory, or an archive in S3.
pub(super) enum JournalCopy {
    Directory(Box<Reader>),
    Archive(Box<NodeArchive>),
}

impl JournalCopy {
    pub(super) fn open(source: &Path, node: PublicKey) -> Result<Self, RepairError> {
        let no_copy = || RepairError::NoCopy(source.to_owned());
        if let Some(url) = source.to_str().filter(|it| it.starts_with(BucketUrl::SCHEME)) {
            let url = url.parse().ok().ok_or_else(no_copy)?;
            let keys = Archive::find_keys(&url, node).map_err(AuditError::from)?;
            let archive = Archive::open(&url, keys.as_ref());
            let archive = archive.map_err(AuditError::from)?.node(node);
            archive.checkpoint().map_err(AuditError::from)?.ok_or_else(no_copy)?;
            return Ok(Self::Archive(Box::new(archive)));
        }
        let dir = source.join(JOURNAL);
        if files::node_of(&dir).map_err(unreadable)? != Some(node) {
            return Err(no_copy());
        }
        Ok(Self::Directory(Box::new(Reader::new(&dir, node, KeySource::Segment))))
    }

    /// Returns the commits that start within `entries`, by their first entry. Damaged ones are left out,
    /// and so are those that `base` has pruned.
    pub(super) fn commits(
        &self,
        entries: Range<u64>,
        base: &Base,
    ) -> Result<BTreeMap<u64, Commit>, AuditError> {
        let mut commits = Vec::new();
        match self {
            Self::Directory(reader) => {
                let mut reader = Reader::clone(reader);
                reader.seek(entries.start).map_err(unreadable)?;
                while reader.next_index() < entries.end {
                    match reader.next_item().map_err(unreadable)? {
                        Some(Item::Commit(it))
                            if it.first >= entries.start && !base.is_pruned(it.first) =>
                        {
                            commits.push(it)
                        }
                        Some(_) => {}
                        None => break,
                    }
                }
            }
            Self::Archive(archive) => {
                let mut journal = Journal::of_archive(NodeArchive::clone(archive), entries.start);
                while journal.next_index() < entries.end {
                    match journal.read()? {
                        Next::Commit(it) if !base.is_pruned(it.first) => commits.push(*it),
                        Next::Commit(_) | Next::FileEnd => {}
                        _ => break,
                    }
                }
            }
        }
        Ok(commits.into_iter().map(|it| (it.first, it)).collect())
    }
}
