//! One pass over the commits of a journal, with a progress bar.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::anyhow;
use clap::Args;
use cmtp_client::audit::{AuditError, Journal, Next, open_journal};
use cmtp_client::program::Progress;
use cmtp_client_audit::archive::{Contents, NodeArchive, Seeker};
use cmtp_codec::PublicKey;
use cmtp_codec::audit::What;
use cmtp_codec::journal::{Commit, Expired, Expiry, Record};
use cmtp_journal::{Cause, DamagedFile, ErasedEntries, LOST_KEYS, files};
use cmtp_view::value;

use crate::commands::audit::bucket::{self, NodeChoice};
use crate::commands::audit::progress;
use crate::commands::audit::verify::failure;
use crate::exit::{Failure, Outcome};
use crate::terminal::say;

/// The journal to read.
#[derive(Args)]
pub(super) struct Source {
    /// A node's data directory, or an archive: a directory or s3://BUCKET/PREFIX [default: that of cmtpd]
    #[arg(value_name = "DATA-DIR|ARCHIVE", env = "CMTPD_DATA", default_value_os_t = super::default_node_data(), hide_default_value = true)]
    pub(super) path: PathBuf,
    /// File with the keys of an archive's records, or their S3 URL if they are stored apart from the
    /// archive.
    #[arg(long, value_name = "FILE")]
    keys: Option<PathBuf>,
    /// Read only this node of a fleet.
    #[arg(long, value_name = "NUMBER|DID")]
    pub(super) node: Option<NodeChoice>,
    /// The fleet that the user trusts.
    #[arg(skip)]
    pub(super) fleet: Option<PublicKey>,
}

impl Source {
    /// Returns the nodes, if the source is in S3.
    pub(super) fn in_bucket(&self) -> Outcome<Option<Contents>> {
        bucket::open(&self.path, self.keys.as_deref(), self.node, self.fleet)
    }
}

/// A reader that holds one commit at a time.
pub(super) struct Commits {
    pub(super) journal: Journal,
    pub(super) progress: Rc<Progress>,
    /// The damage that was met so far, also for use after a search has taken this reader.
    pub(super) damage: Rc<RefCell<Vec<DamagedFile>>>,
    /// A second reader, which looks ahead for the entries that record an expiry or an erasure.
    ahead: Journal,
    /// The commits to return before those of `journal`, after [`Commits::skip_until`].
    notes: VecDeque<Arc<Commit>>,
    expired: Expired,
    erased: ErasedEntries,
    /// The index after the last file in which a key of zeros had no erasure.
    zeroed_until: u64,
    /// The notes before this time may have been skipped.
    since: u64,
    /// Whether `ahead` may have entries left.
    is_behind: Cell<bool>,
    /// Whether retention may have run since the last read.
    was_unlocked: Cell<bool>,
    /// The value of `--keys`.
    keys: Option<PathBuf>,
    /// Whether a search may skip calls by the node's Bloom filters.
    pub(super) uses_filters: bool,
}

impl Commits {
    pub(super) fn open(source: &Source) -> Outcome<Self> {
        if let Some(contents) = source.in_bucket()? {
            let node = bucket::only_node(&source.path, contents)?;
            return Ok(Self::of_archive(node, Rc::new(Progress::new(None))));
        }
        check_unpacked(&source.path)?;
        let journal = open_journal(&source.path, source.keys.clone()).map_err(Failure::usage)?;
        let progress = Rc::new(progress::bar(&source.path));
        Ok(Self { keys: source.keys.clone(), ..Self::new(journal.past_damage(), progress) })
    }

    /// Reads one node's archive in S3. The nodes of a fleet share their bar.
    pub(super) fn of_archive(node: NodeArchive, progress: Rc<Progress>) -> Self {
        Self::new(Journal::of_archive(node, 0), progress)
    }

    fn new(journal: Journal, progress: Rc<Progress>) -> Self {
        Self {
            ahead: journal.clone().only_notes(),
            journal,
            progress,
            damage: Rc::default(),
            notes: VecDeque::new(),
            expired: Expired::default(),
            erased: ErasedEntries::default(),
            zeroed_until: 0,
            since: 0,
            is_behind: Cell::new(true),
            was_unlocked: Cell::new(false),
            keys: None,
            uses_filters: false,
        }
    }

    /// [ARC-21] Omits most commits before `time`. Call it before reading.
    pub(super) fn skip_until(&mut self, time: u64) -> Outcome<()> {
        if let Some(archive) = self.journal.archive().cloned() {
            let start = Seeker::new(archive.clone()).start_before(time).map_err(bucket::failure)?;
            self.journal = Journal::of_archive(archive, start.index);
            self.notes = start.notes.into();
        }
        self.journal.skip_until(time);
        self.since = time;
        self.ahead = self.journal.clone().only_notes();
        Ok(())
    }

    /// Returns the next commit, or `None` at the end of the journal.
    pub(super) fn read(&mut self) -> Outcome<Option<Box<Commit>>> {
        if let Some(note) = self.notes.pop_front() {
            return Ok(Some(Box::new(Arc::unwrap_or_clone(note))));
        }
        if self.was_unlocked.take() {
            self.journal.renew_base().map_err(failure)?;
        }
        let commit = read(&mut self.journal, &self.progress);
        if self.damage.borrow().last() != self.journal.damage().last() {
            self.damage.replace(self.journal.damage().to_vec());
        }
        commit.map_err(|it| explain_keys(it, self.keys.as_deref()))
    }

    /// [JRN-24] Treats a key of zeros as damage, unless an entry erases it. It checks only the records of
    /// `commit` that are wanted, and only in a node's own directory.
    pub(super) fn check_keys(&mut self, commit: &mut Commit, is_wanted: impl Fn(&Record) -> bool) {
        if !self.is_data_directory() {
            return;
        }
        for (index, record) in (commit.first..).zip(&mut commit.pieces) {
            let is_keyless = record.entry.is_of_message() && !record.hidden.keys.has_content();
            let is_checked = is_keyless && record.entry.time >= self.since && is_wanted(record);
            if is_checked && !self.is_erased(index) {
                record.hidden.keys = LOST_KEYS;
            }
        }
    }

    pub(super) fn is_data_directory(&self) -> bool {
        self.keys.is_none() && self.journal.has_keys() && self.journal.archive().is_none()
    }

    /// Returns whether retention removed the entry at `index`.
    pub(super) fn is_expired(&mut self, index: u64) -> bool {
        if !self.expired.is_noted(index) && self.is_behind.get() {
            self.read_notes();
        }
        self.expired.is_noted(index)
    }

    /// Returns whether a later entry erases the entry at `index`, which has no key. If not, it records the damage.
    fn is_erased(&mut self, index: u64) -> bool {
        if self.erased.contains(index) || index < self.zeroed_until {
            return self.erased.contains(index);
        }
        // A running node may have erased it just now.
        self.read_notes();
        if self.erased.contains(index) {
            return true;
        }
        let files = files::list(self.journal.folder()).unwrap_or_default();
        self.zeroed_until = files.range(index + 1..).next().map_or(u64::MAX, |(first, _)| *first);
        // The fault may be in the entry that erases it.
        let cause = self.erased.unreadable_note_after(index).unwrap_or(index);
        let file = || files.range(..=cause).next_back().map_or(0, |(first, _)| *first);
        let first = self.journal.base().segment_from(cause).map_or_else(file, files::id_of);
        let key = DamagedFile { first, entries: cause..cause + 1, cause: Cause::Key };
        let damage = self.ahead.damage().iter().find(|it| it.entries.contains(&cause));
        self.journal.add_damage(damage.unwrap_or(&key));
        self.damage.replace(self.journal.damage().to_vec());
        false
    }

    /// Reads to the end of the journal, because only a later entry says why a key is gone.
    fn read_notes(&mut self) {
        self.is_behind.set(false);
        // The main pass reports errors when it gets there.
        if self.ahead.renew_base().and_then(|()| self.ahead.reopen()).is_err() {
            return;
        }
        while let Ok(Some(commit)) = read(&mut self.ahead, &self.progress) {
            for (index, record) in (commit.first..).zip(&commit.pieces) {
                self.erased.add(index, record);
                Expiry::read(index, record).into_iter().for_each(|it| self.expired.note(it));
            }
        }
    }

    /// Runs `print`, which may wait for a pager for days. Retention continues meanwhile.
    pub(super) fn print<T>(&self, print: impl FnOnce() -> T) -> T {
        let started = Instant::now();
        let result = self.progress.suspend(|| self.journal.unlocked(print));
        if started.elapsed() >= RETENTION_TIME_MIN && self.journal.archive().is_none() {
            self.is_behind.set(true);
            self.was_unlocked.set(true);
        }
        result
    }

    /// Returns the error for a request that was not found, unless damage may have hidden it.
    pub(super) fn unless_damaged(&self, not_found: Failure) -> Failure {
        let Some(damage) = self.journal.damage().first() else {
            return match pruned_note(&self.journal, 0) {
                Some(note) => not_found.with_advice(&note),
                None => not_found,
            };
        };
        Failure::invalid(anyhow!("the request was not found, but {damage}"))
    }

    /// Names each damaged file that was met so far.
    pub(super) fn warn_of_damage(&self) {
        self.progress.suspend(|| warn_of_damage(self.journal.damage()));
    }
}

/// Names the calls from the time `since` on that `journal` no longer has, if there are any.
pub(super) fn pruned_note(journal: &Journal, since: u64) -> Option<String> {
    let time = match journal.archive() {
        Some(archive) => archive.base_after_gap().ok()??.time(),
        None => journal.base().time(),
    };
    let until = Some(time).filter(|it| *it > 0 && *it >= since)?;
    Some(format!("the node has pruned the expired calls up to {}", value::time(until)))
}

pub(super) fn warn_of_damage(damage: &[DamagedFile]) {
    damage.iter().for_each(|it| say!("cmtp: warning: {it}"));
}

/// Adds the names of the files with the entry `index`, if `source` is a directory.
pub(super) fn name_files(failure: Failure, source: &Path, index: u64) -> Failure {
    match files::patterns(&source.join("journal"))(index) {
        Some(pattern) => {
            failure.with_advice(&format!("examine journal/{pattern}, which has entry {index}"))
        }
        None => failure,
    }
}

/// Rejects a file in place of a directory.
pub(super) fn check_unpacked(source: &Path) -> Outcome<()> {
    if source.is_file() {
        return Err(Failure::usage(anyhow!(
            "{} is a file, but an archive is a directory; unpack it first, as with `tar -xf`, and pass the directory",
            source.display()
        )));
    }
    Ok(())
}

/// Adds advice if the cause is a file of `keys` that is shorter than its archive.
pub(super) fn explain_keys(failure: Failure, keys: Option<&Path>) -> Failure {
    let is_short = matches!(failure.cause(), Some(AuditError::Broken { what: What::FewKeys, .. }));
    advise_on_keys(failure, keys.filter(|_| is_short))
}

/// Adds the advice for a key file that ends before the records.
pub(super) fn advise_on_keys(failure: Failure, short_file: Option<&Path>) -> Failure {
    match short_file {
        Some(keys) => failure.with_advice(&format!(
            "{} may be from an earlier export; pass the key file that was exported with this archive",
            keys.display()
        )),
        None => failure,
    }
}

fn read(journal: &mut Journal, progress: &Progress) -> Outcome<Option<Box<Commit>>> {
    loop {
        match journal.read().map_err(failure)? {
            Next::Commit(commit) => {
                progress.update(commit.first, || format!("{} entries", commit.first));
                return Ok(Some(commit));
            }
            Next::Broken { index, what, .. } => {
                let folder = journal.folder().to_owned();
                return Err(Failure::invalid(AuditError::Broken { folder, index, what }));
            }
            Next::End => return Ok(None),
            _ => {}
        }
    }
}

/// Retention takes longer than this to sync its entry and destroy keys. An ordinary write is quicker.
const RETENTION_TIME_MIN: Duration = Duration::from_micros(500);
