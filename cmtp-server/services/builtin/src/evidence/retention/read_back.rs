//! [PRU-2] Reads parts back, before the journal gives up its own copy of their entries.

use std::io;

use cmtp_client_audit::archive::{ArchiveError, NodeArchive, Part, PartKind};
use cmtp_server_store::journal::Follower;

/// A reader of an archive's merged parts, in their order.
pub(super) struct ReadBack {
    archive: NodeArchive,
    /// The first entry that it has not confirmed.
    next: u64,
    /// The number of parts that it has downloaded.
    pub(super) parts: usize,
}

/// A part that is damaged, or that has other entries than the journal.
#[derive(Debug, thiserror::Error)]
#[error(
    "{cause}; the node uploads it again, unless some of its entries are already pruned. In that case, put back a good copy, or delete it"
)]
pub(super) struct DamagedPart {
    pub(super) part: Part,
    cause: ArchiveError,
}

impl ReadBack {
    /// Starts at entry `first`, which must not be pruned.
    pub(super) fn new(archive: &NodeArchive, first: u64) -> Self {
        // The journal keeps every commit that still has keys.
        Self { archive: archive.clone().without_keys(), next: first, parts: 0 }
    }

    /// Fails unless the archive serves the entries of `journal` before `end`. The error may be a [`DamagedPart`].
    pub(super) fn confirm(&mut self, journal: &Follower, end: u64) -> io::Result<()> {
        while self.next < end {
            let first = self.next;
            let missing = || io::Error::other(format!("the archive lacks entry {first}"));
            let part = self.archive.merged_part_of(first).map_err(io::Error::other)?;
            let part = part.ok_or_else(missing)?;
            let damaged = |cause| io::Error::other(DamagedPart { part, cause });
            let commits = match self.archive.read(part) {
                Err(cause @ ArchiveError::Damaged { .. }) => return Err(damaged(cause)),
                read => read.map_err(io::Error::other)?.ok_or_else(missing)?,
            };
            let pieces = commits.iter().flat_map(|it| &it.pieces);
            let pieces = pieces.skip((first - part.first) as usize);
            let archived = Vec::from_iter(pieces.map(|it| it.entry.to_bytes()));
            let own = journal.entries(first, archived.len())?;
            // A member of a cluster may not have the part's last entries yet.
            if !archived.starts_with(&own) {
                let name = part.name(PartKind::Records);
                let cause = self.archive.records.damaged(&name, "the part has other entries");
                return Err(damaged(cause));
            }
            if own.is_empty() {
                return Err(io::Error::other(format!("the journal lacks entry {first}")));
            }
            self.next += own.len() as u64;
            self.parts += 1;
        }
        Ok(())
    }
}
