//! [JRN-26] The node's cache of facts about its segments, so that old ones need not be opened.
//!
//! The file is a list of rows, in which a later row replaces an earlier one for the same segment. A row counts
//! only as long as the segment's files are the very ones that it was made from, so a copy has no valid rows.

use std::collections::BTreeMap;
use std::fs::{self, Metadata};
use std::path::Path;

use cmtp_codec::Digest;

use crate::files::{self, ENTRIES, KEYS, RECORDS};
use crate::outline::Outline;

/// The facts about one segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Row {
    /// The index of its first entry.
    pub first: u64,
    /// The number of its commits.
    pub commits: u64,
    /// Its entries.
    pub outline: Outline,
    /// Whether nothing in it is left to expire.
    pub is_swept: bool,
    /// The [`stamp`] of its files, from before they were read.
    pub stamp: u64,
}

impl Row {
    /// The size of a row in the file, with its checksum.
    pub const LENGTH: usize = 64;

    /// Returns whether the segment in `dir` has not changed since the row was made. This opens no file.
    pub fn is_current(&self, dir: &Path) -> bool {
        stamp(dir, self.first) == Some(self.stamp)
    }

    /// Returns the index after the segment's last entry.
    pub const fn end(&self) -> u64 {
        self.first.saturating_add(self.outline.entries)
    }

    /// Encodes the row.
    pub fn to_bytes(&self) -> Vec<u8> {
        let Self { first, commits, outline: Outline { entries, time, kinds }, is_swept, stamp } =
            *self;
        let words = [first, commits, entries, time, kinds, is_swept.into(), stamp];
        words.into_iter().chain([hash(&words)]).flat_map(u64::to_be_bytes).collect()
    }

    fn from_bytes(bytes: &[u8; Self::LENGTH]) -> Option<Self> {
        let words: [[u8; 8]; 8] = bytes.as_chunks().0.try_into().ok()?;
        let [words @ .., checksum] = words.map(u64::from_be_bytes);
        let [first, commits, entries, time, kinds, swept, stamp] = words;
        let outline = Outline { entries, time, kinds };
        (checksum == hash(&words) && entries > 0).then_some(Self {
            first,
            commits,
            outline,
            is_swept: swept == 1,
            stamp,
        })
    }
}

/// Reads the undamaged rows of the journal in `dir`, by their first entry. Some may not be current.
pub fn read(dir: &Path) -> BTreeMap<u64, Row> {
    let bytes = fs::read(dir.join(NAME)).unwrap_or_default();
    let mut rows = BTreeMap::new();
    rows.extend(bytes.as_chunks().0.iter().filter_map(Row::from_bytes).map(|it| (it.first, it)));
    rows
}

/// Returns a value that changes with the records or entries of the segment that starts at entry `first`.
/// Returns `None` if one of its files is missing.
pub fn stamp(dir: &Path, first: u64) -> Option<u64> {
    let metadata = |extension| fs::metadata(files::path(dir, first, extension)).ok();
    let mut words = vec![metadata(KEYS)?.len()];
    for file in [metadata(RECORDS)?, metadata(ENTRIES)?] {
        words.push(file.len());
        words.extend(change_time(&file)?);
    }
    Some(hash(&words))
}

/// Unlike the time of modification, no program that copies or unpacks a file can set it.
#[cfg(unix)]
#[expect(clippy::unnecessary_wraps, reason = "other systems have no such time")]
fn change_time(file: &Metadata) -> Option<[u64; 2]> {
    use std::os::unix::fs::MetadataExt;
    Some([file.ctime(), file.ctime_nsec()].map(i64::cast_unsigned))
}

#[cfg(not(unix))]
const fn change_time(_: &Metadata) -> Option<[u64; 2]> {
    None
}

fn hash(words: &[u64]) -> u64 {
    let digest = Digest::of(&Vec::from_iter(words.iter().flat_map(|it| it.to_be_bytes())));
    digest.0.first_chunk().copied().map_or(0, u64::from_be_bytes)
}

/// The name of the file in the journal's directory.
pub const NAME: &str = "catalog";
