//! The description of damage, which names its file.

use std::ops::Range;
use std::{fmt, io};

use cmtp_codec::journal::{Broken, Damage};

use crate::base;
use crate::files::{self, ENTRIES, FileKind, KEYS, RECORDS, WAL};

/// Damage in one file of a journal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DamagedFile {
    /// The index of the file's first entry, or [`files::id_of`] its kept commits.
    pub first: u64,
    /// The entries that are affected. There may be none, as for a header.
    pub entries: Range<u64>,
    /// The kind of damage.
    pub cause: Cause,
}

/// The kind of damage. Exhaustive, because only this workspace matches on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// No file has the entries before this one.
    Missing(FileKind),
    /// The file `base` is damaged, forged or missing.
    Base,
    /// A write-ahead log is damaged.
    Wal(Damage),
    /// The header of the records is not this journal's.
    Header,
    /// A record has a wrong checksum, length or format.
    Record,
    /// The records end before the entries.
    FewRecords,
    /// An entry can't be decoded.
    NoEntry,
    /// The file ends within an entry.
    CutEntry,
    /// The entries are not the ones that the commit was written with.
    OtherEntries,
    /// The entries end before the records.
    FewEntries,
    /// A key does not decrypt its record, or is destroyed without an erasure.
    Key,
    /// The keys end before the records.
    FewKeys,
}

impl DamagedFile {
    /// Returns the name of the file.
    pub fn name(&self) -> String {
        match self.cause {
            Cause::Base => base::NAME.to_owned(),
            cause => files::name(self.first, cause.extension()),
        }
    }

    /// Adds this to a `list` that has one element for each file, if the files are read in order.
    pub fn add_to(&self, list: &mut Vec<Self>) {
        let mut of_segment = list.iter_mut().rev().take_while(|it| it.first == self.first);
        match of_segment.find(|it| it.cause.extension() == self.cause.extension()) {
            Some(known) => {
                let start = known.entries.start.min(self.entries.start);
                known.entries = start..known.entries.end.max(self.entries.end);
            }
            None => list.push(self.clone()),
        }
    }
}

impl Cause {
    /// Returns a clause that describes it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Missing(_) => "entries are missing before the next file",
            Self::Base => "the base is missing, or does not match its signature",
            Self::Header | Self::Wal(Damage { what: Broken::Header, .. }) => {
                "a file header does not match this node's journal"
            }
            Self::Wal(Damage { what: Broken::Commit, .. }) => "a durable commit is damaged",
            Self::Wal(Damage { what: Broken::Order, .. }) => {
                "a commit does not follow the previous one"
            }
            Self::Record => "a record is not a complete commit",
            Self::FewRecords => "an entry has no record",
            Self::NoEntry => "an entry is malformed",
            Self::CutEntry => "an entry is truncated",
            Self::OtherEntries => "an entry does not match its commit",
            Self::FewEntries => "the entries end before the records",
            Self::Key => "the key of a record is damaged",
            Self::FewKeys => "the keys end before the records",
        }
    }

    const fn extension(self) -> &'static str {
        match self {
            Self::Missing(kind) => kind.extension(),
            Self::Base => base::NAME,
            Self::Wal(_) => WAL,
            Self::Header | Self::Record | Self::FewRecords => RECORDS,
            Self::NoEntry | Self::CutEntry | Self::OtherEntries | Self::FewEntries => ENTRIES,
            Self::Key | Self::FewKeys => KEYS,
        }
    }
}

impl fmt::Display for DamagedFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Range { start, end } = self.entries;
        let entries = match end.saturating_sub(start) {
            0 => String::new(),
            1 => format!(" at entry {start}"),
            _ => format!(" at entries {start} to {}", end - 1),
        };
        match self.cause {
            Cause::Missing(_) => write!(f, "a gap{entries} precedes the file {}", self.name()),
            cause => write!(f, "the file {} is damaged{entries}: {}", self.name(), cause.as_str()),
        }
    }
}

impl std::error::Error for DamagedFile {}

impl From<DamagedFile> for io::Error {
    fn from(damage: DamagedFile) -> Self {
        Self::new(io::ErrorKind::InvalidData, damage)
    }
}
