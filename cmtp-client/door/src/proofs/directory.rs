//! The limits on a directory of proofs.

use std::collections::{HashMap, HashSet};
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use cmtp_base::text::format_duration;
use cmtp_client_core::in_process::ErrorLog;
use cmtp_spec::limits;
use uuid::Uuid;

use crate::proofs::attachment::Attachment;
use crate::proofs::backlog::Backlog;
use crate::proofs::file::{BLOCK, Owner, ProofFile};
use crate::proofs::holdings::Holdings;

/// The limits of a [`ProofStore`](super::ProofStore). By default there are none: the store removes no
/// proof, and warns when it grows large.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ProofLimits {
    /// Maximum disk space of all proofs, in bytes. One proof may use a quarter of it.
    pub bytes: u64,
    /// Maximum age of a proof.
    pub age: Duration,
}

impl Default for ProofLimits {
    fn default() -> Self {
        Self { bytes: u64::MAX, age: Duration::MAX }
    }
}

/// A directory of proofs, and the space that they use. Its methods block on the disk.
#[derive(Debug)]
pub(super) struct Directory {
    path: PathBuf,
    limits: ProofLimits,
    log: ErrorLog,
    usage: Mutex<Usage>,
    /// Whether the latest write failed.
    is_failing: AtomicBool,
}

#[derive(Debug, Default)]
struct Usage {
    closed: Holdings,
    /// The owner and the space of each file that is being written.
    open: HashMap<Uuid, (Owner, u64)>,
    /// The space that a proof has gained since it was closed, with that of its attachments.
    added: HashMap<Uuid, u64>,
    backlogs: Vec<Weak<Backlog>>,
    /// The space of all files, in bytes.
    space: u64,
    /// Files that were removed since the last log line about that, and the time of that line.
    removed: u64,
    reported: Option<Instant>,
    /// The space at the last warning about that.
    reported_space: u64,
}

impl Usage {
    fn add(&mut self, id: Uuid, space: u64) {
        *self.added.entry(id).or_default() += space;
        self.space += space;
    }

    /// Returns the space of the files that are being written, which cannot be removed.
    fn open_space(&self) -> u64 {
        self.open.values().map(|(_, space)| space).sum()
    }

    fn ids(&self) -> impl Iterator<Item = Uuid> {
        self.closed.iter().map(|file| file.id).chain(self.open.keys().copied())
    }
}

impl Directory {
    /// Creates the directory if it is missing. Call [`Directory::scan`] next.
    pub(super) fn create(path: PathBuf, limits: ProofLimits, warn: fn(&str)) -> io::Result<Self> {
        let (usage, is_failing) = Default::default();
        let directory = Self { path, limits, log: ErrorLog::new(warn), usage, is_failing };
        directory.ensure_exists()?;
        Ok(directory)
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Reads the sizes and ages of the files that are not known yet, such as those of another door,
    /// and applies the limits.
    pub(super) fn scan(&self) -> io::Result<()> {
        let known: HashSet<_> = self.usage().ids().collect();
        // The lock is not held here, because a full directory takes a moment to list.
        let mut found = ProofFile::list_except(&self.path, |id| known.contains(id))?;
        let new: HashSet<_> = found.iter().map(|file| file.id).collect();
        let attachments = Attachment::list(&self.path, |id| !known.contains(id))?;
        drop(known);
        let (attachments, others): (Vec<_>, Vec<_>) =
            attachments.into_iter().partition(|(id, _)| new.contains(id));
        let mut usage = self.usage();
        if !found.is_empty() {
            let known: HashSet<_> = usage.ids().collect();
            found.retain(|file| !known.contains(&file.id));
            usage.space += found.iter().map(ProofFile::space).sum::<u64>();
            for (id, metadata) in attachments.into_iter().filter(|(id, _)| !known.contains(id)) {
                usage.add(id, ProofFile::new(id, metadata.len(), true).space());
            }
            usage.closed.add_found(found);
        }
        drop(usage);
        // The proof of an attachment may have been deleted by hand.
        for (id, metadata) in others {
            let age = metadata.modified().ok().and_then(|time| time.elapsed().ok());
            if age > Some(self.limits.age) && !self.path.join(ProofFile::name(id, true)).exists() {
                Attachment::remove_all(&self.path, id)?;
            }
        }
        self.expire();
        Ok(())
    }

    /// Removes the proofs that have expired.
    pub(super) fn expire(&self) {
        let (mut usage, age) = (self.usage(), self.limits.age);
        let is_expired = |file: &ProofFile| file.time.elapsed().is_ok_and(|elapsed| elapsed > age);
        for file in usage.closed.take_expired(is_expired) {
            self.remove(&mut usage, &file);
        }
        self.remove_oldest(&mut usage, 0);
        if self.limits == ProofLimits::default()
            && usage.space >= LARGE.max(2 * usage.reported_space)
        {
            usage.reported_space = usage.space;
            self.warn(|| {
                format!(
                    "the proofs take {} GiB, and none is ever removed; {LIMIT_ADVICE}",
                    usage.space >> 30
                )
            });
        }
    }

    /// Checks that a proof of `bytes` is within the limit for one file.
    pub(super) fn check_size(&self, bytes: u64) -> io::Result<()> {
        let max = self.size_max();
        if bytes <= max {
            return Ok(());
        }
        let limit = if max < limits::STORED_MAX {
            "a quarter of --keep-max"
        } else {
            "the limit for a stored exchange"
        };
        Err(io::Error::new(ErrorKind::FileTooLarge, format!("it exceeds {max} bytes, {limit}")))
    }

    /// Returns the size limit of a proof. Without it, one download could replace all other proofs.
    pub(super) fn size_max(&self) -> u64 {
        (self.limits.bytes / 4).min(limits::STORED_MAX)
    }

    /// Checks that a stream without a length may grow to the size of `file`.
    ///
    /// Such streams may never end, so they leave an eighth of the space to other calls. Long ones
    /// leave a quarter, so that a new stream has room too. One user of a shared door leaves half.
    pub(super) fn check_growth(&self, file: &ProofFile) -> io::Result<()> {
        let usage = self.usage();
        let others = usage.open.iter().filter(|(id, _)| **id != file.id).map(|(_, open)| *open);
        let own: u64 =
            others.clone().filter(|(owner, _)| *owner == file.owner).map(|(_, space)| space).sum();
        let others: u64 = others.map(|(_, space)| space).sum();
        let bytes = self.limits.bytes;
        let left_free = if file.size <= bytes / SHORT_STREAMS { bytes / 8 } else { bytes / 4 };
        if others + file.space() <= bytes - left_free
            && (file.owner == 0 || own + file.space() <= bytes / 2)
        {
            return Ok(());
        }
        let cause = "the streams in flight use their share of --keep-max";
        Err(io::Error::new(ErrorKind::FileTooLarge, cause))
    }

    /// Checks that a proof of about `bytes` would fit on the disk.
    pub(super) fn check_space(&self, bytes: u64) -> io::Result<()> {
        self.check_size(bytes)?;
        let disk = rustix::fs::statvfs(&self.path).or_else(|_removed| {
            self.ensure_exists()?;
            Ok::<_, io::Error>(rustix::fs::statvfs(&self.path)?)
        })?;
        // Some file systems report no totals, because they have no such limits.
        let has_bytes = disk.f_blocks == 0
            || disk.f_bavail.saturating_mul(disk.f_frsize) >= 2 * bytes + RESERVE;
        if !has_bytes || disk.f_files > 0 && disk.f_favail == 0 {
            let advice = "the disk is full; free some space, or set a lower --keep-max";
            return Err(io::Error::new(ErrorKind::StorageFull, advice));
        }
        // Quotas and permissions show only in a write.
        if self.is_failing.load(Ordering::Relaxed) {
            tempfile::NamedTempFile::new_in(&self.path)?.write_all(&[0])?;
            self.is_failing.store(false, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Reserves the space for `file` at its given size, and removes the oldest proofs if necessary.
    /// [`Directory::close`] or [`Directory::discard`] must follow, even after an error.
    pub(super) fn reserve(&self, file: &ProofFile) -> io::Result<()> {
        self.check_size(file.size)?;
        let mut usage = self.usage();
        let reserved = usage.open.get(&file.id).map_or(0, |(_, space)| *space);
        let more = file.space().saturating_sub(reserved);
        // Evicting cannot help if the files being written already use the space.
        if usage.open_space() + more > self.limits.bytes {
            let cause = "the responses in flight use all of --keep-max";
            return Err(io::Error::new(ErrorKind::FileTooLarge, cause));
        }
        self.remove_own(&mut usage, file.owner, more)?;
        self.remove_oldest(&mut usage, more);
        usage.space += more;
        usage.open.insert(file.id, (file.owner, reserved + more));
        Ok(())
    }

    /// Marks a file as written, so that it can be removed later.
    pub(super) fn close(&self, file: ProofFile) {
        let mut usage = self.usage();
        let (_, reserved) = usage.open.remove(&file.id).unwrap_or_default();
        usage.space = (usage.space + file.space()).saturating_sub(reserved);
        usage.closed.push(file);
        for backlog in usage.backlogs.iter().filter_map(Weak::upgrade) {
            backlog.push(file);
        }
    }

    /// Returns the bytes that can be added before a proof is removed.
    pub(super) fn free_space(&self) -> u64 {
        self.limits.bytes.saturating_sub(self.usage().space)
    }

    /// Returns a queue that gets each proof from now on.
    pub(super) fn subscribe(&self) -> Arc<Backlog> {
        let backlog = Arc::new(Backlog::new(
            usize::try_from(self.limits.bytes / BLOCK).unwrap_or(usize::MAX),
        ));
        self.usage().backlogs.push(Arc::downgrade(&backlog));
        backlog
    }

    /// Counts `space` more bytes for a closed proof, or removes its attachments if it is gone.
    /// [`Self::expire`] applies the limit.
    pub(super) fn add_space(&self, id: Uuid, space: u64) {
        // The caller may have the lowest priority, so it must not hold the lock while it waits for the disk.
        self.usage().add(id, space);
        // A later removal finds the attachments, also that of an erasure, which removes the proof first.
        let exists = |is_complete| self.path.join(ProofFile::name(id, is_complete)).exists();
        if exists(false) || exists(true) {
            return;
        }
        let mut usage = self.usage();
        let added = usage.added.remove(&id).unwrap_or_default();
        usage.space = usage.space.saturating_sub(added);
        drop(usage);
        if let Err(error) = Attachment::remove_all(&self.path, id) {
            self.warn(|| format!("can't remove the files of {id}: {error}"));
        }
    }

    /// Removes a file that could not be written, and logs the loss.
    pub(super) fn discard(&self, file: &ProofFile, error: &io::Error) {
        // It may never have been created.
        let _missing = fs::remove_file(file.path(&self.path));
        let mut usage = self.usage();
        let (_, reserved) = usage.open.remove(&file.id).unwrap_or_default();
        usage.space = usage.space.saturating_sub(reserved);
        self.is_failing.fetch_or(error.kind() != ErrorKind::FileTooLarge, Ordering::Relaxed);
        self.warn(|| format!("the proof of {} is lost: {error}", file.id));
    }

    /// Makes the directory's entries durable.
    pub(super) fn sync(&self) -> io::Result<()> {
        File::open(&self.path)?.sync_all()
    }

    pub(super) fn warn(&self, message: impl FnOnce() -> String) {
        self.log.log(|| format!("{}: {}", self.path.display(), message()));
    }

    fn remove(&self, usage: &mut Usage, file: &ProofFile) {
        let added = usage.added.remove(&file.id);
        usage.space = usage.space.saturating_sub(file.space() + added.unwrap_or_default());
        let removed = fs::remove_file(file.path(&self.path));
        // Another door or the user may have added some.
        match Attachment::remove_all(&self.path, file.id).and(removed) {
            Ok(()) => usage.removed += 1,
            // The user or another door has removed it.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => self.warn(|| format!("can't remove the proof of {}: {error}", file.id)),
        }
    }

    /// Makes a user's own proofs give way to `more` bytes while that user has the most space. Files
    /// that are being written count too, or open streams could displace all other users' proofs.
    fn remove_own(&self, usage: &mut Usage, owner: Owner, more: u64) -> io::Result<()> {
        let is_full = |usage: &Usage| usage.space + more > self.limits.bytes;
        if owner == 0 || !is_full(usage) {
            return Ok(());
        }
        let open = usage.open.values().filter(|(of, _)| *of == owner);
        let open = open.map(|(_, space)| space).sum::<u64>() + more;
        // Without the minimum, many small users would leave no room for one larger proof.
        let allowed = |usage: &Usage| usage.closed.largest_space().max(self.limits.bytes / 8);
        while is_full(usage) && open + usage.closed.space_of(owner) > allowed(usage) {
            let Some(file) = usage.closed.take_from(owner) else {
                let cause = "the user's responses in flight exceed their share of --keep-max";
                return Err(io::Error::new(ErrorKind::FileTooLarge, cause));
            };
            self.remove(usage, &file);
        }
        Ok(())
    }

    /// Removes proofs until `more` bytes fit.
    fn remove_oldest(&self, usage: &mut Usage, more: u64) {
        let ProofLimits { bytes, age } = self.limits;
        while usage.space + more > bytes
            && let Some(file) = usage.closed.take_from_largest()
        {
            self.remove(usage, &file);
        }
        if usage.removed > 0 && usage.reported.is_none_or(|time| time.elapsed() >= REPORT_INTERVAL)
        {
            let count = std::mem::take(&mut usage.removed);
            let limits = [
                (bytes < u64::MAX).then(|| format!("--keep-max {bytes} bytes")),
                (age < Duration::MAX).then(|| format!("--keep-for {}", format_duration(age))),
            ];
            let limits = Vec::from_iter(limits.into_iter().flatten()).join(", ");
            let proofs = if count == 1 {
                "the oldest proof".to_owned()
            } else {
                format!("the {count} oldest proofs")
            };
            self.warn(|| format!("removed {proofs} ({limits})"));
            usage.reported = Some(Instant::now());
        }
    }

    fn ensure_exists(&self) -> io::Result<()> {
        let missing: Vec<_> = self.path.ancestors().take_while(|it| !it.exists()).collect();
        DirBuilder::new().recursive(true).mode(0o700).create(&self.path)?;
        // A new directory is durable only once its parent is.
        let created = missing.into_iter().filter(|it| !it.as_os_str().is_empty());
        created.map(|it| it.join("..")).try_for_each(|parent| File::open(parent)?.sync_all())
    }

    fn usage(&self) -> MutexGuard<'_, Usage> {
        self.usage.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Free bytes that the disk must have besides those for the request, for a typical response.
const RESERVE: u64 = 1 << 20;
/// A stream is short if this many of its size fit in the directory.
const SHORT_STREAMS: u64 = 256;
/// The space in bytes at which a store without limits warns. It warns again at each doubling.
const LARGE: u64 = 1 << 30;
const LIMIT_ADVICE: &str =
    "move or delete old ones, or run `cmtp door` with --keep-for or --keep-max";
const REPORT_INTERVAL: Duration = Duration::from_secs(60);
