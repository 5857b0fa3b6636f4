//! Replaces a journal's old files by the commits that are kept.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use cmtp_codec::journal::{Base, Commit, Hidden, Record};
use tokio::sync::OwnedMutexGuard;

use crate::journal::{Journal, base};

impl Journal {
    pub fn base(&self) -> Arc<Base> {
        self.store.base()
    }

    /// Waits until nothing else reads the old files one by one, or replaces them.
    pub async fn lock_upkeep(&self) -> OwnedMutexGuard<()> {
        Arc::clone(&self.store.upkeep).lock_owned().await
    }

    /// Like [`Self::lock_upkeep`], for a thread that may block.
    pub fn block_upkeep(&self) -> OwnedMutexGuard<()> {
        Arc::clone(&self.store.upkeep).blocking_lock_owned()
    }

    /// Returns whether the segment of kept commits that starts at entry `first` may have lost keys since the last call.
    pub fn take_change(&self, first: u64) -> bool {
        self.store.catalog.take_change(first)
    }

    /// Undoes [`Self::take_change`].
    pub fn set_changed(&self, first: u64) {
        self.store.catalog.set_changed(first);
    }

    /// Returns the size of the records in the segment with entry `index`, in bytes.
    pub fn segment_size(&self, index: u64) -> io::Result<u64> {
        self.store.segment(index).ok_or(io::ErrorKind::NotFound)?.0.size()
    }

    /// [PRU-3] Replaces the files with the entries `span` by one segment of the commits in `kept`. The journal then
    /// has `base`, whose segments and logs this sets.
    pub fn prune(&self, span: Range<u64>, kept: &[Range<u64>], base: &Base) -> io::Result<()> {
        // An erasure must not miss the copy of a key.
        let mut has_strays = self.store.has_strays.lock();
        *has_strays = true;
        let finish = || base::finish(&self.dir, &self.base());
        let mut finished = Ok(());
        // [JRN-20] This is how a full disk gets space again.
        let pruned = self.reserve.lend(|| {
            let written = finish().and_then(|()| self.write_base(&span, kept, base.clone()));
            finished = finish();
            written
        });
        *has_strays = finished.is_err();
        pruned.and(finished)
    }

    /// Returns whether both keys of the piece of entry `index` are destroyed.
    ///
    /// [JRN-24] A key that the disk has zeroed must not pass for such a one.
    pub fn is_destroyed(&self, index: u64, piece: &Record) -> bool {
        piece.hidden.keys == Hidden::EMPTIED.keys && self.store.check_key(index, piece).is_ok()
    }

    fn emptied(&self, mut commit: Commit) -> Commit {
        for (index, piece) in (commit.first..).zip(&mut commit.pieces) {
            if self.is_destroyed(index, piece) {
                piece.hidden = Hidden::EMPTIED;
            }
        }
        commit
    }

    fn write_base(&self, span: &Range<u64>, kept: &[Range<u64>], mut base: Base) -> io::Result<()> {
        let commits = kept.iter().flat_map(|run| {
            let mut next = run.start;
            std::iter::from_fn(move || {
                let commit = (next < run.end).then(|| self.store.read(next))?;
                next = commit.as_ref().map_or(run.end, |it| it.first + it.pieces.len() as u64);
                Some(commit.map(|it| self.emptied(it)))
            })
        });
        let old = self.base();
        let segment = base::write_kept(&self.dir, &self.node, base::next_number(&old), commits)?;
        let others = old.segments.iter().filter(|it| !span.contains(&it.span().start));
        base.segments = others.cloned().chain(segment).collect();
        base.segments.sort_by_key(|it| it.span().start);
        base.logs = self.store.logs_before(base.index);
        self.store.set_base(&self.dir, base::replace(&self.dir, &base, &self.signing())?);
        Ok(())
    }
}
