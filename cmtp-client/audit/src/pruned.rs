//! [AUD-31] The steps of an audit before a journal's base, where the log's tiles take the place of entries.

use std::sync::Arc;

use cmtp_codec::audit::{Finding, What};
use cmtp_codec::journal::Base;
use cmtp_codec::log::Tile;

use crate::{Audit, AuditError};

impl Audit {
    /// Tells the auditor of the base, if there is one.
    pub(super) fn begin_with_base(&mut self) -> Result<(), AuditError> {
        let size = self.checkpoint.as_ref().map_or(0, |it| it.untrusted().size);
        let base = match &self.journal {
            Some(journal) => Arc::clone(journal.base()),
            None => Arc::new(self.base_of_served_log(size)?),
        };
        if base.index == 0 {
            return Ok(());
        }
        let log = self.log.as_ref().filter(|_| size >= base.index);
        let tree = log.map(|it| it.levels(base.log_start, size)).transpose()?;
        if matches!(tree, Some(None)) {
            self.auditor.find(Finding::at(base.log_start, What::Files("a tile is missing")));
        }
        let tree = tree.flatten().unwrap_or_else(|| base.edge.clone());
        self.auditor.begin_with_base(base, tree);
        if let Some(age) = self.context.known_retention {
            self.auditor.expect_retention(age);
        }
        self.pass_pruned()
    }

    /// Returns a base at the first entry that the log serves.
    fn base_of_served_log(&self, size: u64) -> Result<Base, AuditError> {
        let Some(log) = &self.log else { return Ok(Base::default()) };
        let index = log.first_entry(size)?;
        // Without these tiles, the audit starts at entry 0, and reports its bundle.
        let edge = log.levels(index, size)?.unwrap_or_default();
        Ok(Base { index: edge.size(), log_start: edge.size(), edge, ..Base::default() })
    }

    /// Moves to the next entry that is not pruned.
    pub(super) fn pass_pruned(&mut self) -> Result<(), AuditError> {
        while self.auditor.pass_pruned() && self.log.is_some() {
            self.load_tiles(self.auditor.next_index().saturating_add(Tile::FULL as u64))?;
        }
        Ok(())
    }
}
