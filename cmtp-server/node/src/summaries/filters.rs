//! [LOK-20] The Bloom filters beside the summaries. A range without a usable one is scanned.

use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::path::PathBuf;

use cmtp_client_audit::summary::bloom::{
    self, BloomBuilder, BloomFile, BloomHeader, BloomKey, BloomQuery, Groups,
};
use cmtp_client_audit::summary::{SummaryKey, file_name};
use cmtp_journal::Item;
use cmtp_server_store::journal::Check;

use crate::summaries::Summaries;

/// The result of a query in one filter.
pub struct Probed {
    pub range: Range<u64>,
    pub header: BloomHeader,
    /// The groups that may have a match.
    pub groups: Groups,
}

/// The state of a range after [`Summaries::refresh`].
#[derive(Clone, Copy, Default)]
pub struct Refreshed {
    /// Whether it has a new filter.
    pub is_new: bool,
    /// Whether its filter lacks calls that may end soon.
    pub is_provisional: bool,
}

impl Summaries {
    /// Probes the filter of the entry `index`, if that has one which ends within the first `entries`.
    pub fn probe(&self, index: u64, entries: u64, query: &mut BloomQuery) -> Option<Probed> {
        let range = self.stored_range(index).filter(|it| it.end <= entries)?;
        if let Some(mut filter) = self.filter(&range) {
            if let Some(groups) = query.probe(&mut filter) {
                return Some(Probed { range, header: filter.header, groups });
            }
            // A page is damaged, which a refresh would not notice.
            let _gone = fs::remove_file(self.filter_path(&range));
        }
        self.journal.filter_keys().missed();
        None
    }

    /// Returns the number of entries that could have a filter, and have none in use.
    pub(crate) fn filter_lag(&self) -> u64 {
        let end = self.range_of(self.journal.durable()).start;
        end.saturating_sub(self.journal.base().index + self.journal.filter_keys().covered())
    }

    /// Opens the filter of a [`Self::stored_range`], unless it is missing or of no use.
    fn filter(&self, range: &Range<u64>) -> Option<BloomFile<File>> {
        let open = || File::open(self.filter_path(range)).ok();
        let known = self.journal.filter_keys().get(range).map(BloomKey);
        if let Some(filter) = known.and_then(|key| BloomFile::open(open()?, &key)) {
            return Some(filter);
        }
        self.journal.filter_keys().remove(range);
        let file = open()?;
        let erasures = self.journal.erasures();
        let record_keys = self.journal.record_keys(range.clone()).ok()?;
        let entry = |index| self.entry(index).ok().map(Vec::from);
        let (filter, key) = BloomFile::of_journal(file, range.start, &record_keys, entry)?;
        self.journal.filter_keys().insert(range, key.0, erasures);
        Some(filter)
    }

    /// Writes the summary and the filter of a [`Self::stored_range`], unless it has usable ones.
    pub fn refresh(&self, range: Range<u64>) -> io::Result<Refreshed> {
        let summary = File::open(self.directory.join(file_name(&range)));
        // Both have the same record keys.
        match self.filter(&range).filter(|_| summary.is_ok_and(SummaryKey::has_magic)) {
            Some(it) => Ok(Refreshed { is_new: false, is_provisional: it.header.is_provisional }),
            None => self.rebuild(range),
        }
    }

    /// Writes the summary and the filter of a [`Self::stored_range`], unless it has damage.
    pub fn rebuild(&self, range: Range<u64>) -> io::Result<Refreshed> {
        let mut builder = BloomBuilder::new(range.clone());
        let (block, is_intact) = self.build(range.clone(), |at, it| builder.push(at, it))?;
        if !is_intact {
            return Ok(Refreshed::default());
        }
        let is_provisional = self.follow_calls(range.end, &mut builder)?;
        if let Some(file) = builder.finish(block.rows, is_provisional) {
            self.store(&self.filter_path(&range), &file);
        }
        // The first search then need not hash the keys.
        let is_new = self.filter(&range).is_some();
        Ok(Refreshed { is_new, is_provisional: is_new && is_provisional })
    }

    /// Passes the records from the entry `next` on to `builder`. Returns whether it wants more than the journal has.
    fn follow_calls(&self, mut next: u64, builder: &mut BloomBuilder) -> io::Result<bool> {
        let durable = self.journal.durable();
        while builder.wants(next) && next < durable {
            let Item::Commit(commit) = self.journal.item(next, Check::Checksum)? else {
                return Ok(false);
            };
            for (index, record) in (commit.first..).zip(&commit.pieces) {
                if index == next && builder.wants(next) {
                    builder.push(index, record);
                    next += 1;
                }
            }
        }
        Ok(builder.wants(next))
    }

    fn filter_path(&self, range: &Range<u64>) -> PathBuf {
        self.directory.join(bloom::file_name(range))
    }
}
