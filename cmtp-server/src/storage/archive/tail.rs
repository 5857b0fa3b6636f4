//! The end of an archive, to which parts are added.

use cmtp_client::archive::{NodeArchive, Part, Shelf};
use cmtp_codec::journal::Commit;

use crate::storage::archive::{Destruction, Lease, UploadError, part_of, write_part};

/// The last parts of an archive.
#[derive(Debug)]
pub(super) struct Tail {
    /// The number of entries in parts that are not recent.
    pub(super) merged: u64,
    /// The recent parts that follow them without a gap.
    pub(super) recent: Vec<Part>,
}

impl Tail {
    /// Lists the parts of an archive whose last checkpoint has `size` entries.
    pub(super) fn find(archive: &NodeArchive, size: u64) -> Result<Self, UploadError> {
        let mut listed = archive.parts(Shelf::Records, true, 0)?;
        let mut merged = listed.iter().map(|part| part.first).fold(size, u64::min);
        while let Some(last) = archive.parts(Shelf::Records, false, merged)?.pop() {
            merged = last.end;
        }
        let mut tail = Self { merged, recent: Vec::new() };
        listed.sort_by_key(|part| part.first);
        for part in listed {
            if part.contains(tail.end()) {
                tail.recent.push(part);
            }
        }
        Ok(tail)
    }

    /// Returns the number of entries.
    pub(super) fn end(&self) -> u64 {
        self.recent.last().map_or(self.merged, |part| part.end)
    }

    /// Deletes the objects that an interrupted write or merge has left behind entry `size`, or among
    /// the recent ones.
    pub(super) fn tidy(&self, archive: &NodeArchive, size: u64) -> Result<(), UploadError> {
        for shelf in [Shelf::Records, Shelf::Keys] {
            let mut unused = archive.parts(shelf, true, 0)?;
            unused.retain(|part| !self.recent.contains(part));
            if shelf == Shelf::Keys {
                let from = size.min(self.merged);
                let whole = archive.parts(Shelf::Records, false, from)?;
                let is_listed =
                    |part: &Part| whole.len() < NodeArchive::PAGE || part.end > self.merged;
                let keys = archive.parts(shelf, false, from)?.into_iter();
                unused.extend(keys.filter(|part| is_listed(part) && !whole.contains(part)));
            }
            archive.bucket(shelf).delete(unused.iter().map(|part| part.name(shelf)))?;
        }
        Ok(())
    }

    /// Uploads `commits`, which follow the recent parts, or replace them unless `is_recent`.
    pub(super) fn add(
        &mut self,
        archive: &NodeArchive,
        lease: &Lease,
        mut commits: Vec<Commit>,
        is_recent: bool,
    ) -> Result<(), UploadError> {
        let Some(part) = part_of(&commits, is_recent) else { return Ok(()) };
        Destruction::apply_within(part, &mut commits);
        write_part(archive, lease, part, commits)?;
        if is_recent {
            self.recent.push(part);
            return Ok(());
        }
        self.merged = part.end;
        let replaced = std::mem::take(&mut self.recent);
        for shelf in [Shelf::Records, Shelf::Keys] {
            archive.bucket(shelf).delete(replaced.iter().map(|part| part.name(shelf)))?;
        }
        Ok(())
    }
}
