//! The transparency log of a backup.

use std::fs;
use std::path::{Path, PathBuf};

use cmtp_codec::journal::Base;
use cmtp_codec::{Digest, Mark};
use cmtp_server_core::config::LOG;
use cmtp_server_store::journal::EntryBytes;
use cmtp_server_store::log::edge::{Edge, TileFile};
use cmtp_server_store::log::{CHECKPOINT, LogDir, LogError, SignedTree, read};
use cmtp_server_store::node_keys::NodeKeys;

use crate::backup::files::{copy_file, ignore_missing};
use crate::backup::{BackupError, at};

/// The log's tree up to its last checkpoint, rebuilt from the copied entries.
pub(super) struct LogCopy {
    dir: PathBuf,
    edge: Edge,
    /// The tree of all entries, once there are more than the checkpoint has.
    beyond: Option<Edge>,
    signed: Option<SignedTree>,
}

impl LogCopy {
    /// Reads the checkpoint of log `number` in `data`. The log's files will be created under `to`.
    pub(super) fn open(
        data: &Path,
        to: &Path,
        keys: &NodeKeys,
        number: Option<u32>,
        base: &Base,
    ) -> Result<Self, BackupError> {
        let Some(number) = number else {
            return Ok(Self {
                dir: PathBuf::new(),
                edge: Edge::at(base),
                beyond: None,
                signed: None,
            });
        };
        let relative = Path::new(LOG).join(number.to_string());
        let path = data.join(&relative).join(CHECKPOINT);
        let note = fs::read_to_string(&path).map_err(at(&path))?;
        let signed = Some(read(&note, &keys.log_key(number)?)?);
        // The entries of these tiles are gone.
        let from = data.join(&relative);
        for name in LogDir::new(&from).older_tiles(base).map_err(at(&from))? {
            let path = to.join(&relative).join(&name);
            fs::create_dir_all(path.parent().unwrap_or(to)).map_err(at(&path))?;
            copy_file(&from.join(name), &path).or_else(ignore_missing)?;
        }
        Ok(Self { dir: to.join(relative), edge: Edge::at(base), beyond: None, signed })
    }

    /// Appends entries that start at index `first`, skipping those that the tree already has.
    pub(super) fn take(&mut self, first: u64, entries: &[EntryBytes]) -> Result<(), BackupError> {
        let size = self.signed.as_ref().map_or(0, |signed| signed.size);
        let mut full = Vec::new();
        for (index, entry) in (first..).zip(entries) {
            let (edge, tiles) = match index < size {
                true => (&mut self.edge, &mut full),
                false => (self.beyond.get_or_insert_with(|| self.edge.clone()), &mut Vec::new()),
            };
            if index == edge.size() {
                edge.push(entry, tiles);
            }
        }
        full.iter().try_for_each(|file| self.write(file))
    }

    /// Returns the tree of all entries, including those that no checkpoint covers.
    pub(super) fn whole(&self) -> Mark {
        let edge = self.beyond.as_ref().unwrap_or(&self.edge);
        Mark { size: edge.size(), root: Digest(edge.root().0) }
    }

    /// Verifies the tree against the checkpoint, and writes the partial tiles and the checkpoint.
    /// Returns the checkpoint's size.
    pub(super) fn finish(&self, entries: u64) -> Result<u64, BackupError> {
        let Some(SignedTree { size, root, note }) = &self.signed else { return Ok(0) };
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
