//! The saved position in a queue, from which a miner resumes after a stop or a crash.

use std::collections::BTreeSet;
use std::fs::{self, File, TryLockError};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::{Context, bail};
use cmtp_base::files::{Existing, write_whole};
use cmtp_codec::Digest;
use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::records::Record;
use crate::source::QueuePosition;
use crate::tail::FileState;

/// Records that were read together. Earlier releases did not save the members after `left`.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(super) struct Span {
    pub(super) from: QueuePosition,
    pub(super) to: QueuePosition,
    /// The hashes of the last bytes before `from` and before `to`.
    pub(super) before: (String, String),
    /// Milliseconds since 1970, for the ids of its requests.
    pub(super) time: u64,
    /// The last event on the outcomes channel when the span was started.
    pub(super) event: u64,
    /// Number of lines that have no outcome yet.
    pub(super) left: usize,
    /// The name of the queue in the ids of its requests.
    #[serde(default)]
    pub(super) queue: String,
    /// The offsets of the records that have no outcome yet.
    pub(super) pending: Option<BTreeSet<u64>>,
    /// Whether the miner stopped cleanly, so that no pending record was sent.
    #[serde(default)]
    pub(super) is_paused: bool,
    /// Whether the last line may be cut off.
    #[serde(default)]
    pub(super) is_cut: bool,
    /// The hash of all bytes before `to`.
    pub(super) whole: Option<String>,
    /// The state of the files at `to`. Only the last span has it.
    pub(super) files: Option<FileState>,
    /// In a channel, the time of the event before `to`.
    pub(super) event_time: Option<SystemTime>,
    /// Whether no earlier miner can have sent a pending record.
    #[serde(skip)]
    pub(super) is_own: bool,
}

/// The miner's progress in a queue, saved in the data directory.
pub(super) struct SavedPosition {
    queue: String,
    /// One file for each name of the queue. Empty if the queue can't be read again.
    files: Vec<PathBuf>,
    _locks: Vec<File>,
    /// The spans that lack outcomes, and the last span.
    spans: Vec<Span>,
    /// Whether a span was finished after the last save.
    has_finished_span: bool,
    /// The content of the first file, as this miner last saw it.
    on_disk: Option<Vec<u8>>,
}

/// The parameters for sending the records of a span.
pub(super) struct StartedSpan {
    pub(super) from: QueuePosition,
    pub(super) queue: String,
    pub(super) time: u64,
    /// Whether an earlier miner may have sent them.
    pub(super) is_replay: bool,
}

impl SavedPosition {
    /// Locks a queue against other miners, and loads the latest position that was saved in
    /// `directory` under any of its `names`.
    pub(super) fn open(directory: &Path, names: &[String]) -> anyhow::Result<Self> {
        let context = || directory.display().to_string();
        let (mut files, mut locks) = (Vec::new(), Vec::new());
        for name in names {
            fs::create_dir_all(directory).with_context(context)?;
            let digest = HEXLOWER.encode(&Digest::of(name.as_bytes()).0);
            let lock =
                File::create(directory.join(format!("{digest}.lock"))).with_context(context)?;
            match lock.try_lock() {
                Ok(()) => locks.push(lock),
                Err(TryLockError::WouldBlock) => {
                    bail!("{name}: another cmtpd mine is reading this queue")
                }
                Err(TryLockError::Error(error)) => return Err(error).with_context(context),
            }
            files.push(directory.join(format!("{digest}.json")));
        }
        let mut saved = Vec::new();
        for (file, name) in files.iter().zip(names) {
            match fs::metadata(file).and_then(|metadata| metadata.modified()) {
                Ok(time) => saved.push((time, file, name)),
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
                Err(error) => return Err(error).with_context(|| file.display().to_string()),
            }
        }
        // `max_by_key` takes the last of equals, and the first name is saved first.
        let latest = saved.into_iter().rev().max_by_key(|(time, ..)| *time);
        let spans = latest.map(|(_, file, name)| load(file, name)).transpose()?.unwrap_or_default();
        // Ids must not repeat among pipes.
        let queue = names.first().cloned().unwrap_or_else(|| Uuid::now_v7().to_string());
        let on_disk = files.first().and_then(|file| fs::read(file).ok());
        Ok(Self { queue, files, _locks: locks, spans, has_finished_span: false, on_disk })
    }

    /// Returns whether the position is saved, which it is not for a pipe.
    pub(super) const fn is_saved(&self) -> bool {
        !self.files.is_empty()
    }

    /// Keeps a backup from starting until the lock is dropped. Fails while a backup runs, which has
    /// copied the position, and would get the writes of later spans without it.
    pub(super) fn exclude_backup(&self) -> Result<Option<File>, TryLockError> {
        let directory = self.files.first().and_then(|file| File::open(file.parent()?).ok());
        match directory.as_ref().map(File::try_lock_shared) {
            Some(Err(busy @ TryLockError::WouldBlock)) => Err(busy),
            // Other errors mean that the file system cannot lock a directory.
            _ => Ok(directory),
        }
    }

    /// The spans that lack outcomes.
    pub(super) fn unfinished(&self) -> Vec<Span> {
        self.spans.iter().filter(|span| span.left > 0).cloned().collect()
    }

    /// The span that ends where reading continues.
    pub(super) fn last(&self) -> Option<Span> {
        self.spans.last().cloned()
    }

    /// Saves a new span, before any of its records is sent.
    pub(super) fn begin(
        &mut self,
        read: Span,
        records: &[Record],
        last_event: u64,
    ) -> anyhow::Result<StartedSpan> {
        let (queue, time, from) = (self.queue.clone(), now(), read.from);
        let mut span = Span { queue: queue.clone(), time, event: last_event, is_own: true, ..read };
        span.set_pending(records);
        self.spans.retain(|span| span.left > 0);
        self.spans.iter_mut().for_each(|span| span.files = None);
        self.spans.push(span);
        self.save()?;
        Ok(StartedSpan { from, queue, time, is_replay: false })
    }

    /// Resumes the unfinished span that starts at `from`, and drops the records that are known to
    /// be done.
    pub(super) fn resume(
        &mut self,
        from: QueuePosition,
        records: &mut Vec<Record>,
        last_event: u64,
    ) -> anyhow::Result<StartedSpan> {
        let span = self.find(from).context("the saved position has no such span")?;
        if let Some(pending) = &span.pending {
            records.retain(|record| pending.contains(&record.position.at));
        }
        span.set_pending(records);
        let is_replay = !span.is_paused;
        span.is_own = span.is_paused;
        if span.is_paused {
            (span.time, span.event, span.is_paused) = (now(), last_event, false);
        }
        let started = StartedSpan { from, queue: span.queue.clone(), time: span.time, is_replay };
        self.save()?;
        Ok(started)
    }

    /// Notes that the record at `record`, of the span that starts at `from`, has its outcome.
    pub(super) fn finish(&mut self, from: QueuePosition, record: QueuePosition) {
        if let Some(span) = self.find(from)
            && let Some(pending) = &mut span.pending
        {
            pending.remove(&record.at);
            span.left = pending.len();
            let is_done = pending.is_empty();
            self.has_finished_span |= is_done;
        }
    }

    /// Notes that no request is in flight, so that the pending records of this miner's spans are
    /// known to be unsent.
    pub(super) fn pause(&mut self) {
        self.spans.iter_mut().for_each(|span| span.is_paused |= span.is_own);
    }

    /// Saves the position if a span was finished. Otherwise a miner that is killed while idle would
    /// need that span's file.
    pub(super) fn save_if_done(&mut self) -> anyhow::Result<()> {
        if self.has_finished_span { self.save() } else { Ok(()) }
    }

    pub(super) fn save(&mut self) -> anyhow::Result<()> {
        self.has_finished_span = false;
        self.check_not_restored()?;
        let saved = serde_json::to_vec(&self.spans)?;
        for file in &self.files {
            if let Err(error) = write_whole(file, &saved, Existing::Replace) {
                // A restore may have moved the directory during the write.
                self.check_not_restored()?;
                return Err(error).with_context(|| file.display().to_string());
            }
            self.on_disk = Some(saved.clone());
        }
        Ok(())
    }

    /// Fails if the file was replaced. A restore reverts writes and position together, and saving
    /// over that position would skip the lines of the lost writes.
    fn check_not_restored(&self) -> anyhow::Result<()> {
        let Some(file) = self.files.first() else { return Ok(()) };
        let on_disk = match fs::read(file) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => None,
            read => Some(read.with_context(|| file.display().to_string())?),
        };
        if on_disk != self.on_disk {
            bail!(
                "the saved position in {} was replaced, as by a restore from a backup; start the miner again to continue from it",
                self.queue
            );
        }
        Ok(())
    }

    fn find(&mut self, from: QueuePosition) -> Option<&mut Span> {
        self.spans.iter_mut().find(|span| span.from == from && span.left > 0)
    }
}

impl Span {
    /// Returns the message for an unfinished span that is abandoned.
    pub(super) fn abandoned(&self) -> String {
        let (first, last) = (self.from.line + 1, self.to.line);
        format!("up to {} of lines {first} to {last} have no outcome and were given up", self.left)
    }

    fn set_pending(&mut self, records: &[Record]) {
        self.pending = Some(records.iter().map(|record| record.position.at).collect());
        self.left = records.len();
    }
}

fn load(file: &Path, name: &str) -> anyhow::Result<Vec<Span>> {
    let saved = fs::read(file).with_context(|| file.display().to_string())?;
    let mut spans: Vec<Span> = serde_json::from_slice(&saved).with_context(|| {
        format!("{} is damaged; delete it, and choose the next line with --from", file.display())
    })?;
    for span in spans.iter_mut().filter(|span| span.queue.is_empty()) {
        name.clone_into(&mut span.queue);
    }
    Ok(spans)
}

/// Returns the time in milliseconds since 1970.
pub(super) fn now() -> u64 {
    cmtp_base::clock::now() / 1000
}
