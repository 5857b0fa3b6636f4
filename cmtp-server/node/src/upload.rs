//! Writes to a node's archive in S3: `cmtp-spec/spec/37-fleet.md`. Everything here blocks.
//!
//! An archive has one writer: its node, and after that node's retirement the fleet's maintenance job.

mod destroy;
mod erased_message;
mod heads;
mod key_repair;
mod lease;
mod lost;
mod notes;
mod parallel;
mod probe;
mod repair;
mod rewrite;
mod summaries;
mod sweep;
mod sweeper;
mod tail;
mod uploader;

use std::io;
use std::ops::Range;

use cmtp_client_audit::archive::{ArchiveError, NodeArchive, Part, PartKind};
use cmtp_codec::audit::{Finding, What};
use cmtp_codec::journal::Commit;
use cmtp_server_core::config::ConfigError;
use cmtp_server_store::journal::{Follower, unless_pruned};
use cmtp_server_store::log::LogError;

pub use crate::upload::destroy::Destruction;
pub use crate::upload::erased_message::ErasedMessage;
pub(crate) use crate::upload::lease::Lease;
pub use crate::upload::parallel::in_parallel;
pub use crate::upload::probe::check_key_storage;
use crate::upload::probe::check_unversioned;
pub use crate::upload::sweep::DestroyedKeys;
pub use crate::upload::sweep::Sweep;
pub(crate) use crate::upload::sweeper::{Sweeper, Swept};
use crate::upload::tail::Tail;
pub(crate) use crate::upload::uploader::{Uploaded, Uploader};

/// An error that interrupts the writes to an archive.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum UploadError {
    /// A request failed.
    #[error(transparent)]
    Storage(#[from] ArchiveError),
    /// The journal cannot be read.
    #[error("the journal: {0}")]
    Journal(#[from] io::Error),
    /// The log cannot be read.
    #[error(transparent)]
    Log(#[from] LogError),
    /// Destroyed keys would survive.
    #[error(
        "{0} is versioned, so erased keys would survive; set archive.keys to a bucket without versioning, and delete any keys and their versions there"
    )]
    Versioned(String),
    /// Two writers would not notice each other.
    #[error(
        "{0} ignores conditional writes (If-Match and If-None-Match), which an archive needs; upgrade the storage"
    )]
    Unconditional(String),
    /// Erasure would miss the keys in their earlier place.
    #[error(
        "this node's keys are in {place}, and archive.keys names another place. Set it back; or delete the keys there, and \
         then the object {object}, so that the node uploads them again"
    )]
    KeysMoved {
        /// The earlier place.
        place: String,
        /// The object that names it.
        object: String,
    },
    /// The node's lease has ended, so a restored copy may run, or its fleet may have listed it as lost.
    #[error("the node's last report is too old; uploads continue after the next one")]
    Unreported,
    /// A restored copy and its original may both be running.
    #[error("another copy of this node may be uploading; uploads continue once it has stopped")]
    Contested,
    /// An earlier run found this reason to stop.
    #[error("{0}")]
    Superseded(String),
    /// The node has signed a checkpoint in the archive that its journal does not have.
    #[error(
        "{url} has {size} entries of this node, and the journal is shorter or different: the data directory is an older copy, or a \
         second one is running. Stop any other copy, and run `cmtpd restore {url}` with this configuration, which needs no backup"
    )]
    Diverged {
        /// The node's archive.
        url: String,
        /// The checkpoint's size.
        size: u64,
    },
    /// The node's fleet no longer has it.
    #[error(
        "its fleet lists this node as {0}, so it must not run; start a new node with an empty data directory. Keep \
         the old one if it may have calls that the archive lacks"
    )]
    Retired(&'static str),
    /// The node's settings could lift its fleet's blocks.
    #[error("this node does not serve: {0}")]
    UserIds(Box<ConfigError>),
}

impl UploadError {
    /// [ARC-4] [FLT-7] Returns whether the node must stop.
    pub(crate) const fn is_fatal(&self) -> bool {
        matches!(self, Self::Diverged { .. } | Self::Retired(_) | Self::Superseded(_))
    }
}

/// [ARC-10] Fails if the node has written its keys to another place. Returns whether it has recorded one.
pub fn check_keys_place(archive: &NodeArchive) -> Result<bool, UploadError> {
    let recorded = match archive.recorded_keys() {
        // The keys show their place too.
        Err(ArchiveError::Frozen { .. }) if archive.has_key_objects()? => None,
        read => read?,
    };
    match recorded {
        Some(recorded) if recorded != archive.separate_keys => Err(UploadError::KeysMoved {
            place: recorded.as_ref().unwrap_or(archive.records.url()).to_string(),
            object: archive.records.below(NodeArchive::KEYS_URL).url().to_string(),
        }),
        recorded => Ok(recorded.is_some()),
    }
}

/// Returns `false` for the node's own faults, and for the erasures of its last seconds.
pub const fn is_archive_damage(finding: &Finding) -> bool {
    !matches!(
        finding.what,
        What::NotErased | What::Skew { .. } | What::Process(_) | What::Lost { .. }
    )
}

/// [ARC-2] Uploads the keys of `part`, and then its records.
fn write_part(
    archive: &NodeArchive,
    lease: &Lease,
    part: Part,
    commits: Vec<Commit>,
) -> Result<(), UploadError> {
    let (records, keys) = part.encode(&archive.did, commits);
    write_keys(archive, lease, part, keys)?;
    let name = part.name(PartKind::Records);
    let records = bytes::Bytes::from(records);
    lease.check()?;
    // Without a condition, a request that arrives late could replace the part of a restored copy.
    match archive.records.replace(&name, records.clone(), None) {
        Err(ArchiveError::Conflict { .. }) => {
            lease.check()?;
            archive.records.put(&name, records)?
        }
        written => written?,
    };
    Ok(())
}

fn write_keys(
    archive: &NodeArchive,
    lease: &Lease,
    part: Part,
    keys: Vec<u8>,
) -> Result<(), UploadError> {
    let (name, keys) = (part.name(PartKind::Keys), bytes::Bytes::from(keys));
    lease.check()?;
    // Without a condition, a request that arrives late could bring destroyed keys back.
    let written = match archive.keys.replace(&name, keys.clone(), None) {
        Err(ArchiveError::Conflict { .. }) => {
            let old = match archive.keys.get_part(&name) {
                // Its tag is unknown, so the write needs the other condition.
                Err(error) if error.is_unreadable() => {
                    lease.check()?;
                    archive.keys.delete([name.clone()]).map(|()| None)?
                }
                read => read?,
            };
            lease.check()?;
            archive.keys.replace(&name, keys, old.as_ref().map(|it| &it.tag))
        }
        written => written,
    };
    check_unversioned(&archive.keys, &written?)
}

/// Deletes both objects of `part`.
fn delete_part(archive: &NodeArchive, part: Part) -> Result<(), ArchiveError> {
    for kind in [PartKind::Records, PartKind::Keys] {
        archive.bucket(kind).delete([part.name(kind)])?;
    }
    let name = part.name(PartKind::Records);
    tracing::warn!(
        name,
        "deleted an object of the archive that is named like a part, but is not from this journal"
    );
    Ok(())
}

/// The first `size` entries of the journal, which this node has archived itself.
#[derive(Clone, Copy)]
struct OwnEntries<'a> {
    journal: &'a Follower,
    size: u64,
}

impl OwnEntries<'_> {
    /// Returns whether `commits` have another entry in the place of one of these.
    fn differ_from(self, commits: &[Commit]) -> io::Result<bool> {
        let entries = commits.iter().flat_map(|it| (it.first..).zip(&it.pieces));
        let Some((index, last)) = entries.take_while(|(index, _)| *index < self.size).last() else {
            return Ok(false);
        };
        let own = unless_pruned(self.journal.entries(index, 1))?.unwrap_or_default();
        Ok(own.first().is_some_and(|it| *it != last.entry.to_bytes()))
    }
}

/// [ARC-12] [ARC-18] Deletes `part` if it is damaged, or is a late upload of a restored node's original. Returns whether it did.
fn delete_if_stray(
    archive: &NodeArchive,
    part: Part,
    own: OwnEntries<'_>,
) -> Result<bool, UploadError> {
    let is_stray = match archive.clone().without_keys().read(part) {
        Ok(commits) => own.differ_from(&commits.unwrap_or_default())?,
        // [PRU-9] The journal could not replace it.
        Err(ArchiveError::Damaged { .. }) => part.first >= own.journal.base().index,
        Err(ArchiveError::Frozen { .. }) => false,
        Err(error) => return Err(error.into()),
    };
    if is_stray {
        delete_part(archive, part)?;
    }
    Ok(is_stray)
}

/// Reads the commits of `entries`. It stops after `bytes`, but reads at least one.
fn read_commits(journal: &Follower, entries: Range<u64>, bytes: usize) -> io::Result<Vec<Commit>> {
    let (mut commits, mut size, mut next) = (Vec::new(), 0, entries.start);
    while next < entries.end && (size < bytes || commits.is_empty()) {
        let commit = journal.commit(next)?;
        next = commit.first + commit.pieces.len() as u64;
        size += commit.size();
        commits.push(commit);
    }
    Ok(commits)
}

/// Reads the commits of the merged `part`, from the archive if some of them are pruned.
fn read_part(
    archive: &NodeArchive,
    journal: &Follower,
    part: Part,
) -> Result<Vec<Commit>, UploadError> {
    match unless_pruned(read_commits(journal, part.first..part.end, 2 * PART_BYTES))? {
        Some(commits) => Ok(commits),
        None => Ok(archive.read(part)?.unwrap_or_default()),
    }
}

/// Returns the part that `commits` form, unless there are none.
fn part_of(commits: &[Commit], is_recent: bool) -> Option<Part> {
    let (first, last) = commits.first().zip(commits.last())?;
    Some(Part { first: first.first, end: last.first + last.pieces.len() as u64, is_recent })
}

/// A reader of one proof downloads the recent parts, which together have at most this size.
const PART_BYTES: usize = 4 << 20;
/// A stop waits for this many parts.
const PARTS_PER_CALL: usize = 8;
