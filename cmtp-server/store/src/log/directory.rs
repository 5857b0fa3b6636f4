//! The log's files. Each is complete once it has its final name, and durable before a checkpoint
//! depends on it.

use std::collections::BTreeSet;
use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind, Write};
use std::ops::Range;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use cmtp_codec::Digest;
use cmtp_codec::log::{Tile, read_bundle};
use data_encoding::HEXLOWER;
use tlog_tiles::TileReader;
use tlog_tiles::tlog::{Error, HASH_SIZE};

use crate::journal::EntryBytes;
use crate::log::edge::TileFile;

/// The directory of one log, `DATA/log/NUMBER`. Its contents can be served as static files.
#[derive(Clone, Debug)]
pub struct LogDir(PathBuf);

impl LogDir {
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self(path.into())
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }

    /// Writes tiles and entry bundles. A full one replaces its partial versions.
    pub fn write(&self, files: &[TileFile]) -> io::Result<()> {
        let mut dirs = BTreeSet::new();
        for file in files {
            let path = self.0.join(file.name.path());
            let dir = path.parent().unwrap_or(&self.0);
            if dirs.insert(dir.to_owned()) {
                create_dirs(dir)?;
            }
            write_public(&path, &file.data)?;
        }
        dirs.iter().try_for_each(|dir| File::open(dir)?.sync_all())?;
        let mut partials = files.iter().filter_map(|file| file.name.partial_dir());
        partials.try_for_each(|dir| match fs::remove_dir_all(self.0.join(dir)) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        })
    }

    /// Whether `file` is stored with exactly its data.
    pub fn has(&self, file: &TileFile) -> bool {
        fs::read(self.0.join(file.name.path())).is_ok_and(|data| data == file.data)
    }

    /// Reads the last checkpoint, if any.
    pub(crate) fn checkpoint(&self) -> io::Result<Option<String>> {
        match fs::read_to_string(self.0.join(CHECKPOINT)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            read => read.map(Some),
        }
    }

    pub fn write_checkpoint(&self, note: &str) -> io::Result<()> {
        create_dirs(&self.0)?;
        write_public(&self.0.join(CHECKPOINT), note.as_bytes())?;
        File::open(&self.0)?.sync_all()
    }

    /// Returns the directory of another log of the same node.
    pub(crate) fn sibling(&self, number: u32) -> Self {
        Self(self.0.with_file_name(number.to_string()))
    }

    /// Lists the tree sizes that name the files of a subdirectory, in ascending order.
    pub(crate) fn sizes(&self, subdirectory: &str) -> io::Result<Vec<u64>> {
        let entries = match fs::read_dir(self.0.join(subdirectory)) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let mut sizes = Vec::new();
        for entry in entries {
            sizes.extend(entry?.file_name().to_str().and_then(|name| name.parse::<u64>().ok()));
        }
        sizes.sort_unstable();
        Ok(sizes)
    }

    /// Returns the path of a file in a subdirectory.
    pub(crate) fn file(&self, subdirectory: &str, name: impl ToString) -> PathBuf {
        self.0.join(subdirectory).join(name.to_string())
    }

    /// Durably writes a file in a subdirectory.
    pub(crate) fn write_file(
        &self,
        subdirectory: &str,
        name: impl ToString,
        bytes: &[u8],
    ) -> io::Result<()> {
        create_dirs(&self.0.join(subdirectory))?;
        write_public(&self.file(subdirectory, name), bytes)?;
        File::open(self.0.join(subdirectory))?.sync_all()
    }

    /// Reads `entries` from the bundles of the checkpoint of `size`. They are not verified.
    pub fn entries(&self, size: u64, entries: Range<u64>) -> Option<Vec<EntryBytes>> {
        let mut found = Vec::new();
        let mut next = entries.start;
        while next < entries.end {
            let tile = Tile::of_leaf(next, size);
            let read = |tile: Tile| fs::read(self.0.join(tile.bundle_path()));
            let bundle = read_bundle(&read(tile).or_else(|_filled| read(tile.full())).ok()?)?;
            let rest =
                bundle.get((next % Tile::FULL as u64) as usize..).filter(|it| !it.is_empty())?;
            found.extend(rest.iter().zip(next..entries.end).map(|(entry, _)| *entry));
            next = entries.start + found.len() as u64;
        }
        Some(found)
    }

    /// Reads a tile's hashes. For a partial tile that has since been filled, reads the start of the
    /// full one.
    pub fn read(&self, tile: Tile) -> io::Result<Vec<u8>> {
        let exact = fs::read(self.0.join(tile.path()));
        let mut data = match exact {
            Err(error) if error.kind() == ErrorKind::NotFound && tile.width < Tile::FULL => {
                fs::read(self.0.join(tile.full().path()))?
            }
            read => read?,
        };
        data.truncate(tile.width * HASH_SIZE);
        Ok(data)
    }
}

impl TileReader for LogDir {
    fn height(&self) -> u8 {
        HEIGHT
    }

    fn read_tiles(&self, tiles: &[tlog_tiles::Tile]) -> Result<Vec<Vec<u8>>, Error> {
        let read = |tile: &tlog_tiles::Tile| {
            let (level, number, width) = (tile.level(), tile.level_index(), tile.width() as usize);
            let tile = Tile { level, number, width };
            self.read(tile)
                .map_err(|error| Error::InvalidInput(format!("{}: {error}", tile.path())))
        };
        tiles.iter().map(read).collect()
    }

    /// Does nothing: the tiles were read from disk.
    fn save_tiles(&self, _tiles: &[tlog_tiles::Tile], _data: &[Vec<u8>]) {}
}

/// Returns a log's name in a witness's URLs and files: the SHA-256 of its origin.
pub fn log_name(origin: &str) -> String {
    HEXLOWER.encode(&Digest::of(origin.as_bytes()).0)
}

/// Writes a file atomically. Its name is durable once its directory is synced.
///
/// The file is world-readable as far as the umask allows, because a web server runs as another
/// user.
fn write_public(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let dir = path.parent().unwrap_or(Path::new("."));
    let mut file = tempfile::Builder::new()
        .prefix(".cmtp-")
        .permissions(Permissions::from_mode(0o644))
        .tempfile_in(dir)?;
    file.write_all(bytes)?;
    file.as_file().sync_all()?;
    file.persist(path).map(drop).map_err(|failed| failed.error)
}

/// Durably creates a directory and its parents.
fn create_dirs(dir: &Path) -> io::Result<()> {
    if dir.is_dir() {
        return Ok(());
    }
    let Some(parent) = dir.parent() else { return Ok(()) };
    create_dirs(parent)?;
    match fs::create_dir(dir) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
        _ => File::open(parent)?.sync_all(),
    }
}

/// Number of tree levels in one tile.
const HEIGHT: u8 = 8;
/// The subdirectories with earlier checkpoints: those with cosignatures that later ones lack, those
/// of marks, and those with timestamps.
pub const KEPT_CHECKPOINTS: [&str; 3] = [COSIGNED, MARKS, STAMPS];
pub(crate) const COSIGNED: &str = "cosigned";
pub(crate) const MARKS: &str = "marks";
pub(crate) const STAMPS: &str = "stamps";
/// Name of the file that holds the last checkpoint.
pub const CHECKPOINT: &str = "checkpoint";
