//! One node's journal, on the disk or in the fleet's archive. Everything here blocks.

use std::collections::HashMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cmtp_client_audit::archive::ArchiveError;
use cmtp_client_audit::summary::bloom::{BloomQuery, ErasedCalls};
use cmtp_client_door::Problem;
use cmtp_codec::journal::Commit;
use cmtp_journal::Item;
use cmtp_server_node::summaries::{ArchivedSummaries, Block, Probed, Summaries};
use cmtp_server_store::journal::Check;
use parking_lot::Mutex;

/// A journal whose calls a look shows.
#[derive(Clone)]
pub(super) struct Source {
    /// The node's number in its fleet.
    pub(super) node: Option<u32>,
    store: Store,
}

#[derive(Clone)]
enum Store {
    Own(Summaries),
    Archive(Arc<Mutex<ArchivedSummaries>>),
}

/// The result of [`Source::last_matching`].
pub(super) struct Narrowed {
    pub(super) block: Block,
    /// The number of erased calls that were left out. If there are any, the block has no calls.
    pub(super) erased: u64,
    /// A time that no call of the block's range exceeds.
    pub(super) until: u64,
    /// The calls that lack the text in all that can be read of them, by their first entry, with the reason.
    pub(super) unsearched: HashMap<u64, String>,
}

/// The reason that a journal can't be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReadError {
    #[error("can't read the journal: {0}")]
    Own(#[from] io::Error),
    #[error("can't read the calls of the fleet's other nodes from their archive")]
    Archive(#[from] ArchiveError),
}

impl Source {
    pub(super) const fn own(summaries: Summaries, node: Option<u32>) -> Self {
        Self { node, store: Store::Own(summaries) }
    }

    pub(super) fn archived(summaries: ArchivedSummaries, node: u32) -> Self {
        Self { node: Some(node), store: Store::Archive(Arc::new(Mutex::new(summaries))) }
    }

    pub(super) const fn is_own(&self) -> bool {
        matches!(self.store, Store::Own(_))
    }

    /// Returns the number of entries. For an archive, that changes only in [`Self::grow`].
    pub(super) fn entries(&self) -> u64 {
        match &self.store {
            Store::Own(it) => it.journal.durable(),
            Store::Archive(it) => it.lock().entries(),
        }
    }

    pub(super) fn grow(&self) -> Result<(), ReadError> {
        if let Store::Archive(it) = &self.store {
            it.lock().grow()?;
        }
        Ok(())
    }

    /// [LOK-11] Returns whether rows that were read at `time` must be read again. An erasure in an archive
    /// gives no sign.
    pub(super) fn has_outdated(&self, time: Instant) -> bool {
        !self.is_own() && time.elapsed() > ARCHIVED_ROWS_LIFETIME
    }

    /// Returns a number of entries that includes all those until `time`.
    pub(super) fn entries_until(&self, time: u64) -> Result<u64, ReadError> {
        Ok(match &self.store {
            Store::Own(it) => it.journal.last_until(time)?.map_or(0, |it| it.index + 1),
            Store::Archive(it) => it.lock().entries_until(time)?,
        })
    }

    /// Returns a number of entries that includes none after `time`.
    pub(super) fn entries_before_block(&self, time: u64) -> Result<u64, ReadError> {
        Ok(match (&self.store, self.entries_until(time)?) {
            (Store::Archive(it), end @ 1..) => it.lock().range_of(end - 1)?.start,
            (_, entries) => entries,
        })
    }

    /// Returns rows that include the last of `range`, which must not be empty. They may exceed it at both ends.
    pub(super) fn around_end(&self, range: Range<u64>) -> Result<Block, ReadError> {
        match &self.store {
            Store::Own(_) => self.last_of(range),
            Store::Archive(it) => {
                let end = it.lock().range_of(range.end - 1)?.end;
                self.last_of(range.start..end)
            }
        }
    }

    /// Returns the last rows of `range`, which must not be empty. They may begin before it.
    pub(super) fn last_of(&self, range: Range<u64>) -> Result<Block, ReadError> {
        Ok(match &self.store {
            Store::Own(it) => it.last_of(range)?,
            Store::Archive(it) => {
                let mut archive = it.lock();
                let start = archive.range_of(range.end - 1)?.start;
                archive.load(start..range.end)?
            }
        })
    }

    /// Like [`Self::around_end`], but without most calls that fail `query`. Returns `None` unless there is a filter
    /// within the first `entries`. It may leave out erased calls too, if `count_erased` counts them.
    pub(super) fn last_matching(
        &self,
        left: &Range<u64>,
        entries: u64,
        query: &mut BloomQuery,
        count_erased: impl FnOnce(ErasedCalls) -> Option<u64>,
    ) -> Result<Option<Narrowed>, ReadError> {
        let Store::Own(summaries) = &self.store else { return Ok(None) };
        let probed = (!query.is_empty()).then(|| summaries.probe(left.end - 1, entries, query));
        let Some(Probed { range, header, groups }) = probed.flatten() else { return Ok(None) };
        let until = header.time;
        let unsearched = header.unsearched(&range, groups).map(|(at, why)| (at, why.to_owned()));
        let unsearched = unsearched.collect();
        // The next page may start within a range that has calls, or within any range in a fleet.
        let is_whole = left.start <= range.start && left.end == range.end;
        let can_count = is_whole && header.rows.calls.is_empty() && self.node.is_none();
        let erased = match header.erased {
            Some(erased) => can_count.then(|| count_erased(erased)).flatten(),
            None => Some(0),
        };
        if let Some(erased) = erased.filter(|_| groups.is_empty()) {
            let block = Block { range, rows: header.rows };
            return Ok(Some(Narrowed { block, erased, until, unsearched }));
        }
        let mut block = summaries.load(range.clone())?;
        block.rows.calls.retain(|row| header.must_decide(row, &range, groups));
        Ok(Some(Narrowed { block, erased: 0, until, unsearched }))
    }

    /// Returns the first rows of `range`, which must not be empty.
    pub(super) fn first_of(&self, range: Range<u64>) -> Result<Block, ReadError> {
        Ok(match &self.store {
            Store::Own(it) => it.first_of(range)?,
            Store::Archive(it) => {
                let mut archive = it.lock();
                let end = archive.range_of(range.start)?.end;
                archive.load(range.start..end.min(range.end))?
            }
        })
    }

    /// Returns about `bytes` of commits from the entry `index` on, if they can be read at once.
    pub(super) fn commits_from(&self, index: u64, bytes: usize) -> Vec<Commit> {
        match &self.store {
            Store::Own(it) => it.journal.commits_from(index, bytes),
            Store::Archive(_) => Vec::new(),
        }
    }

    pub(super) fn commit(&self, index: u64) -> Result<Arc<Commit>, ReadError> {
        Ok(match &self.store {
            Store::Own(it) => Arc::new(match it.journal.item(index, Check::Checksum)? {
                Item::Commit(commit) => commit,
                // [JRN-24] The search then lists the call as one that it could not search.
                Item::Gap(gap) => gap.stand_in().ok_or_else(|| io::Error::from(gap.damage))?,
            }),
            Store::Archive(it) => it.lock().commit(index)?,
        })
    }
}

impl From<Block> for Narrowed {
    fn from(block: Block) -> Self {
        Self { block, erased: 0, until: u64::MAX, unsearched: HashMap::new() }
    }
}

impl ReadError {
    /// Returns whether only one node's archive is affected.
    pub(super) const fn is_damage(&self) -> bool {
        matches!(self, Self::Archive(error) if error.is_unreadable())
    }
}

impl From<ReadError> for Problem {
    fn from(error: ReadError) -> Self {
        // A customer need not learn the bucket's name.
        if let ReadError::Archive(cause) = &error {
            tracing::warn!(error = %cause, "the console can't read the fleet's archive");
        }
        Self::unavailable(error.to_string())
    }
}

pub(super) fn unreadable(error: io::Error) -> Problem {
    ReadError::Own(error).into()
}

const ARCHIVED_ROWS_LIFETIME: Duration = Duration::from_secs(10);
