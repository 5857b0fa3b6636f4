//! The names and headers of a journal's files.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read};
use std::ops::Range;
use std::path::{Path, PathBuf};

use cmtp_codec::PublicKey;
use cmtp_codec::journal::{HEADER, KeptSegment};
use cmtp_spec::binding;

use crate::base;
use crate::reader::ReadError;

/// The form in which a range of entries is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileKind {
    /// A write-ahead log.
    Wal,
    /// The records, entries and keys that were moved out of a write-ahead log.
    Segment {
        /// Whether that log still exists.
        wal_remains: bool,
    },
}

impl FileKind {
    /// Returns the extension of the file whose existence makes the entries part of the journal.
    pub const fn extension(self) -> &'static str {
        match self {
            Self::Wal => WAL,
            Self::Segment { .. } => ENTRIES,
        }
    }
}

/// Returns the name of the file whose first entry is `first`. For a segment of kept commits, pass [`id_of`].
pub fn name(first: u64, extension: &str) -> String {
    match first.checked_sub(KeptSegment::NUMBER_END) {
        Some(number) => format!("{KEPT}{number}.{extension}"),
        None => format!("{first:020}.{extension}"),
    }
}

/// Returns the value that takes the place of the first entry in the names and the header of `segment`. Its first
/// entry would not do, because a segment is replaced by one with the same.
pub const fn id_of(segment: &KeptSegment) -> u64 {
    KeptSegment::NUMBER_END + segment.number
}

/// Undoes [`name`], without the extension.
pub fn id_in(name: &str) -> Option<u64> {
    let (stem, _) = name.split_once('.')?;
    match stem.strip_prefix(KEPT) {
        Some(number) => KeptSegment::NUMBER_END.checked_add(number.parse().ok()?),
        None => stem.parse().ok(),
    }
}

/// Returns the path of the file whose first entry is `first`.
pub fn path(dir: &Path, first: u64, extension: &str) -> PathBuf {
    dir.join(name(first, extension))
}

/// Lists the journal's files by the index of their first entry. Those before its base are no part of it.
///
/// # Errors
/// If the directory can't be read.
pub fn list(dir: &Path) -> io::Result<BTreeMap<u64, FileKind>> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(dir)? {
        let name = entry?.file_name();
        let Some((stem, extension)) = name.to_str().and_then(|it| it.split_once('.')) else {
            continue;
        };
        let kind = match extension {
            WAL => FileKind::Wal,
            ENTRIES => FileKind::Segment { wal_remains: false },
            _ => continue,
        };
        let Ok(first) = stem.parse() else { continue };
        let known = files.entry(first).or_insert(kind);
        if *known != kind {
            *known = FileKind::Segment { wal_remains: true };
        }
    }
    Ok(files)
}

/// Returns a function that finds the files in `dir` with an entry. It returns a pattern for their names, for a message.
pub fn patterns(dir: &Path) -> impl Fn(u64) -> Option<String> + use<> {
    let files = list(dir).unwrap_or_default();
    let base = base::read(dir).unwrap_or_default().base;
    move |index| {
        if let Some(kept) = base.segment_from(index) {
            return (!base.is_pruned(index)).then(|| name(id_of(kept), "*"));
        }
        let (&first, &kind) = files.range(..=index).next_back()?;
        Some(name(first, if kind == FileKind::Wal { WAL } else { "*" }))
    }
}

/// Returns the node that the headers name, or `None` if `dir` has no journal.
///
/// # Errors
/// If the first file can't be read.
pub fn node_of(dir: &Path) -> Result<Option<PublicKey>, ReadError> {
    let files = match list(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        files => files.map_err(ReadError::at(dir))?,
    };
    let mut nodes = Vec::new();
    // Two further files outvote a damaged header.
    for (number, (first, kind)) in files.into_iter().take(3).enumerate() {
        let records = path(dir, first, RECORDS);
        let file = if kind == FileKind::Wal { path(dir, first, WAL) } else { records.clone() };
        // A running node may have moved its write-ahead log in the meantime.
        match read_header(&file).or_else(|error| read_header(&records).or(Err(error))) {
            Ok(head) if head.starts_with(&binding::JOURNAL_MAGIC) => {
                nodes.extend(head[NODE].try_into().ok().map(PublicKey));
            }
            Err(error) if number == 0 => return Err(ReadError::at(&file)(error)),
            _ => {}
        }
    }
    Ok(match nodes[..] {
        [_, second, third] if second == third => Some(second),
        [] => base::read(dir)?.base.signed_by.map(|(node, _)| node),
        _ => nodes.first().copied(),
    })
}

/// Reads the header of a file.
///
/// # Errors
/// If the file is shorter, or can't be read.
pub fn read_header(path: &Path) -> io::Result<[u8; HEADER]> {
    let mut head = [0; HEADER];
    File::open(path)?.read_exact(&mut head)?;
    // A moved log is renamed before it is reused. If it still has its name, the read was intact.
    fs::metadata(path).map(|_| head)
}

/// The extension of a write-ahead log.
pub const WAL: &str = "wal";
/// The extension of a segment's entries.
pub const ENTRIES: &str = "entries";
/// The extension of a segment's records.
pub const RECORDS: &str = "records";
/// The extension of a segment's keys.
pub const KEYS: &str = "keys";
/// The directory of the summaries, beside the journal's directory.
pub const SUMMARIES: &str = "summaries";
/// The start of the names of the segments of kept commits.
const KEPT: &str = "kept-";
/// Position of the node's root key in a header.
const NODE: Range<usize> = 16..48;
