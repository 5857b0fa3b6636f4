//! The comparison of a node's summaries with its journal, for an audit.

use std::collections::BTreeSet;
use std::fs;
use std::io::Read;
use std::ops::Range;
use std::path::{Path, PathBuf};

use cmtp_codec::Entry;
use cmtp_codec::journal::Commit;

use crate::archive::{ArchiveError, NodeArchive, Part};
use crate::summary::{DIRECTORY, SummaryBuilder, SummaryKey};

/// One pass over the commits of a data directory or an archive.
#[derive(Debug)]
pub struct SummaryCheck {
    store: Store,
    /// The first entry and the end of each summary that has not begun.
    waiting: BTreeSet<(u64, u64)>,
    open: Vec<OpenSummary>,
    /// The index after the last entry.
    next: u64,
    wrong: Result<Vec<String>, ArchiveError>,
}

#[derive(Debug)]
enum Store {
    Directory(PathBuf),
    Archive(Box<NodeArchive>),
}

#[derive(Debug)]
struct OpenSummary {
    range: Range<u64>,
    builder: SummaryBuilder,
    key: SummaryKey,
}

impl SummaryCheck {
    /// Lists the summaries in `data`, which need not have any.
    pub fn new(data: &Path) -> Self {
        let directory = data.join(DIRECTORY);
        let files = fs::read_dir(&directory).into_iter().flatten().flatten();
        let ranges = files.filter_map(|file| range_of(file.file_name().to_str()?));
        Self {
            waiting: ranges.map(|it| (it.start, it.end)).collect(),
            store: Store::Directory(directory),
            open: Vec::new(),
            next: 0,
            wrong: Ok(Vec::new()),
        }
    }

    /// Lists the summaries in an archive.
    pub fn of_archive(archive: &NodeArchive) -> Self {
        let mut waiting = BTreeSet::new();
        let mut next = archive.reads_keys().then_some(0);
        let mut list = || {
            while let Some(index) = next {
                let page = archive.listed_summaries(index)?;
                waiting.extend(page.iter().map(|it| (it.part.first, it.part.end)));
                next = page.get(NodeArchive::PAGE - 1).map(|it| it.part.end);
            }
            Ok(Vec::new())
        };
        let wrong = list();
        Self {
            store: Store::Archive(Box::new(archive.clone())),
            waiting,
            open: Vec::new(),
            next: 0,
            wrong,
        }
    }

    /// Returns whether there are summaries of another release, which only that release can check.
    ///
    /// Call it before [`Self::push`].
    pub fn has_other_format(&self) -> bool {
        match &self.store {
            Store::Directory(path) => self.waiting.iter().any(|&(first, end)| {
                let mut head = [0; 16];
                let read = fs::File::open(path.join(file_name(&(first..end))))
                    .and_then(|mut it| it.read_exact(&mut head));
                read.is_ok() && SummaryKey::is_of_other_release(&head)
            }),
            // `finish` reports a failure of the storage.
            Store::Archive(archive) => {
                archive.reads_keys() && archive.has_older_summaries().unwrap_or(false)
            }
        }
    }

    /// Reads the next commit.
    pub fn push(&mut self, commit: &Commit) {
        for (index, record) in (commit.first..).zip(&commit.pieces) {
            let Ok(wrong) = &mut self.wrong else { return };
            // The audit has passed pruned entries of these.
            if std::mem::replace(&mut self.next, index + 1) < index {
                self.open.clear();
            }
            while let Some(&(first, end)) = self.waiting.first().filter(|it| it.0 <= index) {
                self.waiting.pop_first();
                if self.open.len() == OVERLAPPING_MAX {
                    wrong.push(self.store.name(&(first..end)));
                } else if first == index {
                    let builder = SummaryBuilder::new(first);
                    self.open.push(OpenSummary {
                        range: first..end,
                        builder,
                        key: SummaryKey::new(first),
                    });
                }
            }
            for summary in &mut self.open {
                summary.key.add(&record.hidden.keys.0);
                summary.builder.push(index, record);
            }
            let ended = self.open.extract_if(.., |it| it.range.end == index + 1);
            let results = ended.map(|it| self.store.compare(it, &record.entry));
            match results.filter_map(Result::transpose).collect::<Result<Vec<_>, _>>() {
                Ok(names) => wrong.extend(names),
                Err(error) => self.wrong = Err(error),
            }
        }
    }

    /// Returns the summaries that a node may use, although they differ from the journal.
    ///
    /// # Errors
    /// If the storage of an archive has failed.
    pub fn finish(self) -> Result<Vec<String>, ArchiveError> {
        self.wrong
    }
}

impl Store {
    /// Returns the name of a summary that ends with `last`, if it is wrong. No node uses one that it can't decrypt.
    fn compare(&self, summary: OpenSummary, last: &Entry) -> Result<Option<String>, ArchiveError> {
        let OpenSummary { range, builder, key } = summary;
        let stored = match self {
            Self::Directory(path) => {
                let mut file = fs::read(path.join(file_name(&range))).unwrap_or_default();
                key.decrypt(&mut file, &last.to_bytes())
            }
            Self::Archive(archive) => {
                let object = archive.records.get_signed(&part(&range).summary_name())?;
                object.and_then(|it| key.decrypt(&mut it.bytes.to_vec(), &archive.did.0))
            }
        };
        Ok(stored.filter(|rows| *rows != builder.finish()).map(|_| self.name(&range)))
    }

    fn name(&self, range: &Range<u64>) -> String {
        match self {
            Self::Directory(path) => path.join(file_name(range)).display().to_string(),
            Self::Archive(it) => it.records.below(&part(range).summary_name()).url().to_string(),
        }
    }
}

const fn part(range: &Range<u64>) -> Part {
    Part { first: range.start, end: range.end, is_recent: false }
}

/// Returns the name of the file for a range of entries.
pub fn file_name(range: &Range<u64>) -> String {
    format!("{:020}-{}", range.start, range.end.saturating_sub(range.start))
}

pub(super) fn range_of(name: &str) -> Option<Range<u64>> {
    let (start, count) = name.split_once('-')?;
    let start: u64 = start.parse().ok()?;
    Some(start..start.checked_add(count.parse().ok().filter(|count| *count > 0)?)?)
}

/// A node's own summaries overlap only after a restore.
const OVERLAPPING_MAX: usize = 16;
