//! [JRN-26] Keeps the catalog of the journal's segments. A row that is lost only costs time, so the file is never synced.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, OpenOptions};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use cmtp_codec::journal::{Base, KeptSegment};
use cmtp_codec::team::Naming;
use cmtp_codec::{Entry, PublicKey};
use cmtp_journal::catalog::{self, Row};
use cmtp_journal::files::{self, ENTRIES};
use cmtp_journal::{Item, Outline};
use parking_lot::Mutex;

use crate::files::private;
use crate::journal::offsets::SegmentSummary;
use crate::journal::segment::Segment;

/// The rows that were current when the journal was opened, and those made since.
#[derive(Debug)]
pub(crate) struct Catalog {
    dir: PathBuf,
    node: PublicKey,
    rows: Mutex<BTreeMap<u64, Row>>,
    /// The first entries of the segments that have no row yet.
    backlog: Mutex<BTreeSet<u64>>,
    /// The segments of kept commits, by their first entry. They have no rows.
    kept: Mutex<BTreeMap<u64, KeptState>>,
    /// Held while a row is made, so that an older one can't follow it.
    updating: Mutex<()>,
}

/// What this process knows of a segment of kept commits.
#[derive(Clone, Copy, Debug)]
struct KeptState {
    number: u64,
    is_swept: bool,
    /// Whether it may have lost keys since pruning has read it.
    is_changed: bool,
}

impl Catalog {
    /// Reads the catalog of the locked journal in `dir`, and removes its outdated rows.
    pub(crate) fn open(dir: &Path, node: PublicKey) -> Self {
        let mut rows = catalog::read(dir);
        let mut is_after_change = false;
        rows.retain(|_, row| {
            // A repair can give keys back to a message, which expires only together with its end in a later segment.
            row.is_swept &= !is_after_change;
            let is_current = row.is_current(dir);
            is_after_change |= !is_current;
            is_current
        });
        let size = fs::metadata(dir.join(catalog::NAME)).map_or(0, |it| it.len());
        if is_after_change || size != (rows.len() * Row::LENGTH) as u64 {
            rewrite(dir, &rows);
        }
        let rows = Mutex::new(rows);
        Self {
            dir: dir.to_owned(),
            node,
            rows,
            backlog: Mutex::default(),
            kept: Mutex::default(),
            updating: Mutex::default(),
        }
    }

    /// Replaces the segments before `base` by its own.
    pub(crate) fn follow(&self, base: &Base) {
        let _guard = self.updating.lock();
        let mut kept = self.kept.lock();
        let state = |segment: &KeptSegment| {
            let first = segment.span().start;
            let known = kept.get(&first).filter(|it| it.number == segment.number).copied();
            let new = KeptState { number: segment.number, is_swept: false, is_changed: true };
            (first, known.unwrap_or(new))
        };
        *kept = base.segments.iter().map(state).collect();
        self.backlog.lock().retain(|first| *first >= base.index);
        let mut rows = self.rows.lock();
        if rows.extract_if(..base.index, |_, _| true).count() > 0 {
            rewrite(&self.dir, &rows);
        }
    }

    /// Records that the segment which begins at entry `first` has lost keys.
    pub(crate) fn set_changed(&self, first: u64) {
        self.kept.lock().entry(first).and_modify(|it| it.is_changed = true);
    }

    /// Returns whether the kept commits from entry `first` on may have lost keys since the last call.
    pub(crate) fn take_change(&self, first: u64) -> bool {
        self.kept.lock().get_mut(&first).is_some_and(|it| std::mem::take(&mut it.is_changed))
    }

    /// Returns what a start needs of the segment that begins at entry `first`, unless that must be opened.
    pub(crate) fn summary(&self, first: u64) -> Option<SegmentSummary> {
        let Some(row) = self.row(first) else {
            self.backlog.lock().insert(first);
            return None;
        };
        let Row { commits, outline, .. } = row;
        let summary =
            SegmentSummary { commits, opened: Vec::new(), next: row.end(), time: outline.time };
        (!outline.opens_log()).then_some(summary)
    }

    /// Returns the entries that may be on either side of `time`. Earlier ones are not after it, and later ones are.
    pub(crate) fn entries_around(&self, time: u64) -> Range<u64> {
        let mut around = 0..u64::MAX;
        for row in self.rows.lock().values().rev() {
            if row.outline.time <= time {
                around.start = row.end();
                break;
            }
            around.end = row.end();
        }
        around
    }

    /// Returns whether nothing is left to expire in the segment that begins at entry `first`.
    pub(crate) fn is_swept(&self, first: u64) -> bool {
        let kept = self.kept.lock().get(&first).map(|it| it.is_swept);
        kept.unwrap_or_else(|| self.row(first).is_some_and(|row| row.is_swept))
    }

    /// Returns whether the file that begins at entry `first` may record an erasure.
    pub(crate) fn may_erase(&self, first: u64) -> bool {
        self.row(first).is_none_or(|row| row.outline.has_erasure())
    }

    /// Records that nothing is left to expire in the segment that begins at entry `first`.
    pub(crate) fn set_swept(&self, first: u64) {
        self.store(first, true);
    }

    /// Makes the row of a segment that was just written.
    pub(crate) fn update(&self, first: u64) {
        self.store(first, false);
    }

    /// Takes the newest segment that had no row at the start, as after an upgrade or a restore.
    pub(crate) fn take_missing(&self) -> Option<u64> {
        self.backlog.lock().pop_last()
    }

    fn row(&self, first: u64) -> Option<Row> {
        self.rows.lock().get(&first).copied()
    }

    fn store(&self, first: u64, is_swept: bool) {
        let _guard = self.updating.lock();
        if let Some(kept) = self.kept.lock().get_mut(&first) {
            kept.is_swept |= is_swept;
            return;
        }
        let current = self.row(first).filter(|row| row.is_current(&self.dir));
        let Some(mut row) = current.or_else(|| self.make_row(first)) else {
            self.rows.lock().remove(&first);
            return;
        };
        row.is_swept |= is_swept;
        let has_changed = self.rows.lock().insert(first, row) != Some(row);
        if has_changed && let Err(error) = append(&self.dir, &row.to_bytes()) {
            tracing::debug!(%error, first, "cannot add a segment to the journal's catalog");
        }
    }

    /// Returns `None` if the segment is empty, damaged or unreadable. Whoever needs it then opens it, and reports that.
    fn make_row(&self, first: u64) -> Option<Row> {
        let stamp = catalog::stamp(&self.dir, first)?;
        let segment = Segment::new(&self.dir, first);
        let SegmentSummary { commits, next, time, opened } = segment.summary().ok()?;
        let entries = fs::read(files::path(&self.dir, first, ENTRIES)).ok()?;
        let mut outline = Outline::of(&entries)?;
        if !may_name_member(&segment, &entries) {
            outline.set_without_names();
        }
        let row = Row { first, commits, outline, is_swept: false, stamp };
        let opens_log = !opened.is_empty();
        let is_sound = (row.end(), outline.time, outline.opens_log()) == (next, time, opens_log);
        (is_sound && segment.check_header(&self.node).is_ok()).then_some(row)
    }
}

/// Returns whether a segment with these `entries` has a request that names a member, or may have one that is damaged.
fn may_name_member(segment: &Segment, entries: &[u8]) -> bool {
    let is_candidate =
        |bytes| Entry::from_bytes(bytes).is_some_and(|it| Outline::may_name_member(&it));
    let candidates =
        (segment.first()..).zip(entries.as_chunks().0).filter(|(_, it)| is_candidate(it));
    let mut read = 0;
    for (index, _) in candidates {
        if index < read {
            continue;
        }
        let Ok(Some(Item::Commit(commit))) = segment.item_of(index) else { return true };
        for (index, piece) in (commit.first..).zip(&commit.pieces) {
            if Outline::may_name_member(&piece.entry)
                && (Naming::read(index, piece).is_some() || piece.has_damaged_key())
            {
                return true;
            }
            read = index + 1;
        }
    }
    false
}

fn rewrite(dir: &Path, rows: &BTreeMap<u64, Row>) {
    let _optional = fs::remove_file(dir.join(catalog::NAME));
    let _optional = append(dir, &Vec::from_iter(rows.values().flat_map(Row::to_bytes)));
}

fn append(dir: &Path, rows: &[u8]) -> io::Result<()> {
    let mut options = OpenOptions::new();
    let file =
        private(options.create(true).truncate(false).write(true)).open(dir.join(catalog::NAME))?;
    // A full disk may have left half a row.
    let size = file.metadata()?.len();
    file.write_all_at(rows, size - size % Row::LENGTH as u64)
}
