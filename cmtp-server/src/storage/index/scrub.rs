//! A new file for the index after an erasure: removed rows stay readable in the free pages of the old one.
//!
//! It is filled a part at a time while the old one serves, and takes what is written meanwhile, too.

use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::storage::index::Changes;
use crate::storage::index::file::{Position, RowsFile, Snapshot};

/// The new file; dropped before it has its name, it is removed.
pub(super) struct Scrub {
    pub(super) file: RowsFile,
    /// The key from which on rows are still to be copied.
    from: Vec<u8>,
    _unfinished: Unfinished,
}

struct Unfinished(PathBuf);

impl Scrub {
    pub(super) fn begin(old: &RowsFile) -> io::Result<Self> {
        let index = old.path();
        Self::remove_leftover(index);
        let unfinished = Unfinished(index.with_file_name(NAME));
        let (file, _) = RowsFile::read(&unfinished.0, old.damage.clone())?;
        Ok(Self { file, from: Vec::new(), _unfinished: unfinished })
    }

    /// Removes what a crash left.
    pub(super) fn remove_leftover(index: &Path) {
        drop(Unfinished(index.with_file_name(NAME)));
    }

    /// Copies so many more rows, and says whether these were the last.
    pub(super) fn copy(
        &mut self,
        old: &Snapshot,
        rows: usize,
        position: Position,
    ) -> io::Result<bool> {
        let part =
            old.range(&(&self.from[..]..WANTED))?.take(rows).collect::<io::Result<Changes>>()?;
        self.file.write(&part, position)?;
        if let Some((last, _)) = part.last_key_value() {
            self.from = [last, &[0][..]].concat();
        }
        Ok(part.len() < rows)
    }
}

impl Drop for Unfinished {
    fn drop(&mut self) {
        let _none = fs::remove_file(&self.0);
    }
}

/// The row that asks for it, also of the next start. It stands behind all others, and is not copied.
pub(super) const WANTED: &[u8] = &[u8::MAX];
/// Backups leave out what is called so.
const NAME: &str = ".cmtp-index";
