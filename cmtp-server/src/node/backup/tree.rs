//! The copy's transparency log.

use std::fs;
use std::path::{Path, PathBuf};

use crate::config::LOG;
use crate::node::backup::{BackupError, at};
use crate::node_keys::NodeKeys;
use crate::storage::journal::EntryBytes;
use crate::storage::log::edge::{Edge, TileFile};
use crate::storage::log::{CHECKPOINT, Checkpointed, LogError, read};

/// The log's tree, made anew of the entries that are copied, up to its last checkpoint.
pub(super) struct LogCopy {
    dir: PathBuf,
    edge: Edge,
    signed: Option<Checkpointed>,
}

impl LogCopy {
    /// That of the log `number` of the node whose data are in `data`; its files are made below `to`.
    pub(super) fn open(
        data: &Path,
        to: &Path,
        keys: &NodeKeys,
        number: Option<u32>,
    ) -> Result<Self, BackupError> {
        let Some(number) = number else {
            return Ok(Self { dir: PathBuf::new(), edge: Edge::default(), signed: None });
        };
        let relative = Path::new(LOG).join(number.to_string());
        let path = data.join(&relative).join(CHECKPOINT);
        let note = fs::read_to_string(&path).map_err(at(&path))?;
        let signed = Some(read(&note, &keys.log_key(number)?)?);
        Ok(Self { dir: to.join(relative), edge: Edge::default(), signed })
    }

    /// Takes entries, the first of which has the index `first`; those that it has are passed over.
    pub(super) fn take(&mut self, first: u64, entries: &[EntryBytes]) -> Result<(), BackupError> {
        let size = self.signed.as_ref().map_or(0, |signed| signed.size);
        let mut full = Vec::new();
        for (index, entry) in (first..).zip(entries) {
            if index == self.edge.size() && index < size {
                self.edge.push(entry, &mut full);
            }
        }
        full.iter().try_for_each(|file| self.write(file))
    }

    /// Writes what is not full, and the checkpoint, where it is of these entries; its size is given back.
    pub(super) fn finish(&self, entries: u64) -> Result<u64, BackupError> {
        let Some(Checkpointed { size, root, note }) = &self.signed else { return Ok(0) };
        if entries < *size {
            return Err(LogError::Smaller { size: *size, entries }.into());
        }
        if self.edge.root() != *root {
            return Err(LogError::Other { size: *size }.into());
        }
        self.edge.partial().iter().try_for_each(|file| self.write(file))?;
        let path = self.dir.join(CHECKPOINT);
        fs::create_dir_all(&self.dir).map_err(at(&self.dir))?;
        fs::write(&path, note.as_bytes()).map_err(at(&path))?;
        Ok(*size)
    }

    fn write(&self, file: &TileFile) -> Result<(), BackupError> {
        let path = self.dir.join(file.name.path());
        let written = fs::create_dir_all(path.parent().unwrap_or(&self.dir))
            .and_then(|()| fs::write(&path, &file.data));
        written.map_err(at(&path))
    }
}
