//! [ARC-9] Adds the entries that an archive in S3 has beyond a backup.

use std::path::Path;

use cmtp_client::archive::NodeArchive;
use cmtp_client::audit::{Audit, AuditError, AuditOptions, Journal, Next};
use cmtp_codec::audit::{Finding, What};
use cmtp_codec::journal::Commit;
use cmtp_codec::log::{Levels, SignedCheckpoint};
use cmtp_codec::{KeyList, Mark};
use cmtp_spec::EntryType;

use crate::cluster::restore::{RestoreError, at};
use crate::config::JOURNAL;
use crate::storage::journal::extend::{append, finish_logs};

/// A journal with all archived entries.
pub(super) struct Extended {
    /// The tree of all entries.
    pub(super) tree: Mark,
    /// The key lists that the backup lacks.
    pub(super) lists: Vec<KeyList>,
}

/// Extends the journal in `staging`, which has `size` entries, and verifies the result.
pub(super) fn extend(
    staging: &Path,
    size: u64,
    archive: &NodeArchive,
) -> Result<Extended, RestoreError> {
    let checkpoint = archive.checkpoint().map_err(AuditError::from)?.map(|it| it.checkpoint);
    let (directory, node) = (staging.join(JOURNAL), archive.did);
    finish_logs(&directory, &node).map_err(at(&directory))?;
    let mut source = Journal::of_archive(archive.clone(), size);
    let (mut commits, mut bytes) = (Vec::new(), 0);
    loop {
        match source.read()? {
            Next::Commit(commit) => {
                bytes += commit.size();
                commits.push(*commit);
            }
            Next::Broken { index, what, .. } => {
                return Err(unusable(archive, Finding::at(index, what)));
            }
            Next::End => break,
            _ if bytes < SEGMENT_BYTES => {}
            _ => {
                append(&directory, &node, std::mem::take(&mut commits)).map_err(at(&directory))?;
                bytes = 0;
            }
        }
    }
    if checkpoint.is_none() && source.next_index() == size {
        return Err(unusable(archive, "it has no entries of this node; check archive.url"));
    }
    append(&directory, &node, commits).map_err(at(&directory))?;
    verify(staging, size, archive, checkpoint.as_ref())
}

/// Audits the journal, because the node is about to sign a log with whatever it has.
fn verify(
    staging: &Path,
    size: u64,
    archive: &NodeArchive,
    checkpoint: Option<&SignedCheckpoint>,
) -> Result<Extended, RestoreError> {
    let mut options = AuditOptions::default();
    options.pin = Some(archive.did);
    let mut audit = Audit::open(staging, &options)?;
    let archived = checkpoint.map(|it| (it.untrusted().size, it.untrusted().root));
    let (mut levels, mut lists, mut is_continued) =
        (Levels::default(), Vec::new(), archived.is_none());
    let mut take = |commit: &Commit| {
        for record in &commit.pieces {
            levels.push(record.entry.leaf(), |_, _| {});
            is_continued |=
                archived.is_some_and(|it| it.0 == levels.size() && it.1 == levels.root());
            if record.entry.entry_type == EntryType::KEYS && levels.size() > size {
                let list = record.hidden.content(&record.entry.seal);
                let list = list.and_then(|it| KeyList::from_bytes(it).ok()?.verify().ok());
                lists.extend(list.filter(|it| it.root == archive.did).map(|it| it.into_inner()));
            }
        }
    };
    let mut has_more = true;
    while has_more {
        has_more = audit.step_with(|commit, _| take(commit))?;
        // These are the node's own faults, or the erasures of its last seconds.
        let is_excused = |it: &What| {
            matches!(it, What::NotErased | What::Skew { .. } | What::Process(_) | What::Lost { .. })
        };
        let is_serious = |it: &Finding| it.index >= Some(size) && !is_excused(&it.what);
        if let Some(finding) = audit.findings().into_iter().find(is_serious) {
            return Err(unusable(archive, finding));
        }
    }
    if !is_continued {
        return Err(unusable(archive, "it lacks entries, or does not continue this backup"));
    }
    Ok(Extended { tree: Mark { size: levels.size(), root: levels.root() }, lists })
}

fn unusable(archive: &NodeArchive, what: impl ToString) -> RestoreError {
    AuditError::from(archive.records.damaged("", what)).into()
}

const SEGMENT_BYTES: usize = 32 << 20;
