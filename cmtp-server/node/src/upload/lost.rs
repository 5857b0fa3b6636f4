//! [PRU-11] The pruned entries that an archive has lost. Later listings no longer show the loss, so a file records it.

use std::ops::Range;
use std::path::PathBuf;
use std::{fs, io};

use cmtp_base::files::{Existing, directory_of, write_whole};
use cmtp_client_audit::archive::{ArchiveError, NodeArchive, PartKind};

use crate::upload::PARTS_PER_CALL;

/// The file of lost entries, with a line `FIRST-LAST` for each range. An operator deletes it to accept the loss.
pub(super) struct LostEntries {
    file: PathBuf,
    /// The ranges, while the file cannot be written.
    unsaved: Option<Vec<Range<u64>>>,
}

impl LostEntries {
    pub(super) const fn new(file: PathBuf) -> Self {
        Self { file, unsaved: None }
    }

    /// Records that the archive no longer serves `entries`, some of which are pruned.
    pub(super) fn add(&mut self, entries: Range<u64>) {
        let mut ranges = self.ranges();
        ranges.push(entries);
        ranges.sort_by_key(|it| it.start);
        ranges.dedup_by(|next, range| {
            let joins = next.start <= range.end;
            if joins {
                range.end = range.end.max(next.end);
            }
            joins
        });
        self.set(ranges);
    }

    /// Forgets some of the first entries, if `archive` serves them again.
    pub(super) fn check(&mut self, archive: &NodeArchive) -> Result<(), ArchiveError> {
        let mut ranges = self.ranges();
        for _ in 0..PARTS_PER_CALL {
            let Some(first) = ranges.first_mut() else { break };
            // Many small parts with the kept commits may end before the one that was put back.
            let parts = archive.parts(PartKind::Records, false, first.start)?;
            let Some(part) = parts.into_iter().rfind(|it| it.contains(first.start)) else { break };
            match archive.read(part) {
                Ok(Some(_)) => first.start = part.end,
                Err(error) if !error.is_unreadable() => return Err(error),
                _ => break,
            }
            ranges.retain(|it| !it.is_empty());
        }
        self.set(ranges);
        Ok(())
    }

    /// Returns a warning if `archive` lacks any.
    pub(super) fn warning(&self, archive: &NodeArchive) -> Option<String> {
        let ranges = self.ranges();
        let Range { start, end } = ranges.first()?;
        let others = if ranges.len() > 1 { " and later ones" } else { "" };
        Some(format!(
            "{} has lost the entries {start} to {}{others}, which the node has pruned and can't upload again; \
             remove any lifecycle rule that deletes or freezes objects, and restore the objects. To accept the loss, delete {}",
            archive.records.url(),
            end - 1,
            self.file.display()
        ))
    }

    fn ranges(&self) -> Vec<Range<u64>> {
        if let Some(ranges) = &self.unsaved {
            return ranges.clone();
        }
        fs::read_to_string(&self.file).unwrap_or_default().lines().filter_map(parse).collect()
    }

    fn set(&mut self, mut ranges: Vec<Range<u64>>) {
        ranges.retain(|it| !it.is_empty());
        if self.unsaved.is_some() || ranges != self.ranges() {
            // A full disk must not stop the uploads. The next check writes the file.
            self.unsaved = self.write(&ranges).is_err().then_some(ranges);
        }
    }

    fn write(&self, ranges: &[Range<u64>]) -> io::Result<()> {
        let lines =
            Vec::from_iter(ranges.iter().map(|it| format!("{}-{}\n", it.start, it.end - 1)));
        fs::create_dir_all(directory_of(&self.file))?;
        write_whole(&self.file, lines.concat().as_bytes(), Existing::Replace)
    }
}

fn parse(line: &str) -> Option<Range<u64>> {
    let (first, last) = line.split_once('-')?;
    Some(first.parse().ok()?..last.parse::<u64>().ok()?.checked_add(1)?)
}
