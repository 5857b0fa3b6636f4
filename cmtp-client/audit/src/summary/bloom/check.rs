//! [LOK-21] The comparison of a node's Bloom filters with its journal, for an audit.

use std::fs::{self, File};
use std::ops::Range;
use std::path::{Path, PathBuf};

use cmtp_base::parallel;
use cmtp_codec::journal::Record;
use cmtp_journal::Directory;

use crate::JOURNAL;
use crate::summary::bloom::{BloomBuilder, BloomFile, SUFFIX};
use crate::summary::check::range_of;
use crate::summary::{DIRECTORY, FILE_ENTRIES, SummaryBuilder};

/// Builds each filter in the data directory `data` again. Returns those that a search may use, although they differ.
/// The journal must not be damaged.
///
/// `progress` gets the number of filters so far, and that of all.
pub fn wrong_filters(data: &Path, mut progress: impl FnMut(usize, usize)) -> Vec<PathBuf> {
    let files = fs::read_dir(data.join(DIRECTORY)).into_iter().flatten().flatten();
    let mut filters = Vec::from_iter(files.filter_map(|file| {
        let range = range_of(file.file_name().to_str()?.strip_suffix(SUFFIX)?)?;
        (range.end - range.start <= FILE_ENTRIES).then(|| (file.path(), range))
    }));
    filters.sort_by_key(|(_, range)| range.start);
    let list = || Directory::open(&data.join(JOURNAL));
    let Some(journal) = list() else { return Vec::new() };
    let mut wrong = Vec::new();
    for (number, batch) in filters.chunks(BATCH).enumerate() {
        progress(number * BATCH, filters.len());
        let results = parallel::map(batch, |(path, range)| {
            let differs = |journal: &Directory| {
                open(journal, path, range)
                    .is_some_and(|it| compare(journal, it, range) != Some(true))
            };
            // A running node may have erased a call, or begun a file, between two reads.
            (differs(&journal) && list().is_none_or(|it| differs(&it))).then(|| path.clone())
        });
        wrong.extend(results.into_iter().flatten());
    }
    wrong
}

/// Opens a filter, unless no search would use it.
fn open(journal: &Directory, path: &Path, range: &Range<u64>) -> Option<BloomFile<File>> {
    let keys = journal.keys(range.clone()).unwrap_or_else(|| {
        let records = records_from(journal, range.start).take_while(|it| it.0 < range.end);
        records.flat_map(|(_, it)| it.hidden.keys.0).collect()
    });
    let in_wal = |index| Some(records_from(journal, index).next()?.1.entry.to_bytes().to_vec());
    let entry = |index| journal.entry(index).or_else(|| in_wal(index));
    BloomFile::of_journal(File::open(path).ok()?, range.start, &keys, entry).map(|(file, _)| file)
}

/// Returns whether the records give the same filter, or `None` if they give none.
fn compare(journal: &Directory, mut file: BloomFile<File>, range: &Range<u64>) -> Option<bool> {
    let mut builder = BloomBuilder::new(range.clone());
    let mut rows = SummaryBuilder::new(range.start);
    let mut records = records_from(journal, range.start);
    for next in range.start..=file.header.last.0.max(range.end - 1) {
        if !builder.wants(next) {
            break;
        }
        let (index, record) = records.next()?;
        builder.push(index, &record);
        if index < range.end {
            rows.push(index, &record);
        }
    }
    let (header, pages) = builder.contents(rows.finish(), file.header.is_provisional)?;
    // A search notices a page that it can't decrypt.
    let is_same = |(number, page)| file.page(number).is_none_or(|stored| stored == page);
    Some((0..).zip(pages).all(is_same) && header == file.header)
}

fn records_from(journal: &Directory, index: u64) -> impl Iterator<Item = (u64, Record)> {
    let all = journal.commits_from(index).flat_map(|it| (it.first..).zip(it.pieces));
    all.skip_while(move |(own, _)| *own < index)
}

const BATCH: usize = 64;
