//! One file of the write-ahead log (WAL): a header followed by commits. See
//! `cmtp-spec/spec/17-journal.md`.
//!
//! Small commits overwrite a file of zeros, through the page cache. Large ones go directly to a file that is only
//! preallocated. [`Fill`] has the reasons.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use cmtp_base::files::sync_parent;
use cmtp_base::platform;
use cmtp_codec::PublicKey;
use cmtp_codec::journal::{Commit, HEADER, header};
use cmtp_spec::JournalMode;

use crate::files::{allocate, fill_with_zeros, private, write_zeros};
use crate::journal::direct::{BLOCK, DirectWriter};
use crate::journal::log_file::LogFile;

/// The file that commits are appended to.
pub(crate) struct Wal<F> {
    file: F,
    /// Offset of the next commit.
    end: u64,
    /// Offset up to which the file is known to be durable.
    durable: u64,
    /// Preallocated size of the file in bytes.
    size: u64,
    /// Offset up to which write-back has been started.
    hinted: u64,
    /// Number of commits of mode `wal` written to space that may be only preallocated, or `None` if
    /// the file was filled with zeros.
    slow_commits: Option<u64>,
    /// Number of commits appended since the file was opened.
    commits: u64,
    /// The last request for the next file.
    requested: Option<Fill>,
    /// Whether the file counts as full, regardless of its free space.
    is_closed: bool,
    /// The encoding buffer. It is reused, because allocating costs more than encoding.
    buffer: Vec<u8>,
    /// `None` until the first large commit.
    direct: Option<DirectWriter<F>>,
    /// The commits that have bypassed the page cache.
    uncached: Vec<Range<u64>>,
}

/// A WAL file that takes no more commits.
pub(crate) struct FullWal {
    /// Index of its first entry.
    pub(crate) first: u64,
    /// The commits that are known not to be in the page cache, in ascending order.
    pub(crate) uncached: Vec<Range<u64>>,
}

impl<F: LogFile> Wal<F> {
    /// Resumes a file at offset `end`, up to which it is durable.
    pub(crate) const fn new(file: F, end: u64, size: u64) -> Self {
        Self {
            file,
            end,
            durable: end,
            size,
            hinted: end,
            slow_commits: Some(0),
            commits: 0,
            requested: None,
            is_closed: false,
            buffer: Vec::new(),
            direct: None,
            uncached: Vec::new(),
        }
    }

    /// Records that the whole file was filled with zeros.
    pub(crate) const fn set_zeroed(&mut self) {
        self.slow_commits = None;
    }

    /// Returns whether there were enough slow syncs that switching to a zeroed [`Spare`] pays off.
    pub(crate) fn is_slow(&self) -> bool {
        self.slow_commits >= Some(SLOW_COMMITS) && self.commit_bytes() < LARGE
    }

    /// Returns the kind of [`Spare`] to prepare after a commit of `mode`, if that is due and was not requested yet.
    pub(crate) fn request_spare(&mut self, mode: JournalMode) -> Option<Fill> {
        let wanted = Some(Fill::for_commits(mode, self.commit_bytes()));
        let is_due = self.end > self.size / 2 || self.is_slow();
        if !is_due || wanted <= self.requested {
            return None;
        }
        self.requested = wanted;
        wanted
    }

    /// Returns about the mean size of a commit.
    fn commit_bytes(&self) -> u64 {
        self.end / self.commits.max(1)
    }

    /// Closes the file, which starts at entry `first`.
    pub(crate) fn into_full(self, first: u64) -> FullWal {
        FullWal { first, uncached: self.uncached }
    }

    /// Marks the file as full.
    pub(crate) const fn close_early(&mut self) {
        self.is_closed = true;
    }

    /// Returns the file's capacity in bytes.
    pub(crate) const fn size(&self) -> u64 {
        self.size
    }

    /// Returns the remaining capacity in bytes.
    pub(crate) const fn remaining(&self) -> u64 {
        self.size.saturating_sub(self.end)
    }

    /// Returns whether a commit of `size` bytes needs a new file. A commit that fits in no file
    /// gets one of its own.
    pub(crate) const fn is_full_for(&self, size: usize) -> bool {
        (self.is_closed || self.end + size as u64 > self.size) && self.end > HEADER as u64
    }

    /// Appends a commit without syncing, and returns its start and end offsets.
    ///
    /// # Errors
    /// If the write fails. The next commit is then written at the same offset.
    pub(crate) fn append(&mut self, commit: &mut Commit) -> io::Result<(u64, u64)> {
        commit.durable = self.durable;
        let mut parts = commit.encode_vectored(&mut self.buffer);
        let size: usize = parts.iter().map(|part| part.len()).sum();
        let start = self.end;
        // A zeroed file is in the page cache already. A direct write blocks, which pays off only before a sync.
        if size as u64 >= LARGE && commit.mode == JournalMode::WAL && self.slow_commits.is_some() {
            let direct = self.direct.get_or_insert_with(|| DirectWriter::new(&self.file));
            direct.seek(start);
            parts.iter().try_for_each(|part| direct.write(&self.file, part))?;
            direct.flush(&self.file)?;
            self.uncached.push(start..direct.written());
        } else {
            self.file.write_vectored(&mut parts, start)?;
        }
        self.end += size as u64;
        self.commits += 1;
        if let Some(commits) = &mut self.slow_commits {
            *commits += u64::from(commit.mode == JournalMode::WAL);
        }
        if self.end - self.hinted >= WRITE_BACK {
            // Leave little work for the next sync, which every submitter waits for.
            self.file.begin_write_back(self.hinted..self.end);
            self.hinted = self.end;
        }
        // Release the memory of a rare large commit.
        self.buffer.shrink_to(BUFFER);
        Ok((start, self.end))
    }

    /// Makes all appended commits durable.
    ///
    /// # Errors
    /// If the sync fails. Nothing in the file can be relied on after that.
    pub(crate) fn sync(&mut self) -> io::Result<()> {
        if self.durable < self.end {
            self.file.sync()?;
            self.durable = self.end;
            // A hint would now drop these pages from the cache, before the mover has read them.
            self.hinted = self.end;
        }
        Ok(())
    }

    /// Returns whether any appended commit is not yet durable.
    pub(crate) const fn is_dirty(&self) -> bool {
        self.durable < self.end
    }
}

impl Wal<File> {
    /// Grows the preallocated size to `size` bytes.
    pub(crate) fn grow(&mut self, size: u64) -> io::Result<()> {
        // The new size must be durable before a commit relies on it.
        let grown = allocate(&self.file, self.size..size).and_then(|()| self.file.sync_all());
        match &grown {
            Ok(()) => self.size = size,
            // A partial allocation only wastes scarce space.
            Err(_) => self.file.set_len(self.size)?,
        }
        grown
    }
}

/// Creates a WAL file of `size` bytes that starts at entry `first`.
///
/// The space is preallocated, so that no later write finds the disk full or changes the file's
/// size.
pub(crate) fn create(path: &Path, node: &PublicKey, first: u64, size: u64) -> io::Result<File> {
    let unfinished = path.with_extension(UNFINISHED);
    let mut options = OpenOptions::new();
    options.create(true).truncate(true).read(true).write(true);
    let file = private(&mut options).open(&unfinished)?;
    let created = allocate(&file, 0..size)
        .and_then(|()| file.write_all_at(&header(node, first), 0))
        .and_then(|()| file.sync_all())
        .and_then(|()| fs::rename(&unfinished, path))
        .and_then(|()| sync_parent(path));
    if created.is_err() {
        // A partial allocation only wastes scarce space.
        let _gone = fs::remove_file(&unfinished);
    }
    created.map(|()| file)
}

/// The next WAL file, prepared in advance because creating one takes longer than a caller should
/// wait.
#[derive(Debug)]
pub(crate) struct Spare {
    file: File,
    path: PathBuf,
    pub(crate) size: u64,
    /// Whether the file was filled with zeros.
    pub(crate) is_zeroed: bool,
}

/// The preparation of a [`Spare`], which reads as zeros in either case.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fill {
    /// Only preallocated, like a file that is created on demand. Zeros would be a third of all disk writes, and
    /// gain little if syncs are rare, or if no request waits for them.
    Blank,
    /// Overwritten with zeros. A sync then needs no update of file system metadata. It takes about half as long, and
    /// does not wait for a kernel worker, which can be queued after a busy thread for a whole tick.
    Zeros,
}

impl Fill {
    /// Returns the fill for commits of this mode and mean size.
    pub(crate) fn for_commits(mode: JournalMode, commit_bytes: u64) -> Self {
        if mode != JournalMode::ASYNC && commit_bytes < LARGE { Self::Zeros } else { Self::Blank }
    }
}

/// A WAL file that has been moved.
#[derive(Clone, Copy)]
pub(crate) struct OldFile<'a> {
    pub(crate) path: &'a Path,
    /// The mean size of its commits.
    pub(crate) commit_bytes: u64,
    /// Ranges with keys, which are overwritten even for a blank spare.
    pub(crate) keys: &'a [Range<u64>],
}

impl Spare {
    /// Creates a spare of `size` bytes, or returns `None` unless the disk has much more than that
    /// free. Reuses `old`, an obsolete WAL file, if given.
    pub(crate) fn create(
        dir: &Path,
        size: u64,
        old: Option<OldFile<'_>>,
        fill: Fill,
    ) -> io::Result<Option<Self>> {
        let disk = rustix::fs::statvfs(dir)?;
        if disk.f_bavail.saturating_mul(disk.f_frsize) < size.saturating_mul(SPARE_SHARE) {
            return Ok(None);
        }
        // Use a unique name: the previous spare may be about to become the current WAL file.
        let number = SPARES_CREATED.fetch_add(1, Ordering::Relaxed);
        let path = dir.join(format!("spare-{number}")).with_extension(UNFINISHED);
        if let Some(old) = old {
            // Overwriting the old blocks is faster than freeing them and allocating new ones.
            fs::rename(old.path, &path)?;
            sync_parent(&path)?;
        }
        let mut options = OpenOptions::new();
        options.create(true).truncate(false).read(true).write(true);
        let file = private(&mut options).open(&path)?;
        Self { file, path, size, is_zeroed: false }.prepare(old, fill).map(Some)
    }

    /// Fills the file, which was `old` if given. Removes it if that fails.
    pub(crate) fn prepare(self, old: Option<OldFile<'_>>, fill: Fill) -> io::Result<Self> {
        let Self { file, path, size, .. } = self;
        // [ERA-3] Blanking leaves the old bytes on the disk.
        let is_blank = fill == Fill::Blank
            && old.is_none_or(|old| overwrite_blocks(&file, old.keys).is_ok())
            && platform::blank(&file, size);
        let step = background_step(old.map_or(0, |old| old.commit_bytes));
        let filled = if is_blank { Ok(()) } else { write_zeros(&file, 0..size, step) };
        let filled = filled.and_then(|()| file.set_len(size)).and_then(|()| file.sync_all());
        if filled.is_err() {
            let _gone = fs::remove_file(&path);
        }
        filled.map(|()| Self { file, path, size, is_zeroed: !is_blank })
    }

    /// Opens an existing file as a spare.
    pub(crate) fn open(path: PathBuf) -> io::Result<Self> {
        let file = OpenOptions::new().read(true).write(true).open(&path)?;
        let size = file.metadata()?.len();
        Ok(Self { file, path, size, is_zeroed: false })
    }

    /// Turns the spare into the WAL file that starts at entry `first`.
    pub(crate) fn begin(self, path: &Path, node: &PublicKey, first: u64) -> io::Result<File> {
        self.file.write_all_at(&header(node, first), 0)?;
        self.file.sync_data()?;
        fs::rename(&self.path, path)?;
        sync_parent(path)?;
        Ok(self.file)
    }
}

/// Durably writes zeros to each block that overlaps one of `ranges`. A part of a block would first be read.
fn overwrite_blocks(file: &File, ranges: &[Range<u64>]) -> io::Result<()> {
    let block = BLOCK as u64;
    for range in ranges {
        let blocks = range.start - range.start % block..range.end.next_multiple_of(block);
        fill_with_zeros(blocks, |zeros, at| file.write_all_at(zeros, at))?;
    }
    file.sync_data()
}

/// Returns the bytes that background work syncs at a time, beside commits of `commit_bytes`.
///
/// The WAL's own syncs wait for all of the disk's queued work, so small commits need small steps. Beside
/// large ones, small steps would use up the disk's syncs and leave the mover behind.
pub(crate) fn background_step(commit_bytes: u64) -> u64 {
    commit_bytes.saturating_mul(8).clamp(1 << 20, 16 << 20)
}

/// Number of spares that this process has created.
static SPARES_CREATED: AtomicU64 = AtomicU64::new(0);
/// Extension of an incomplete file.
pub(crate) const UNFINISHED: &str = "unfinished";
/// Capacity that the encoding buffer retains, in bytes: enough for a few hundred messages.
const BUFFER: usize = 1 << 20;
/// Bytes written before write-back is started: a few milliseconds of disk time.
const WRITE_BACK: u64 = 4 << 20;
/// Number of slow syncs that cost about as much time as zeroing a WAL file.
const SLOW_COMMITS: u64 = 512;
/// The size from which a commit counts as large. [`SLOW_COMMITS`] of them fill a file of the default size.
const LARGE: u64 = 128 << 10;
/// A spare may use at most 1/`SPARE_SHARE` of the free disk space.
const SPARE_SHARE: u64 = 16;
