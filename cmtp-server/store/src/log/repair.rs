//! Repair of damaged tiles from the journal, of which they are only a derivation.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::log::edge::Edge;
use crate::log::{LogError, TransparencyLog};

/// The end of the last repair. It is locked during one.
pub(super) type LastRepair = Mutex<Option<Instant>>;

impl TransparencyLog {
    /// [CLU-37] Compares every tile from the base to the last checkpoint with the journal, and rewrites those that
    /// differ. Blocks on the disk.
    ///
    /// # Errors
    /// [`LogError::Other`] if the journal has another root than the checkpoint. No tile changes then.
    pub fn repair(&self) -> Result<(), LogError> {
        self.repair_until(self.checkpoint().size).map(drop)
    }

    /// Like [`Self::repair`], for the tiles from the journal's base to `size`. Returns the tree of that size.
    pub(super) fn repair_until(&self, size: u64) -> Result<Edge, LogError> {
        let tree = self.checkpoint();
        let mut wrong = Vec::new();
        let edge = Edge::from_journal(&self.journal, size, |mut full| {
            full.retain(|file| !self.dir.has(file));
            wrong.extend(full.into_iter().take(REPAIRED_MAX.saturating_sub(wrong.len())));
            Ok(())
        })?;
        if edge.size() != size {
            return Err(LogError::Other { size });
        }
        if wrong.is_empty() {
            return Ok(edge);
        }
        if size < tree.size {
            // Only the checkpoint says whether the tiles or the entries are right.
            return self.repair().map(|()| edge);
        }
        if edge.root() != tree.root {
            return Err(LogError::Other { size });
        }
        tracing::warn!(files = wrong.len(), "rewriting damaged tiles of the log; check the disk");
        self.dir.write(&wrong)?;
        Ok(edge)
    }

    /// Runs `read`, and once more after a repair if the tiles are unusable. It needs none before the leaf `first`.
    pub(super) fn repairing<T>(
        &self,
        first: u64,
        read: impl Fn() -> Result<T, LogError>,
    ) -> Result<T, LogError> {
        let result = read();
        if !matches!(result, Err(LogError::Tiles { .. })) {
            return result;
        }
        let start = self.journal.base().log_start;
        if (1..start).contains(&first) {
            return Err(LogError::Pruned { start });
        }
        let mut last = self.last_repair.lock();
        if last.is_none_or(|end| end.elapsed() >= REPAIR_INTERVAL) {
            if let Err(error) = self.repair() {
                tracing::error!(%error, "cannot repair the tiles of the log");
            }
            *last = Some(Instant::now());
        }
        drop(last);
        read()
    }
}

/// Number of files that one repair holds in memory: at most 70 MB.
const REPAIRED_MAX: usize = 4_096;
/// A repair reads all entries, so requests must not start one after the other.
const REPAIR_INTERVAL: Duration = Duration::from_secs(60);
