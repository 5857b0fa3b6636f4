//! The end of an archive, to which parts are added.

use cmtp_client_audit::archive::{NodeArchive, Part, PartKind};
use cmtp_codec::journal::Commit;

use crate::upload::{
    Destruction, Lease, OwnEntries, UploadError, delete_if_stray, part_of, write_part,
};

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
    pub(super) fn find(
        archive: &NodeArchive,
        size: u64,
        own: OwnEntries<'_>,
    ) -> Result<Self, UploadError> {
        let recent = archive.parts(PartKind::Records, true, 0)?;
        // [ARC-12] A part that would move the end, or replace another, must be more than a name.
        let is_doubtful = |part: Part, recent: &[Part]| {
            let overlaps = |it: &Part| *it != part && it.first < part.end && part.first < it.end;
            part.end > size || recent.iter().any(overlaps)
        };
        let mut listed = Vec::new();
        for &part in &recent {
            if !(is_doubtful(part, &recent) && delete_if_stray(archive, part, own)?) {
                listed.push(part);
            }
        }
        let start = listed.iter().map(|part| part.first).fold(size, u64::min);
        let mut strays = Vec::new();
        let merged = loop {
            let Some(last) = last_merged(archive, start, &strays)? else { break start };
            if !(is_doubtful(last, &listed) && delete_if_stray(archive, last, own)?) {
                break last.end;
            }
            strays.push(last);
        };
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
    pub(super) fn tidy(
        &self,
        archive: &NodeArchive,
        lease: &Lease,
        size: u64,
    ) -> Result<(), UploadError> {
        for kind in [PartKind::Records, PartKind::Keys] {
            let mut unused = archive.parts(kind, true, 0)?;
            unused.retain(|part| !self.recent.contains(part));
            if kind == PartKind::Keys {
                let from = size.min(self.merged);
                let whole = archive.parts(PartKind::Records, false, from)?;
                let is_listed =
                    |part: &Part| whole.len() < NodeArchive::PAGE || part.end > self.merged;
                let keys = archive.parts(kind, false, from)?.into_iter();
                unused.extend(keys.filter(|part| is_listed(part) && !whole.contains(part)));
            }
            // [ARC-18] The listing may have the parts of a copy that has taken over.
            if !unused.is_empty() {
                lease.reread_claim()?;
            }
            archive.bucket(kind).delete(unused.iter().map(|part| part.name(kind)))?;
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
        for kind in [PartKind::Records, PartKind::Keys] {
            archive.bucket(kind).delete(replaced.iter().map(|part| part.name(kind)))?;
        }
        Ok(())
    }
}

/// Returns the last part that is not recent, if it ends after entry `index`.
fn last_merged(
    archive: &NodeArchive,
    mut index: u64,
    ignored: &[Part],
) -> Result<Option<Part>, UploadError> {
    let mut last = None;
    loop {
        let page = archive.parts(PartKind::Records, false, index)?;
        let Some(part) = page.into_iter().rfind(|it| !ignored.contains(it)) else {
            return Ok(last);
        };
        index = part.end;
        last = Some(part);
    }
}
