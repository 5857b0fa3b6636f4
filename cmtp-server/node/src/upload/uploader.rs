//! Copies a node's journal to its archive, one checkpoint at a time.

mod resume;

use std::cell::Cell;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cmtp_client_audit::archive::{ArchiveError, NodeArchive, Part, Tag};
use cmtp_codec::journal::{Base, Commit, Record};
use cmtp_journal::base;
use cmtp_server_store::journal::Follower;
use cmtp_server_store::log::{SignedTree, TransparencyLog};
use cmtp_server_store::node_keys::NodeKeys;
use cmtp_spec::EntryType;

use crate::upload::heads::Heads;
use crate::upload::key_repair::repair_keys;
use crate::upload::lease::SeenClaim;
use crate::upload::repair::{Repair, Repaired};
use crate::upload::rewrite::Rewriter;
use crate::upload::summaries::PartSummaries;
use crate::upload::{
    Destruction, Lease, OwnEntries, PART_BYTES, PARTS_PER_CALL, Tail, UploadError,
    check_keys_place, check_unversioned, read_commits,
};

/// The writer of a running node's archive.
pub(crate) struct Uploader {
    archive: NodeArchive,
    lease: Lease,
    /// The time for which a claim renews the lease. In a fleet, only a report does that.
    claim_lease: Option<Duration>,
    journal: Follower,
    log: Arc<TransparencyLog>,
    keys: Arc<NodeKeys>,
    repair: Repair,
    rewriter: Rewriter,
    heads: Heads,
    summaries: PartSummaries,
    /// Whether the consoles of other nodes read this archive.
    pub(crate) needs_summaries: bool,
    calls_until_repair: u32,
    /// Whether this process has compared the archive with the journal before.
    is_compared: Cell<bool>,
    /// Whether this restored copy has claimed the archive, and has waited for its original to stop.
    has_taken_over: bool,
    /// The end of the last part that this process has added.
    added: u64,
    /// The base that this process has uploaded last.
    base: Arc<Base>,
    /// A newer one, and the number of entries that must be archived before it.
    next_base: Option<(Arc<Base>, u64)>,
    /// `None` at first, and after an error.
    progress: Option<Progress>,
}

/// The state of the archive.
struct Progress {
    tail: Tail,
    /// The size of the recent parts in bytes.
    recent_bytes: usize,
    /// The tag of the claim, if there is one.
    claim: Option<Tag>,
    /// The checkpoint that this process has claimed, and whether it is published.
    target: Option<(SignedTree, bool)>,
    /// The size of the last published checkpoint, and the size that its proof starts from.
    published: (u64, u64),
    /// The keys that archived notes declare destroyed, and that may still exist.
    pending: Destruction,
    /// The number of entries that have the notes of all destroyed keys in the parts.
    notes_end: u64,
}

/// The result of [`Uploader::upload`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Uploaded {
    /// The number of entries that are archived, with their erasures.
    pub(crate) entries: u64,
    /// Whether the checkpoint needs another call.
    pub(crate) has_more: bool,
    /// Whether the checkpoint is published. Another call is then needed only for lost objects.
    pub(crate) is_whole: bool,
}

impl Uploader {
    pub(crate) fn new(
        archive: NodeArchive,
        lease: Lease,
        claim_lease: Option<Duration>,
        journal: Follower,
        log: Arc<TransparencyLog>,
        keys: Arc<NodeKeys>,
        lost_file: PathBuf,
    ) -> Self {
        Self {
            rewriter: Rewriter::new(archive.clone(), lease.clone(), journal.clone(), lost_file),
            heads: Heads::new(archive.clone(), lease.clone(), journal.clone()),
            summaries: PartSummaries::new(archive.clone(), lease.clone(), journal.clone()),
            needs_summaries: false,
            is_compared: Cell::new(false),
            archive,
            lease,
            claim_lease,
            journal,
            log,
            keys,
            repair: Repair::default(),
            calls_until_repair: 0,
            has_taken_over: false,
            added: 0,
            base: Arc::default(),
            next_base: None,
            progress: None,
        }
    }

    /// Compares the archive with the journal. It adds no entry.
    pub(crate) fn check(&mut self) -> Result<(), UploadError> {
        self.progress = match self.resume() {
            Err(UploadError::Contested) => None,
            resumed => Some(resumed?),
        };
        Ok(())
    }

    /// Uploads some of the entries under the log's last checkpoint. After the last, it publishes the
    /// checkpoint with a proof that it extends the first `known` entries. `keys` are the current ones.
    /// It also replaces the `damaged` part.
    pub(crate) fn upload(
        &mut self,
        known: u64,
        keys: Arc<NodeKeys>,
        damaged: Option<Part>,
    ) -> Result<Uploaded, UploadError> {
        self.keys = keys;
        let mut progress = self.progress.take().map_or_else(|| self.take_over(), Ok)?;
        if progress.tail.end() < self.base.index {
            // The archive had these entries when it got that base.
            self.rewriter.lost.add(progress.tail.end()..self.base.index);
            self.base = Arc::default();
        }
        let base = self.journal.base();
        if base.index > 0 && !Arc::ptr_eq(&base, &self.base) {
            self.next_base.get_or_insert((base, self.journal.durable()));
        }
        let (tree, mut is_published) = self.claim(&mut progress)?;
        for _ in 0..PARTS_PER_CALL {
            let end = progress.tail.end();
            self.add_part(&mut progress, tree.size)?;
            if progress.tail.end() > end {
                self.added = progress.tail.end();
            }
        }
        self.erase(&mut progress)?;
        // [ARC-11]
        if let Some(part) = damaged.filter(|it| it.end <= progress.tail.merged)
            && self.rewriter.replace(part, &progress.tail)?
        {
            // The journal may lack keys whose notes are not uploaded yet.
            progress.notes_end = self.journal.durable();
        }
        let mut has_more = progress.tail.end() < tree.size;
        // [ARC-5] The next checkpoint has the notes of the keys that were already gone.
        let is_whole = !has_more && tree.size >= progress.notes_end.max(1);
        let should_repair = is_whole && self.calls_until_repair <= 1;
        if is_whole {
            self.calls_until_repair = self.calls_until_repair.saturating_sub(1);
            if should_repair {
                match self.repair(&mut progress, &tree)? {
                    Repaired::Missing => has_more = true,
                    // They lose no evidence, and a whole archive may be frozen, so they wait for the next call.
                    Repaired::Frozen => {}
                    Repaired::Nothing => self.calls_until_repair = CALLS_PER_REPAIR,
                }
            }
        }
        // [PRU-9] An archive that lacks pruned entries needs it before its first checkpoint.
        if let Some((base, _)) = self.next_base.as_ref().filter(|it| is_whole && it.1 <= tree.size)
        {
            self.write_base(base)?;
            self.base = Arc::clone(base);
            self.next_base = None;
        }
        let sizes = (tree.size, known.min(tree.size));
        if is_whole && (!is_published || progress.published != sizes) {
            let growth = self.log.growth(&tree, sizes.1)?;
            self.lease.check()?;
            self.archive.records.put(NodeArchive::CHECKPOINT, growth.to_string())?;
            (progress.published, is_published) = (sizes, true);
        }
        self.heads.keep_up(progress.tail.merged, should_repair);
        if self.needs_summaries && is_whole {
            self.summaries.keep_up(progress.tail.merged, should_repair);
        }
        progress.target = Some((tree, is_published));
        let entries = self.progress.insert(progress).published.0;
        Ok(Uploaded { entries, has_more, is_whole })
    }

    /// Returns a warning if the storage lacks pruned parts, or has frozen parts lately.
    pub(crate) fn storage_warning(&self) -> Option<String> {
        self.rewriter.warning()
    }

    /// [ARC-5] Destroys the pending keys.
    fn erase(&mut self, progress: &mut Progress) -> Result<(), UploadError> {
        if !progress.pending.is_empty() {
            self.lease.check()?;
        }
        for part in progress.pending.apply_to_readable(&self.archive)? {
            self.rewriter.replace_frozen(part, &progress.tail)?;
            // The journal may lack keys whose notes are not uploaded yet.
            progress.notes_end = self.journal.durable();
        }
        progress.pending = Destruction::default();
        Ok(())
    }

    /// [ARC-4] Returns the checkpoint to upload, once no other copy of the node can upload another.
    fn claim(&self, progress: &mut Progress) -> Result<(SignedTree, bool), UploadError> {
        let tree = self.log.checkpoint();
        match progress.target.take() {
            Some(target) if target.0.note == tree.note || progress.tail.end() < target.0.size => {
                Ok(target)
            }
            _ => {
                let claim = self.write_claim(&tree, progress.claim.as_ref());
                if matches!(claim, Err(ArchiveError::Conflict { .. })) {
                    self.resume()?;
                }
                // [ARC-6] Versioning may have been switched on since the start.
                check_unversioned(&self.archive.keys, progress.claim.insert(claim?))?;
                Ok((tree, false))
            }
        }
    }

    /// Replaces the claim with the tag `old`.
    fn write_claim(&self, tree: &SignedTree, old: Option<&Tag>) -> Result<Tag, ArchiveError> {
        let seen = SeenClaim::begin(&self.archive.keys);
        let note = Bytes::from(tree.note.to_string());
        let write = || self.archive.keys.replace(NodeArchive::CLAIM, note.clone(), old);
        let tag = match self.claim_lease {
            Some(duration) => self.lease.renew(duration, write)?,
            None => write()?,
        };
        self.lease.set_claim(seen, Some(note));
        Ok(tag)
    }

    /// Uploads the next entries below `size`, if there are any.
    fn add_part(&self, progress: &mut Progress, size: u64) -> Result<(), UploadError> {
        let Progress { tail, recent_bytes, pending, notes_end, .. } = progress;
        let base = self.journal.base();
        // [PRU-9] Each run of kept commits gets merged parts of its own.
        let is_kept = tail.end() < base.index;
        if tail.merged < base.index && !tail.recent.is_empty() {
            let recent = tail.recent.iter().map(|it| self.archive.read(*it));
            let recent = recent.collect::<Result<Option<Vec<_>>, _>>()?.unwrap_or_default();
            tail.add(&self.archive, &self.lease, recent.concat(), false)?;
            tail.recent.clear();
            *recent_bytes = 0;
        }
        let run = base.stored_from(tail.end());
        if run.start > tail.end() {
            tail.merged = run.start;
            *notes_end = self.journal.durable();
        }
        let mut commits = read_commits(
            &self.journal,
            run.start..size.min(run.end),
            PART_BYTES.saturating_sub(*recent_bytes),
        )?;
        if commits.is_empty() {
            return Ok(());
        }
        // [JRN-24] The archive has no copy of these keys that could replace a damaged one.
        commits.iter().try_for_each(|commit| self.journal.check_keys(commit))?;
        for (index, record) in commits.iter().flat_map(|it| (it.first..).zip(&it.pieces)) {
            pending.add_note(index, record);
            let is_list = record.entry.entry_type == EntryType::KEYS;
            if let Some(list) = is_list.then(|| record.hidden.content(&record.entry.seal)).flatten()
            {
                self.lease.check()?;
                self.archive.records.put(NodeArchive::KEY_LIST, list)?;
            }
        }
        *recent_bytes += commits.iter().map(Commit::size).sum::<usize>();
        let is_recent = !is_kept && *recent_bytes < PART_BYTES && tail.recent.len() < RECENT_MAX;
        if !is_recent {
            let mut archived = read_commits(&self.journal, tail.merged..tail.end(), usize::MAX)?;
            repair_keys(&self.archive, &tail.recent, &mut archived)?;
            commits.splice(..0, archived);
            *recent_bytes = 0;
        }
        let is_erased = |it: &Record| !it.hidden.keys.has_content();
        if commits.iter().any(|commit| commit.pieces.iter().any(is_erased)) {
            *notes_end = self.journal.durable();
        }
        tail.add(&self.archive, &self.lease, commits, is_recent)
    }

    /// [ARC-11] Replaces some of the objects that are missing or frozen.
    fn repair(
        &mut self,
        progress: &mut Progress,
        tree: &SignedTree,
    ) -> Result<Repaired, UploadError> {
        self.record_keys_place()?;
        if tree.size == self.journal.durable() && readable(&self.archive.key_list())?.is_none() {
            self.archive.records.put(NodeArchive::KEY_LIST, self.keys.list().to_bytes())?;
        }
        if readable(&self.archive.checkpoint())?.is_none() {
            // No proof starts from there, so the checkpoint is published again.
            progress.published.1 = u64::MAX;
        }
        let own = OwnEntries { journal: &self.journal, size: progress.tail.end() };
        let repaired = self.repair.step(&self.archive, &progress.tail, own, &mut self.rewriter)?;
        self.rewriter.lost.check(&self.archive)?;
        if self.base.index > 0
            && repaired != Repaired::Missing
            && readable(&self.archive.base())?.is_none_or(|it| it.index < self.base.index)
        {
            self.write_base(&self.base)?;
        }
        Ok(repaired)
    }

    fn write_base(&self, base: &Base) -> Result<(), UploadError> {
        self.lease.check()?;
        let file = base.sign(&self.archive.did, self.keys.layer_key());
        Ok(self.archive.records.put(base::NAME, file).map(drop)?)
    }

    fn record_keys_place(&self) -> Result<(), UploadError> {
        if !check_keys_place(&self.archive)? {
            let url = self.archive.separate_keys.as_ref().map(ToString::to_string);
            self.archive.records.put(NodeArchive::KEYS_URL, url.unwrap_or_default())?;
        }
        Ok(())
    }
}

/// Returns the object that was read, unless it is missing, damaged or frozen.
fn readable<T>(read: &Result<Option<T>, ArchiveError>) -> Result<Option<&T>, ArchiveError> {
    match read {
        Ok(object) => Ok(object.as_ref()),
        Err(error) if error.is_unreadable() => Ok(None),
        Err(error) => Err(error.clone()),
    }
}

/// An hour at the default interval, and fewer than one listing returns.
const RECENT_MAX: usize = 720;
/// Once a minute at the default interval.
const CALLS_PER_REPAIR: u32 = 12;
