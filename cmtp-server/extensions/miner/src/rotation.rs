//! Discovery of a queue's rotated files, and tracking of the unread ones.

use std::cmp::Reverse;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

use crate::cursor::tail_hash;

/// The identity, length and modification time of a file.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize)]
pub(super) struct Stamp {
    pub(super) id: FileId,
    pub(super) length: u64,
    /// Nanoseconds since 1970.
    pub(super) modified: u64,
}

/// Identifies a file across renames. Inode numbers are reused, and device numbers may change with a
/// reboot.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize)]
pub(super) struct FileId {
    inode: u64,
    created: Option<u64>,
}

/// A file with the queue's name and a number or a date, such as `queue.1` or `queue-20261224.gz`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Rotated {
    pub(super) path: PathBuf,
    pub(super) stamp: Stamp,
    pub(super) is_compressed: bool,
    /// The part after the queue's name, without the compression extension.
    suffix: String,
}

/// A record of the rotated files that are done.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(super) struct RotationHistory {
    /// The last observed write to the live file, in nanoseconds since 1970. Older rotated files are
    /// done.
    horizon: u64,
    /// Finished files that are newer than that, and a few more.
    finished: Vec<Finished>,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
struct Finished {
    stamp: Stamp,
    /// The hash of its last bytes.
    tail: Option<String>,
}

impl Stamp {
    pub(super) fn of(file: &File) -> io::Result<Self> {
        file.metadata().map(|metadata| Self::from(&metadata))
    }
}

impl From<&Metadata> for Stamp {
    fn from(metadata: &Metadata) -> Self {
        let id = FileId { inode: metadata.ino(), created: metadata.created().ok().map(nanos) };
        Self { id, length: metadata.len(), modified: metadata.modified().map_or(0, nanos) }
    }
}

impl Rotated {
    /// Lists the rotated files of `queue`, oldest first.
    pub(super) fn list(queue: &Path) -> io::Result<Vec<Self>> {
        let names = |files: &[Self]| -> Vec<_> {
            files.iter().map(|file| (file.path.clone(), file.stamp.id)).collect()
        };
        // A listing made during a rotation can miss a file.
        let (earlier, mut files) = (Self::scan(queue)?, Self::scan(queue)?);
        if names(&earlier) != names(&files) {
            return Err(changed());
        }
        // Timestamps are coarse. Of `queue.2` and `queue.1`, the first is older.
        files.sort_by_key(|file| {
            let index = file.suffix.strip_prefix('.').filter(|_| !file.is_dated());
            (file.stamp.modified, Reverse(index.and_then(|it| it.parse::<u32>().ok())))
        });
        Ok(files)
    }

    /// Fails with [`changed`] if the file was renamed after the listing.
    pub(super) fn open(&self) -> io::Result<File> {
        match File::open(&self.path) {
            Ok(file) if Stamp::of(&file)?.id == self.stamp.id => Ok(file),
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(io::Error::new(error.kind(), format!("{}: {error}", self.path.display())))
            }
            _ => Err(changed()),
        }
    }

    /// Returns whether the name alone shows a rotation. `jobs-2` may be another queue.
    pub(super) fn has_usual_name(&self) -> bool {
        self.suffix.starts_with('.') || self.is_dated()
    }

    fn is_dated(&self) -> bool {
        self.suffix.bytes().filter(u8::is_ascii_digit).count() >= 6
    }

    fn scan(queue: &Path) -> io::Result<Vec<Self>> {
        let mut files = Vec::new();
        let target = fs::canonicalize(queue).ok().filter(|_| queue.is_symlink());
        for queue in [queue].into_iter().chain(target.as_deref()) {
            let (Some(directory), Some(name)) = (queue.parent(), queue.file_name()) else {
                continue;
            };
            let entries = match fs::read_dir(directory) {
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied => continue,
                entries => entries?,
            };
            let name = name.to_string_lossy();
            for entry in entries {
                files.extend(Self::recognize(entry?.path(), &name));
            }
        }
        files.sort_by(|one, other| one.path.cmp(&other.path));
        Ok(files)
    }

    fn recognize(path: PathBuf, queue: &str) -> Option<Self> {
        let rest = path.file_name()?.to_str()?.strip_prefix(queue)?;
        let plain = COMPRESSED.iter().find_map(|extension| rest.strip_suffix(extension));
        let suffix = plain.unwrap_or(rest).to_owned();
        let number = suffix.strip_prefix(['.', '-'])?;
        let is_number = number.starts_with(|it: char| it.is_ascii_digit())
            && number.bytes().all(|it| it.is_ascii_digit() || b".-_".contains(&it));
        let metadata = is_number.then(|| fs::metadata(&path).ok())?.filter(Metadata::is_file)?;
        let is_compressed = plain.is_some();
        Some(Self { stamp: Stamp::from(&metadata), is_compressed, suffix, path })
    }
}

impl RotationHistory {
    /// Starts a history in which all of `rotated` are done.
    pub(super) fn after(rotated: &[Rotated]) -> io::Result<Self> {
        let mut history = Self::default();
        rotated.iter().for_each(|file| history.advance(file.stamp));
        for file in rotated {
            if file.stamp.modified >= history.horizon {
                history.finish(file.stamp, file.open().ok().as_ref())?;
            }
        }
        Ok(history)
    }

    /// Returns whether the clock was set back, so that new files look older than finished ones.
    pub(super) fn is_ahead(&self) -> bool {
        self.horizon > nanos(SystemTime::now())
    }

    /// Records that no unread file is older than this one.
    pub(super) fn advance(&mut self, stamp: Stamp) {
        self.horizon = self.horizon.max(stamp.modified.min(nanos(SystemTime::now())));
        let mut spare = self.finished.len().saturating_sub(FINISHED_KEPT);
        self.finished.retain(|file| {
            let is_dropped = spare > 0 && file.stamp.modified < self.horizon;
            spare -= usize::from(is_dropped);
            !is_dropped
        });
    }

    /// Records that a file is done up to the length in `stamp`.
    pub(super) fn finish(&mut self, stamp: Stamp, file: Option<&File>) -> io::Result<()> {
        let tail = file.map(|file| tail_hash(file, stamp.length)).transpose()?.flatten();
        self.finished.retain(|file| file.stamp.id != stamp.id);
        self.finished.push(Finished { stamp, tail });
        Ok(())
    }

    pub(super) fn is_unread(&self, rotated: &Rotated) -> io::Result<bool> {
        let stamp = rotated.stamp;
        if stamp.modified < self.horizon || stamp.length == 0 {
            return Ok(false);
        }
        if rotated.is_compressed {
            // Compression keeps the time of the original.
            let is_done = |file: &Finished| file.stamp.modified == stamp.modified;
            return Ok(stamp.modified > self.horizon && !self.finished.iter().any(is_done));
        }
        for file in &self.finished {
            let is_candidate = file.stamp.id == stamp.id || file.stamp.length == stamp.length;
            if file.stamp == stamp || is_candidate && file.is_start_of(rotated)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns whether `rotated` is unread, or may be the compressed form of the last live file.
    pub(super) fn shows_rotation(&self, rotated: &Rotated) -> io::Result<bool> {
        if rotated.is_compressed {
            return Ok(rotated.stamp.modified >= self.horizon);
        }
        self.is_unread(rotated)
    }

    /// If a finished file has grown, returns its earlier length.
    pub(super) fn grew_from(&self, rotated: &Rotated) -> io::Result<Option<u64>> {
        let finished = self.finished.iter().find(|file| file.stamp.id == rotated.stamp.id);
        let Some(file) = finished.filter(|it| it.stamp.length < rotated.stamp.length) else {
            return Ok(None);
        };
        Ok((!rotated.is_compressed && file.is_start_of(rotated)?).then_some(file.stamp.length))
    }
}

impl Finished {
    fn is_start_of(&self, rotated: &Rotated) -> io::Result<bool> {
        Ok(self.tail.is_some() && tail_hash(&rotated.open()?, self.stamp.length)? == self.tail)
    }
}

/// Returns the error for files that changed during a poll. The miner then polls again.
pub(super) fn changed() -> io::Error {
    io::ErrorKind::Interrupted.into()
}

pub(super) fn nanos(time: SystemTime) -> u64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}

const COMPRESSED: [&str; 4] = [".gz", ".xz", ".bz2", ".zst"];
/// Finished files that are watched for late writes.
const FINISHED_KEPT: usize = 4;
