//! Rewriting of the index file after an erasure, because removed rows stay readable in its free
//! pages.
//!
//! The new file is filled in batches while the old one serves reads. It also receives the changes
//! that are written in the meantime.

use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::index::Changes;
use crate::index::file::{IndexPosition, RowsFile, Snapshot};

/// A rewrite in progress. The new file is removed if this is dropped before the file has its final
/// name.
pub(super) struct Scrub {
    pub(super) file: RowsFile,
    /// The first key that is still to be copied.
    from: Vec<u8>,
    _unfinished: ScrubFile,
}

struct ScrubFile(PathBuf);

impl Scrub {
    pub(super) fn begin(old: &RowsFile) -> io::Result<Self> {
        let index = old.path();
        Self::remove_leftover(index);
        let unfinished = ScrubFile(index.with_file_name(NAME));
        let (file, _) = RowsFile::read(&unfinished.0, old.damage.clone())?;
        Ok(Self { file, from: Vec::new(), _unfinished: unfinished })
    }

    /// Removes the file of a rewrite that a crash interrupted.
    pub(super) fn remove_leftover(index: &Path) {
        drop(ScrubFile(index.with_file_name(NAME)));
    }

    /// Copies up to `rows` more rows. Returns `true` once all are copied.
    pub(super) fn copy(
        &mut self,
        old: &Snapshot,
        rows: usize,
        position: IndexPosition,
    ) -> io::Result<bool> {
        let part = old
            .range(&(&self.from[..]..REQUEST_KEY))?
            .take(rows)
            .collect::<io::Result<Changes>>()?;
        self.file.write(&part, position).map_err(io::Error::other)?;
        if let Some((last, _)) = part.last_key_value() {
            self.from = [last, &[0][..]].concat();
        }
        Ok(part.len() < rows)
    }
}

impl Drop for ScrubFile {
    fn drop(&mut self) {
        let _none = fs::remove_file(&self.0);
    }
}

/// Key of the row that requests a rewrite, also across a restart. It sorts after all other keys and
/// is not copied.
pub(super) const REQUEST_KEY: &[u8] = &[u8::MAX];
/// Name of the temporary file. Backups skip files with this name.
const NAME: &str = ".cmtp-index";
