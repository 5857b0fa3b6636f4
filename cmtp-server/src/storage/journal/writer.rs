//! The one thread that writes: takes what came in, signs it once, makes it durable once, lets the answers go.

use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::{Duration, Instant};

use cmtp_codec::journal::{ALIGN, Commit, HEADER, Hidden, PREFIX};
use cmtp_codec::{Entry, PublicKey, Receipt};
use cmtp_spec::JournalMode;
use rustix::io::Errno;
use tokio::sync::mpsc::UnboundedSender;
use tokio::sync::{oneshot, watch};

use crate::descriptors;
use crate::node_keys::NodeKeys;
use crate::storage::index::{Index, Row};
use crate::storage::journal::clerk::{Ahead, Batch, Begin, Clerk, Errand, Moving, Note, Settled};
use crate::storage::journal::condition::Condition;
use crate::storage::journal::mover::Chore;
use crate::storage::journal::reserve::{Reserve, is_full};
use crate::storage::journal::signer::Signer;
use crate::storage::journal::store::Store;
use crate::storage::journal::wal::{self, LogFile, Spare, Wal};
use crate::storage::journal::{Acknowledged, JournalError, JournalMetrics, Learn};
use crate::storage::lock;

/// What is to be journalled, and who waits for it.
pub(crate) struct Submission {
    pub(crate) mode: JournalMode,
    pub(crate) is_urgent: bool,
    /// Without its time, which is the commit's.
    pub(crate) entry: Entry,
    /// The key in F; `None` where there is none in it.
    pub(crate) sealed_by: Option<PublicKey>,
    /// Index of the entry that the message began with; `None` where it begins here.
    pub(crate) begin: Option<u64>,
    pub(crate) hidden: Hidden,
    /// Whether somebody has to know which entry it is.
    pub(crate) needs_index: bool,
    /// Whether it is journalled all or none with the others of its batch that are so, because each rests on those before it.
    pub(crate) is_whole: bool,
    /// What the entry changes in the index once it is durable.
    pub(crate) rows: Vec<Row>,
    pub(crate) reply: oneshot::Sender<Acknowledged>,
}

impl Submission {
    /// Bytes that it takes in the log, at most.
    pub(crate) fn size(&self) -> usize {
        COMMIT + Entry::LENGTH + self.hidden.size()
    }

    /// Whether it may be signed before it is written.
    pub(crate) fn may_go_ahead(&self, signer: &Signer) -> bool {
        let key = signer.keys.layer_key().public();
        self.mode == JournalMode::ASYNC
            && !self.needs_index
            && self.rows.is_empty()
            && self.begin.is_none()
            && self.sealed_by.is_none_or(|sealed_by| sealed_by == key)
    }
}

/// Signs and appends commits; knows no thread and no channel.
pub(crate) struct Committer<F> {
    pub(crate) wal: Wal<F>,
    pub(crate) next: u64,
    pub(crate) last_time: u64,
    pub(crate) signer: Signer,
}

impl<F: LogFile> Committer<F> {
    /// A commit of all that came in one mode, signed; nothing is written yet.
    pub(crate) fn prepare(
        &mut self,
        mode: JournalMode,
        drafts: Vec<Note>,
        now: u64,
    ) -> (Commit, Vec<Receipt>) {
        // [JRN-8] Entry times MUST NOT decrease, whatever the clock does.
        self.last_time = self.last_time.max(now);
        self.signer.sign(mode, (self.next, self.last_time), drafts)
    }

    /// Gives a commit that was signed ahead its place.
    pub(crate) fn place(&mut self, commit: &mut Commit) {
        self.last_time = self.last_time.max(commit.time);
        commit.first = self.next;
        for (index, record) in (self.next..).zip(&mut commit.pieces) {
            record.begin = index;
        }
    }

    /// Writes a prepared commit, and in mode `wal` makes it durable.
    ///
    /// # Errors
    /// Where writing failed, nothing happened; where [`CommitError::Sync`], the file can't be relied on any more.
    pub(crate) fn commit(&mut self, commit: &mut Commit) -> Result<u64, CommitError> {
        let (at, _) = self.wal.append(commit).map_err(CommitError::Write)?;
        self.next += commit.pieces.len() as u64;
        if let Some(opened) = self.signer.opened_origin(commit) {
            self.signer.log_origin = opened;
        }
        // [JRN-1] Not sent before its entry, and the layers under it, are durable.
        if commit.mode == JournalMode::WAL {
            self.wal.sync().map_err(CommitError::Sync)?;
        }
        Ok(at)
    }
}

/// What failed.
#[derive(Debug)]
pub(crate) enum CommitError {
    Write(io::Error),
    Sync(io::Error),
}

/// Where those who handed in a batch are told what came of it.
type Settling = UnboundedSender<Vec<Settled>>;

/// The thread.
pub(crate) struct Writer {
    pub(crate) committer: Committer<File>,
    pub(crate) folder: PathBuf,
    pub(crate) segment_bytes: u64,
    pub(crate) log_first: u64,
    /// The keys that sign, for who seals.
    pub(crate) signing: Arc<RwLock<Arc<NodeKeys>>>,
    /// What the journal has to note before anything else.
    pub(crate) notes: Vec<Note>,
    pub(crate) store: Arc<Store>,
    pub(crate) index: Arc<Index>,
    pub(crate) learn: Learn,
    pub(crate) mover: Sender<Chore>,
    /// Whether a spare was asked for since the log began.
    pub(crate) asked_spare: bool,
    pub(crate) spare: Arc<Mutex<Option<Spare>>>,
    pub(crate) reserve: Reserve,
    pub(crate) failed: watch::Sender<Option<String>>,
    /// The number of entries that are durable.
    pub(crate) durable: watch::Sender<u64>,
    /// Bytes of the last commit that there was no room for.
    pub(crate) refused: usize,
    pub(crate) condition: Arc<Condition>,
    pub(crate) metrics: JournalMetrics,
    pub(crate) clerk: Arc<Clerk>,
    /// Of the last batch that was taken.
    pub(crate) time: u64,
}

impl Writer {
    /// Runs until nobody can send any more; what was sent is then journalled and durable.
    pub(crate) fn run(mut self, incoming: &Receiver<Batch>) {
        let mut written = Instant::now();
        loop {
            self.condition.rests();
            let first = if self.committer.wal.is_dirty() {
                incoming.recv_timeout(ASYNC_SYNC.saturating_sub(written.elapsed()))
            } else if self.condition.shortage().is_some() {
                incoming.recv_timeout(LOOK)
            } else {
                incoming.recv().map_err(|_nobody_left| RecvTimeoutError::Disconnected)
            };
            self.condition.works();
            match first {
                Ok(first) => {
                    if !self.committer.wal.is_dirty() {
                        written = Instant::now();
                    }
                    self.take(first, incoming);
                    if written.elapsed() >= ASYNC_SYNC {
                        self.sync();
                    }
                }
                Err(RecvTimeoutError::Timeout) => {
                    self.sync();
                    self.look_for_room();
                }
                Err(RecvTimeoutError::Disconnected) => {
                    self.sync();
                    return;
                }
            }
        }
    }

    /// Takes all that is waiting, up to a bound, and commits it.
    fn take(&mut self, first: Batch, incoming: &Receiver<Batch>) {
        let (mut quick, mut durable, mut errands) = (Vec::new(), Vec::new(), Vec::new());
        let mut urgent = Vec::new();
        let (mut signed, mut bytes, mut until) = (0, 0, (0, 0));
        let mut next = Some(first);
        while let Some(batch) = next {
            (self.time, until) = (batch.time, (batch.passed, batch.changes));
            if let Some(commit) = batch.signed {
                (signed, bytes) = (signed + commit.pieces.len(), bytes + commit.size());
                self.write_signed(commit);
            }
            let (at_once, after_sync): (Vec<_>, Vec<_>) =
                batch.submissions.into_iter().partition(|it| it.mode != JournalMode::WAL);
            let (pressing, after_sync): (Vec<_>, Vec<_>) =
                after_sync.into_iter().partition(|it| it.is_urgent);
            let pieces = at_once.iter().chain(&after_sync).chain(&pressing);
            bytes +=
                pieces.map(|it| it.hidden.content.len() + it.hidden.cores.len()).sum::<usize>();
            quick.push((batch.settled.clone(), at_once));
            durable.push((batch.settled.clone(), after_sync));
            urgent.push((batch.settled, pressing));
            // What comes behind it is sealed by the key that it brings.
            let is_last = matches!(batch.errand, Some(Errand::Begin(_)));
            errands.extend(batch.errand);
            let entries = quick.iter().chain(&durable).map(|(_, part)| part.len()).sum::<usize>();
            // What waits for the disk does not wait for all that is signed meanwhile.
            let room = signed + entries < COMMIT_ENTRIES && bytes < COMMIT_BYTES && !is_last;
            next = if room { incoming.try_recv().ok() } else { None };
        }
        let is_asked = quick.iter().any(|(_, part)| !part.is_empty());
        // What waits for no disk goes first.
        self.commit(JournalMode::ASYNC, quick, false);
        self.commit(JournalMode::WAL, durable, false);
        // By itself, so that it is not refused with what has to wait for room.
        self.commit(JournalMode::WAL, urgent, true);
        for errand in errands {
            match errand {
                Errand::Move(moving) => self.have_moved(moving),
                Errand::Begin(begin) => self.begin(begin),
            }
        }
        if is_asked {
            self.let_sign_ahead(until);
        }
    }

    /// Writes what has its receipts already, and so may take the room that is kept for what must not wait.
    fn write_signed(&mut self, mut commit: Commit) {
        self.committer.place(&mut commit);
        if let Err(error) = self.write(&mut commit, Vec::new(), true) {
            let lost = commit.pieces.len();
            tracing::error!(%error, lost, "answers in mode async were sent and are not in the journal");
        }
    }

    /// Has the clerk sign what is of mode `async`, as far as the log that is written has room beyond what was `passed` on.
    fn let_sign_ahead(&self, (passed, changes): (u64, u64)) {
        let Committer { wal, signer, .. } = &self.committer;
        // [JRN-20] Not into a log that was set aside for what must not wait.
        let has_room = self.condition.shortage().is_none() && wal.size() >= self.segment_bytes;
        let may = has_room && self.notes.is_empty() && self.failed.borrow().is_none();
        let until = passed + wal.room().saturating_sub(NOTES_ROOM);
        self.clerk.sign_ahead(may.then(|| Ahead { signer: signer.clone(), until, changes }));
    }

    /// [NKY-5] Signs with other keys from here on, and notes so before anything else is signed with them.
    fn begin(&mut self, Begin { keys, notes, noted }: Begin) {
        if let Some(keys) = keys {
            self.committer.signer.keys = Arc::clone(&keys);
            *self.signing.write().unwrap_or_else(PoisonError::into_inner) = keys;
        }
        self.notes.extend(notes);
        if let Some(noted) = noted {
            // Where the runtime is gone nobody waits.
            let _gone = noted.send(self.note());
        }
    }

    /// Notes what has to be noted first.
    fn note(&mut self) -> Result<(), JournalError> {
        if self.notes.is_empty() {
            return Ok(());
        }
        self.try_commit(JournalMode::WAL, (self.notes.clone(), Vec::new()), true)?;
        self.notes.clear();
        Ok(())
    }

    /// Ends the log that holds an entry, where it is the one that is written, and has the mover tell when it is moved.
    fn have_moved(&mut self, Moving { entry, moved }: Moving) {
        if self.failed.borrow().is_some() {
            return;
        }
        if entry >= self.log_first
            && entry < self.committer.next
            && let Err(error) = self.rotate(0, true)
        {
            self.refuse(error);
            return;
        }
        // The mover ends after the writer only.
        let _running = self.mover.send(Chore::Tell(moved));
    }

    /// Commits what several batches have of one mode, and tells each.
    fn commit(
        &mut self,
        mode: JournalMode,
        parts: Vec<(Settling, Vec<Submission>)>,
        is_urgent: bool,
    ) {
        let (mut drafts, mut waiting, mut changes) = (Vec::new(), Vec::new(), Vec::new());
        // [NKY-5] R0 of a commit and the seals under it are of one key.
        let key = self.committer.signer.keys.layer_key().public();
        let is_outdated = |it: &Submission| it.sealed_by.is_some_and(|sealed_by| sealed_by != key);
        for (settled, submissions) in parts {
            let mut replies = Vec::with_capacity(submissions.len());
            let mut outdated = Vec::new();
            let is_torn = submissions.iter().any(|it| it.is_whole && is_outdated(it));
            for submission in submissions {
                if is_outdated(&submission) || is_torn && submission.is_whole {
                    let reply = submission.reply;
                    outdated.push(Settled { reply, result: Err(JournalError::OtherKey) });
                    continue;
                }
                let Submission { entry, begin, hidden, reply, rows, .. } = submission;
                changes.extend(rows.into_iter().map(|row| (drafts.len() as u64, row)));
                drafts.push((entry, begin, hidden));
                replies.push(reply);
            }
            if !outdated.is_empty() {
                // Where the runtime is gone nobody waits.
                let _gone = settled.send(outdated);
            }
            waiting.push((settled, replies));
        }
        if drafts.is_empty() {
            return;
        }
        let drafts = (drafts, changes);
        let committed = self.note().and_then(|()| self.try_commit(mode, drafts, is_urgent));
        let mut results = committed.map(|(first, receipts)| {
            (first..).zip(receipts).map(|(index, receipt)| (receipt, Some(index)))
        });
        for (settled, replies) in waiting {
            let told = replies.into_iter().map(|reply| {
                let result = match &mut results {
                    Ok(recorded) => recorded.next().ok_or(JournalError::Failed),
                    Err(error) => Err(*error),
                };
                Settled { reply, result }
            });
            // Where the runtime is gone nobody waits.
            let _gone = settled.send(told.collect());
        }
    }

    /// Commits drafts, with what they change in the index, each by the number of its draft.
    fn try_commit(
        &mut self,
        mode: JournalMode,
        (drafts, changes): (Vec<Note>, Vec<(u64, Row)>),
        is_urgent: bool,
    ) -> Result<(u64, Vec<Receipt>), JournalError> {
        let (mut commit, receipts) = self.committer.prepare(mode, drafts, self.time);
        self.write(&mut commit, changes, is_urgent)?;
        Ok((commit.first, receipts))
    }

    /// Writes a commit, and tells of it who follows the journal.
    fn write(
        &mut self,
        commit: &mut Commit,
        changes: Vec<(u64, Row)>,
        is_urgent: bool,
    ) -> Result<(), JournalError> {
        if self.failed.borrow().is_some() {
            return Err(JournalError::Failed);
        }
        let begun = Instant::now();
        let size = commit.size();
        if let Err(error) = self.make_room(size, is_urgent) {
            self.refused = size;
            return Err(self.refuse(error));
        }
        match self.committer.commit(commit) {
            Ok(at) => {
                self.has_room(is_urgent);
                self.metrics.committed(commit.pieces.len(), size, begun.elapsed());
                self.store.committed(commit, at);
                // Who is told next finds it there.
                self.learn(commit, changes);
                if !self.committer.wal.is_dirty() {
                    self.synced();
                }
                self.prepare_next_log(commit.mode);
                Ok(())
            }
            Err(CommitError::Write(error)) => Err(self.refuse(error)),
            Err(CommitError::Sync(error)) => Err(self.fail(&error)),
        }
    }

    /// Asks for a spare in time, and has a log whose syncs are slow give way to it.
    fn prepare_next_log(&mut self, mode: JournalMode) {
        let wal = &mut self.committer.wal;
        if !self.asked_spare && (wal.is_half_full() || wal.is_slow()) {
            self.asked_spare = true;
            // The mover ends after the writer only.
            let _running = self.mover.send(Chore::MakeSpare(mode));
        }
        if wal.is_slow() && lock(&self.spare).as_ref().is_some_and(|spare| spare.is_zeroed) {
            wal.end_early();
        }
    }

    /// Has the index take what a commit changes: what was handed in with it, and what its entries say.
    fn learn(&self, commit: &Commit, changes: Vec<(u64, Row)>) {
        let mut rows: Vec<_> =
            changes.into_iter().map(|(offset, row)| (commit.first + offset, row)).collect();
        for (index, piece) in (commit.first..).zip(&commit.pieces) {
            match (self.learn)(&self.index, index, piece) {
                Ok(said) => rows.extend(said.into_iter().map(|row| (index, row))),
                Err(error) => self.index.distrust(&error),
            }
        }
        self.index.merge(rows, self.committer.next);
    }

    /// All that was written is durable.
    fn synced(&self) {
        self.store.synced(self.committer.next);
        self.durable.send_replace(self.committer.next);
    }

    /// Has room for a commit of so many bytes in the log that is written.
    fn make_room(&mut self, size: usize, is_urgent: bool) -> io::Result<()> {
        // [JRN-20] A log that was set aside is for what must not wait, until the disk has room to make a usual one of it.
        if !is_urgent && self.committer.wal.size() < self.segment_bytes {
            self.committer.wal.widen(self.segment_bytes)?;
        }
        if self.committer.wal.is_full_for(size) {
            self.rotate(size, is_urgent)?;
        }
        Ok(())
    }

    /// Tries what was refused for want of room: who is sent nothing while he says so would never say anything else.
    fn look_for_room(&mut self) {
        if self.condition.shortage().is_none() || self.failed.borrow().is_some() {
            return;
        }
        match self.make_room(self.refused, false) {
            Ok(()) => self.has_room(false),
            Err(error) => drop(self.refuse(error)),
        }
    }

    fn has_room(&self, is_urgent: bool) {
        if !is_urgent && self.condition.has(JournalError::Full) {
            tracing::info!("the journal's disk has room again");
        }
        if self.condition.has(JournalError::NoDescriptor) {
            tracing::info!("the journal can open files again");
        }
    }

    /// Begins a new log file; the old one is moved behind our back.
    fn rotate(&mut self, size: usize, is_urgent: bool) -> Result<(), io::Error> {
        let needed = (HEADER + PREFIX + ALIGN + size) as u64;
        let (first, room) = (self.committer.next, self.segment_bytes.max(needed));
        // What room the next has is not known yet.
        self.clerk.sign_ahead(None);
        let path = wal::path(&self.folder, first, wal::WAL);
        // All of the old file is durable before anything stands in the new one.
        if let Err(error) = self.committer.wal.sync() {
            self.fail(&error);
            return Err(error);
        }
        self.synced();
        let node = self.committer.signer.keys.public();
        let spare = lock(&self.spare).take().filter(|spare| spare.size >= room);
        let is_zeroed = spare.as_ref().is_some_and(|spare| spare.is_zeroed);
        let (file, room) = match spare.map(|spare| (spare.size, spare.begin(&path, &node, first))) {
            Some((size, Ok(file))) => (file, size),
            // One of its own then, or the error that says why there is none.
            _ => match wal::create(&path, &node, first, room) {
                Err(error) if is_urgent && is_full(&error) => {
                    let reserved = self.reserve.log().map_err(|_none_left| error)?;
                    let room = reserved.size;
                    (reserved.begin(&path, &node, first)?, room)
                }
                created => (created?, room),
            },
        };
        self.store.add_log(first, file.try_clone()?, Vec::new());
        self.committer.wal = Wal::new(file, HEADER as u64, room);
        if is_zeroed {
            self.committer.wal.set_zeroed();
        }
        // The mover ends after the writer only.
        let _running = self.mover.send(Chore::Move(self.log_first));
        self.asked_spare = false;
        self.log_first = first;
        Ok(())
    }

    fn sync(&mut self) {
        match self.committer.wal.sync() {
            Ok(()) => self.synced(),
            Err(error) => drop(self.fail(&error)),
        }
    }

    /// A full disk is refused and may have room again, and so are descriptors; anything else is the end.
    fn refuse(&self, error: io::Error) -> JournalError {
        let short = match Errno::from_io_error(&error) {
            Some(Errno::NOSPC | Errno::DQUOT) => JournalError::Full,
            _ if descriptors::are_missing(&error) => JournalError::NoDescriptor,
            _ => return self.fail(&error),
        };
        if self.condition.lacks(short) {
            let folder = self.folder.display();
            tracing::warn!(%error, %folder, "requests are refused for now: {short}");
        }
        short
    }

    /// [JRN-5] After a failed sync nobody knows what is on the disk: nothing is acknowledged any more.
    fn fail(&self, error: &io::Error) -> JournalError {
        let folder = self.folder.display();
        self.failed.send_if_modified(|failed| {
            let first = failed.is_none();
            if first {
                self.clerk.sign_ahead(None);
                tracing::error!(%error, %folder, "the journal failed: nothing more is acknowledged");
                *failed = Some(format!("{folder}: {error}"));
            }
            first
        });
        JournalError::Failed
    }
}

/// Entries after which a commit takes no further batch; one has as many as there are requests in flight, 4,096 at most, so an
/// audit path has 13 hashes at most.
const COMMIT_ENTRIES: usize = 1024;
/// Bytes after which a commit is closed, so that the buffer stays bounded.
const COMMIT_BYTES: usize = 32 << 20;
/// More than a commit has beside its entries, keys and content, with one entry in it.
const COMMIT: usize = 256;
/// Room in a log for what the writer notes by itself.
const NOTES_ROOM: u64 = 64 * 1024;
/// What was journalled in mode `async` is durable at the latest after this.
const ASYNC_SYNC: Duration = Duration::from_secs(1);
/// Between two looks whether there is room again, where nothing else comes.
const LOOK: Duration = Duration::from_secs(1);
