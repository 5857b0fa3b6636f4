//! Reading of a log's files (C2SP tlog-tiles) from a directory or over HTTP.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use cmtp_codec::log::{Levels, LogProof, SignedCheckpoint, Tile, parse_log_origin};
use cmtp_codec::{Digest, Entry, Receipt};

use crate::error::AuditError;
use crate::http_log::HttpLog;

/// A reader of a log's checkpoint, tiles and entry bundles.
#[derive(Clone, Debug)]
pub(crate) struct LogReader {
    number: u32,
    source: LogSource,
}

#[derive(Clone, Debug)]
enum LogSource {
    Folder(PathBuf),
    Http(HttpLog),
}

impl LogReader {
    /// Opens the highest-numbered log that has a checkpoint, in a data directory or an archive.
    pub(crate) fn in_folder(folder: &Path) -> Option<Self> {
        let logs = fs::read_dir(folder.join(LOG)).ok()?;
        let numbers = logs.filter_map(|log| log.ok()?.file_name().to_str()?.parse::<u32>().ok());
        let log = |number: u32| folder.join(LOG).join(number.to_string());
        let newest = numbers.filter(|&number| log(number).join(CHECKPOINT).exists()).max()?;
        Some(Self { number: newest, source: LogSource::Folder(log(newest)) })
    }

    /// Reads the checkpoint. Returns `None` if it is missing or invalid.
    pub(crate) fn checkpoint(&self) -> Result<Option<SignedCheckpoint>, AuditError> {
        // A mirror may add other parties' signatures.
        let bytes = self.read(CHECKPOINT, SignedCheckpoint::FOREIGN_MAX as u64)?;
        let note = bytes.and_then(|bytes| String::from_utf8(bytes).ok());
        let checkpoint = note.and_then(|note| SignedCheckpoint::parse_foreign(&note).ok());
        // [LOG-4] A checkpoint's text MUST be these three lines and no other.
        Ok(checkpoint.filter(SignedCheckpoint::is_bare))
    }

    /// Opens the log served at `url`, which ends with the log number.
    pub(crate) fn from_url(url: &str) -> Self {
        let url = url.trim_end_matches('/').trim_end_matches("/checkpoint").to_owned();
        let number = url.rsplit('/').next().and_then(|number| number.parse().ok()).unwrap_or(0);
        Self { number, source: LogSource::Http(HttpLog::new(url)) }
    }

    /// The log number.
    pub(crate) const fn number(&self) -> u32 {
        self.number
    }

    /// Reads the length-prefixed entries of a leaf tile. If a partial tile has since been filled,
    /// reads a prefix of the full one.
    pub(crate) fn bundle(&self, tile: Tile) -> Result<Option<Vec<u8>>, AuditError> {
        let max = (Tile::FULL * ENTRY) as u64;
        let mut bytes = self.read(&tile.bundle_path(), max)?;
        if bytes.is_none() && tile.width < Tile::FULL {
            bytes = self.read(&tile.full().bundle_path(), max)?;
        }
        Ok(bytes.map(|mut bytes| {
            bytes.truncate(tile.width * ENTRY);
            bytes
        }))
    }

    /// Reads the hashes of a tile. If a partial tile has since been filled, reads a prefix of the
    /// full one.
    pub(crate) fn tile(&self, tile: Tile) -> Result<Option<Vec<Digest>>, AuditError> {
        let max = (Tile::FULL * HASH) as u64;
        let mut bytes = self.read(&tile.path(), max)?;
        if bytes.is_none() && tile.width < Tile::FULL {
            bytes = self.read(&tile.full().path(), max)?;
        }
        let hashes = |bytes: Vec<u8>| {
            let (hashes, _) = bytes.as_chunks::<HASH>();
            hashes.iter().take(tile.width).copied().map(Digest).collect()
        };
        Ok(bytes.map(hashes))
    }

    /// Returns the tree of the first `leaves` of a log of `size`, from its tiles.
    pub(crate) fn levels(&self, leaves: u64, size: u64) -> Result<Option<Levels>, AuditError> {
        let mut levels = Vec::new();
        for tile in Tile::after(leaves) {
            let stored = Tile { width: tile.width_in(size), ..tile };
            let hashes = if tile.width > 0 { self.tile(stored)? } else { None };
            levels.push(Vec::from_iter(hashes.into_iter().flatten().take(tile.width)));
        }
        Ok(Levels::restore(leaves, levels))
    }

    /// [PRU-7] Returns the first entry that has a bundle, in a log of `size` entries. It is 0 if none has.
    pub(crate) fn first_entry(&self, size: u64) -> Result<u64, AuditError> {
        let full = Tile::FULL as u64;
        let has =
            |number: u64| self.bundle(Tile::of_leaf(number * full, size)).map(|it| it.is_some());
        let mut present = size.saturating_sub(1) / full;
        if present == 0 || has(0)? || !has(present)? {
            return Ok(0);
        }
        let mut missing = 0;
        while present - missing > 1 {
            let middle = missing.midpoint(present);
            if has(middle)? { present = middle } else { missing = middle }
        }
        Ok(present * full)
    }

    /// Reads a file of the log. Returns `None` if it is missing or longer than `max` bytes.
    pub(crate) fn read(&self, name: &str, max: u64) -> Result<Option<Vec<u8>>, AuditError> {
        match &self.source {
            LogSource::Http(http) => http.get(name, max),
            LogSource::Folder(folder) => {
                let path = folder.join(name);
                let read = fs::metadata(&path).and_then(|found| match found.len() > max {
                    true => Ok(None),
                    false => fs::read(&path).map(Some),
                });
                match read {
                    Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
                    read => read.map_err(|source| AuditError::Io { path, source }),
                }
            }
        }
    }
}

/// Returns an unverified inclusion proof for `receipt`, from the log in a data directory or an
/// archive. Returns `None` if that log is unreadable or does not cover the entry yet.
pub fn inclusion_proof(folder: &Path, receipt: &Receipt) -> Option<LogProof> {
    let (_, number) = parse_log_origin(&receipt.statement.log_origin)?;
    let source = LogSource::Folder(folder.join(LOG).join(number.to_string()));
    let log = LogReader { number, source };
    LogProof::from_tiles(receipt.index()?, log.checkpoint().ok()??, |tile| log.tile(tile).ok()?)
}

/// Name of the directory of logs, in a data directory and in an archive.
pub(crate) const LOG: &str = "log";
/// The file with a log's last checkpoint.
pub(crate) const CHECKPOINT: &str = "checkpoint";
const HASH: usize = 32;
/// Size of an entry in a bundle, with its two-byte length prefix.
pub(crate) const ENTRY: usize = 2 + Entry::LENGTH;
