//! A cluster member's copy of the node: journal, index, transparency log and keys. See
//! `cmtp-spec/spec/31-cluster.md`.
//!
//! It lives as long as the process, and changes only through committed proposals. While the member
//! leads, a [`Node`](crate::Node) serves requests on top of it.

mod check;
mod cleanup;
mod damage;
mod import;
mod kept;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use std::{io, thread};

use bytes::{Buf, Bytes};
use cmtp_codec::KeyList;
use cmtp_codec::journal::Commit;
use cmtp_server_builtin::evidence::retention::Storage;
use cmtp_server_builtin::state;
use cmtp_server_core::config::{Config, JOURNAL, LOG, LogSettings};
use cmtp_server_store::cluster::{Differs, Export, Health, KeyPrint, Proposal, Replicated};
use cmtp_server_store::index::Index;
use cmtp_server_store::journal::{
    Appender, History, Journal, JournalConfig, JournalMetrics, JournalReport, Proposed,
    RecoveredJournal, ReplicaJournal, unless_pruned,
};
use cmtp_server_store::ledger::RebuildError;
use cmtp_server_store::log::{KnownCheckpoints, LogConfig, LogError, TransparencyLog};
use cmtp_server_store::node_keys::NodeKeys;
use cmtp_server_store::settings::Version;
use cmtp_server_store::{clock, descriptors};
use cmtp_spec::EntryType;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::error::NodeError;
use crate::lost_entries::FailOn;
use crate::open::open_index;
use crate::recovery::{NodeNotes, derive_rows, replay, replay_last};
pub use crate::replica::check::Digests;
pub use crate::replica::damage::recorded_damage;
pub use crate::replica::import::is_importing;

/// The replicated state of a member.
pub struct Replica {
    data: PathBuf,
    pub(super) storage: Arc<ReplicaJournal>,
    rows: state::Rows,
    report: JournalReport,
    /// The open transparency log and its number. A new member learns the number as it catches up.
    log: Mutex<Option<(u32, Arc<TransparencyLog>)>>,
    /// The cleanup of all entries before this one is complete.
    cleaned: AtomicU64,
    is_cleaning: AtomicBool,
    needs_cleanup: Notify,
    /// Held while keys are destroyed or the index is rebuilt.
    maintenance: Mutex<()>,
    snapshot: Mutex<Option<check::Snapshot>>,
    /// The part of the leader's pruned journal that has arrived so far.
    received: Mutex<Option<kept::Received>>,
    /// The number of the journal's last key list.
    noted_list: AtomicU64,
    /// The last versions that were read, because each may depend on many entries.
    known_config: Mutex<Option<Version>>,
    known_policies: Mutex<Option<Version>>,
    /// The damage that was found in the journal, now or before a restart.
    damage: Mutex<Option<String>>,
    /// Free disk space in bytes, as last measured.
    room: AtomicU64,
}

impl Replica {
    /// Opens the journal and brings the index up to date. Needs a runtime, and blocks on the disk.
    pub fn open(config: &Config, metrics: JournalMetrics) -> Result<Self, NodeError> {
        let keys = Arc::new(NodeKeys::load(&config.data)?);
        let (folder, segment_bytes) = (config.data.join(JOURNAL), config.journal.segment_bytes);
        let found = RecoveredJournal::recover(&folder, segment_bytes, &keys)?;
        import::discard_partial_index(&config.data).map_err(RebuildError::from)?;
        let history = found.history();
        let replayed = || {
            let rows = state::Rows::of_node(&Arc::new(open_index(config, &found)), &keys);
            let more_rows = |at, piece: &_| cleanup::rows(&history, &rows, at, piece);
            let replayed = replay(&history, &rows, clock::now(), FailOn::DamagedKeys, more_rows);
            if let Err(RebuildError::Index(error)) = &replayed {
                rows.index().distrust(error);
            }
            replayed.map(|()| rows)
        };
        let rows = match replayed() {
            Err(RebuildError::Index(_damaged)) => replayed()?,
            rows => rows?,
        };
        let (index, report) = (Arc::clone(rows.index()), found.report().clone());
        // Each proposal states its own merge delay.
        let merge_delay = LogSettings::default().merge_delay;
        let journal =
            JournalConfig { folder, segment_bytes, merge_delay, metrics, index, derive_rows };
        let replica = Self {
            data: config.data.clone(),
            storage: Arc::new(ReplicaJournal::start(&journal, keys, found)?),
            rows,
            report,
            log: Mutex::default(),
            cleaned: AtomicU64::new(0),
            is_cleaning: AtomicBool::new(false),
            needs_cleanup: Notify::new(),
            maintenance: Mutex::default(),
            snapshot: Mutex::default(),
            received: Mutex::default(),
            damage: Mutex::new(recorded_damage(&config.data)),
            noted_list: AtomicU64::new(0),
            known_config: Mutex::default(),
            known_policies: Mutex::default(),
            room: AtomicU64::new(0),
        };
        replica.measure_room();
        replica.note_list(replica.note(EntryType::KEYS).map_err(RebuildError::from)?);
        Ok(replica)
    }

    /// Returns the journal, which accepts no submissions through this handle.
    pub fn journal(&self) -> &Arc<Journal> {
        self.storage.journal()
    }

    pub const fn index(&self) -> &Arc<Index> {
        self.rows.index()
    }

    /// Returns the report on the journal as it was when the member started.
    pub const fn report(&self) -> &JournalReport {
        &self.report
    }

    /// Returns the content of the newest note of `kind`. Blocks on the disk.
    pub fn note(&self, kind: EntryType) -> io::Result<Option<Bytes>> {
        Ok(self.latest(kind)?.map(|it| it.content))
    }

    /// Like [`Self::note`], in the form that a difference starts from.
    pub(super) fn latest(&self, kind: EntryType) -> io::Result<Option<Version>> {
        let history = self.storage.history();
        let cache = match kind {
            EntryType::CONFIG => &self.known_config,
            EntryType::POLICY => &self.known_policies,
            _ => return NodeNotes::latest(&history, self.index(), kind, None),
        };
        let known = cache.lock().clone();
        let latest = NodeNotes::latest(&history, self.index(), kind, known.as_ref())?;
        *cache.lock() = latest.clone().filter(Version::is_difference);
        Ok(latest)
    }

    /// Returns the journal's current transparency log. Blocks on the disk if it is not open yet.
    pub fn log(&self) -> Result<Arc<TransparencyLog>, LogError> {
        let (mut open, number) = (self.log.lock(), self.journal().log_number());
        if let Some((_, log)) = open.as_ref().filter(|(open, _)| *open == number) {
            return Ok(Arc::clone(log));
        }
        let (folder, past) =
            (self.data.join(LOG).join(number.to_string()), KnownCheckpoints::default());
        let interval = LogSettings::default().interval;
        let config = LogConfig { number, folder: &folder, interval, past: &past };
        let signer = self.journal().signing().log_signer(number)?;
        let log = TransparencyLog::open_following(&config, signer, self.journal().follow())?;
        Ok(Arc::clone(&open.insert((number, Arc::new(log))).1))
    }

    /// Returns the size of the last checkpoint, or 0 before the log is open.
    pub(crate) fn logged(&self) -> u64 {
        let log = self.log.try_lock().and_then(|open| open.clone());
        log.map_or(0, |(_, log)| log.checkpoint().size)
    }

    /// Returns what pruning needs, unless the member is copying a journal. Blocks on the disk.
    pub fn to_prune(&self) -> io::Result<Option<Storage>> {
        if is_importing(&self.data) {
            return Ok(None);
        }
        Ok(Some(Storage {
            data: self.data.clone(),
            journal: Arc::clone(self.journal()),
            index: Arc::clone(self.index()),
            log: self.log().map_err(io::Error::other)?,
            listed_size: 0,
        }))
    }

    /// Makes everything durable, and closes the files.
    pub fn close(&self) {
        if let Some((_, log)) = self.log.lock().take() {
            log.close();
        }
        self.storage.close();
    }

    fn measure_room(&self) {
        let free = self.journal().reserve().disk().map_or(u64::MAX, |disk| disk.free);
        self.room.store(free, Ordering::Relaxed);
    }

    /// Appends a signed commit, or checks that the journal already has its entries.
    fn append(&self, appender: &mut Appender<'_>, commit: Commit) -> io::Result<()> {
        if commit.first >= appender.next() {
            return appender.append(commit, |history, commit| self.update_index(history, commit));
        }
        let own =
            unless_pruned(self.journal().follow().entries(commit.first, commit.pieces.len()))?;
        if own.is_none_or(|own| commit.pieces.iter().map(|piece| piece.entry.to_bytes()).eq(own)) {
            return Ok(());
        }
        let entries = appender.next().min(commit.first + commit.pieces.len() as u64);
        Err(io::Error::other(Differs { entries }))
    }

    /// [CLU-7] Derives the rows of a commit, in the same way on every member.
    fn update_index(&self, history: &History, commit: &Commit) -> io::Result<()> {
        let more_rows = |at, piece: &_| loop {
            match cleanup::rows(history, &self.rows, at, piece) {
                // Any other error stops the member.
                Err(error) if descriptors::ran_out(&error) => thread::sleep(DESCRIPTOR_POLL),
                rows => break rows,
            }
        };
        let replayed = replay_last(history, commit, &self.rows, clock::now(), more_rows);
        replayed.map_err(io::Error::other).inspect_err(|error| self.index().distrust(error))?;
        for piece in &commit.pieces {
            if piece.entry.entry_type == EntryType::KEYS {
                self.note_list(piece.hidden.content(&piece.entry.seal));
            }
            if cleanup::is_needed(&piece.entry) {
                self.needs_cleanup.notify_one();
            } else if piece.entry.entry_type == EntryType::MEMBERS {
                *self.snapshot.lock() = Some(check::Snapshot::of(self.index()));
            }
        }
        Ok(())
    }

    fn note_list(&self, note: Option<Bytes>) {
        if let Some(list) = note.and_then(|note| KeyList::from_bytes(note).ok()) {
            self.noted_list.store(list.number, Ordering::Relaxed);
        }
    }

    /// [CLU-39] Fails if the journal has a later key list than `keys`. They must then sign nothing.
    pub(super) fn check_current(&self, keys: &NodeKeys) -> io::Result<()> {
        let (own, noted) = (keys.list().number, self.noted_list.load(Ordering::Relaxed));
        if own >= noted {
            return Ok(());
        }
        Err(io::Error::other(format!(
            "online.keys has key list {own}, but the cluster uses list {noted}; copy that file from \
             another member"
        )))
    }

    /// Parses keys from another member. Returns `None` unless they are newer than this member's.
    fn newer_keys(&self, text: &[u8]) -> io::Result<Option<Arc<NodeKeys>>> {
        let (keys, own) = (NodeKeys::from_secret_text(text)?, self.journal().signing());
        if keys.public() != own.public() {
            return Err(io::Error::other("the keys belong to another node"));
        }
        Ok(keys.replaces(&own).then(|| Arc::new(keys)))
    }

    /// [CLU-18] Switches to keys whose list the journal has.
    fn use_keys(&self, appender: &mut Appender<'_>, keys: Arc<NodeKeys>) -> io::Result<()> {
        // After a crash, the new keys must not sign a commit from before their note.
        self.journal().follow().sync()?;
        keys.save(&self.data, true).map_err(io::Error::other)?;
        tracing::info!(number = keys.list().number, "switched to a new key list");
        appender.use_keys(keys);
        Ok(())
    }
}

impl Replicated for Replica {
    fn health(&self) -> Health {
        Health {
            entries: self.journal().entries(),
            erased: self.cleaned.load(Ordering::Acquire),
            erasing: self.is_cleaning.load(Ordering::Relaxed),
            room: self.room.load(Ordering::Relaxed),
            time: clock::now(),
        }
    }

    fn damage(&self) -> Option<String> {
        self.damage.lock().clone().or_else(|| self.read_error())
    }

    fn last_time(&self) -> u64 {
        self.journal().last_time()
    }

    fn key_print(&self) -> KeyPrint {
        let keys = self.journal().signing();
        let secret = Bytes::copy_from_slice(&keys.derived("comparison between members")).get_u64();
        KeyPrint { list: keys.list().number, secret }
    }

    fn root(&self, entries: u64) -> io::Result<String> {
        self.compute_root(entries)
    }

    fn apply(&self, proposal: &Proposal) -> io::Result<()> {
        let Proposed { mut commit, keys } = Proposed::decode(proposal.body.clone())?;
        self.storage.appending(|appender| {
            let newer = if keys.is_empty() { None } else { self.newer_keys(&keys)? };
            if commit.first >= appender.next() {
                let keys = newer.clone().unwrap_or_else(|| self.journal().signing());
                self.check_current(&keys)?;
                appender.sign(&mut commit, &keys);
            }
            self.append(appender, commit)?;
            match newer {
                Some(keys) => self.use_keys(appender, keys),
                None => Ok(()),
            }
        })
    }

    fn sync(&self) -> io::Result<()> {
        self.storage.sync()
    }

    fn export(&self, from: u64) -> io::Result<Export> {
        if from < self.base() { self.export_kept(from) } else { self.export_commits(from) }
    }

    fn base(&self) -> u64 {
        self.journal().base().index
    }

    fn import(&self, commits: Bytes) -> io::Result<u64> {
        match commits.strip_prefix(kept::MAGIC) {
            Some(batch) => self.import_kept(batch),
            None => self.import_commits(commits).map(|()| self.journal().entries()),
        }
    }

    fn keys(&self) -> Bytes {
        self.journal().signing().secret_text().to_owned().into()
    }

    fn finish_import(&self, keys: Bytes) -> io::Result<()> {
        self.storage.appending(|appender| match self.newer_keys(&keys)? {
            Some(keys) => self.use_keys(appender, keys),
            None => Ok(()),
        })?;
        self.settle()
    }
}

const DESCRIPTOR_POLL: Duration = Duration::from_millis(200);
