//! [LOK-20] Reads only those records of a segment that its Bloom filters can't rule out.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::fs::File;
use std::ops::Range;
use std::path::PathBuf;

use cmtp_codec::journal::{Commit, Record};
use cmtp_journal::catalog::{self, Row};
use cmtp_journal::{Directory, unsigned};

use crate::journal::Journal;
use crate::search::filter::Filter;
use crate::search::hints::Hints;
use crate::summary::bloom::{self, BloomFile, BloomQuery};
use crate::summary::{DIRECTORY, FILE_ENTRIES};

/// The filters of a node's data directory.
pub(super) struct Skipper<'a> {
    filter: &'a Filter,
    directory: Directory,
    summaries: PathBuf,
    /// The segments that end within the period, by their first entry.
    segments: BTreeMap<u64, Row>,
    /// The first entries of the messages whose later records the search needs.
    open: HashSet<u64>,
}

/// The needed records of one segment so far.
struct Excerpt {
    /// Each has consecutive records of one real commit. One without records only has the time that was reached.
    commits: Vec<Commit>,
    bytes: usize,
    open: HashSet<u64>,
}

impl<'a> Skipper<'a> {
    /// Returns `None` unless filters can help.
    pub(super) fn new(filter: &'a Filter, journal: &Journal) -> Option<Self> {
        let summaries = journal.folder().with_file_name(DIRECTORY);
        if BloomQuery::of(filter).is_empty() || !summaries.is_dir() {
            return None;
        }
        let mut segments = catalog::read(journal.folder());
        segments.retain(|_, it| filter.is_in_period(it.outline.time));
        let directory = Directory::open(journal.folder())?;
        Some(Self { filter, directory, summaries, segments, open: HashSet::new() })
    }

    /// Takes a commit that the search has read by itself.
    pub(super) fn follow(&mut self, commit: &Commit) {
        commit.pieces.iter().for_each(|it| follow(&mut self.open, it));
    }

    /// Skips the segment at whose start `journal` is, and returns the records that the search needs of it.
    ///
    /// It does nothing if the segment lacks a filter, is damaged, or has many candidates.
    pub(super) fn skip(&mut self, journal: &mut Journal, hints: &Hints<'_>) -> Option<Vec<Commit>> {
        let segment = self.segments.remove(&journal.next_index())?;
        // [LOK-21] A changed file may be damaged, and the filters of a copy may be anybody's.
        if !segment.is_current(journal.folder()) {
            return None;
        }
        let wanted = hints.wanted().map(|it| BloomQuery::of(&it));
        let mut queries = Vec::from_iter(wanted.chain([BloomQuery::of(self.filter)]));
        let mut excerpt = Excerpt { commits: Vec::new(), bytes: 0, open: self.open.clone() };
        for start in (segment.first..segment.end()).step_by(FILE_ENTRIES as usize) {
            let range = start..segment.end().min(start + FILE_ENTRIES);
            let (needed, time) = self.probe(&range, &mut queries, &excerpt.open)?;
            excerpt.read(&self.directory, &needed)?;
            excerpt.commits.push(Commit { time, ..unsigned(range.end, Vec::new()) });
        }
        self.open = excerpt.open;
        journal.skip_to(segment.end());
        Some(excerpt.commits)
    }

    /// Returns the entries of `range` that are needed, in order, and the time of its last one.
    fn probe(
        &self,
        range: &Range<u64>,
        queries: &mut [BloomQuery],
        open: &HashSet<u64>,
    ) -> Option<(Vec<u64>, u64)> {
        let file = File::open(self.summaries.join(bloom::file_name(range))).ok()?;
        let keys = self.directory.keys(range.clone())?;
        let entry = |index| self.directory.entry(index);
        let (mut file, _) = BloomFile::of_journal(file, range.start, &keys, entry)?;
        for query in queries {
            if !query.probe(&mut file)?.is_empty() {
                return Some((range.clone().collect(), file.header.time));
            }
        }
        let header = file.header;
        let continued = header.rows.continued.iter().filter(|(begin, _)| open.contains(begin));
        let mut needed = BTreeSet::from_iter(continued.flat_map(|(_, it)| it.entries.clone()));
        needed.extend(header.needed.into_iter().flatten().take(FILE_ENTRIES as usize));
        Some((needed.range(range.clone()).copied().collect(), header.time))
    }
}

impl Excerpt {
    /// Adds the records of these ascending `entries`. Returns `None` if one is damaged, or if they are too large.
    fn read(&mut self, directory: &Directory, mut entries: &[u64]) -> Option<()> {
        while let Some(&first) = entries.first() {
            let left = entries.len();
            for mut commit in directory.commits_from(first) {
                self.bytes += commit.size();
                let pieces = std::mem::take(&mut commit.pieces);
                let end = commit.first + pieces.len() as u64;
                let within;
                (within, entries) = entries.split_at(entries.partition_point(|it| *it < end));
                for run in within.chunk_by(|one, next| one + 1 == *next) {
                    let offset = (run[0] - commit.first) as usize;
                    let pieces = pieces[offset..][..run.len()].to_vec();
                    pieces.iter().for_each(|it| follow(&mut self.open, it));
                    self.commits.push(Commit { first: run[0], pieces, ..commit });
                }
                if entries.first().is_none_or(|next| *next > end) || self.bytes > EXCERPT_MAX {
                    break;
                }
            }
            if entries.len() == left || self.bytes > EXCERPT_MAX {
                return None;
            }
        }
        Some(())
    }
}

fn follow(open: &mut HashSet<u64>, record: &Record) {
    if record.entry.is_of_message() && record.entry.ends_message() {
        open.remove(&record.begin);
    } else if record.entry.is_of_message() {
        open.insert(record.begin);
    }
}

/// Half of a usual segment. Beyond that, a scan is as quick.
const EXCERPT_MAX: usize = 32 << 20;
