//! Audits of an archive in S3: `cmtp-spec/spec/37-fleet.md`.

use std::collections::VecDeque;
use std::sync::Arc;

use cmtp_base::clock;
use cmtp_codec::Verified;
use cmtp_codec::audit::{Auditor, Finding, What};
use cmtp_codec::fleet::NodeState;
use cmtp_codec::journal::{Base, Commit};
use cmtp_codec::log::SignedCheckpoint;
use cmtp_spec::SECOND;

use crate::archive::{ArchiveError, NodeArchive, PartReader};
use crate::checkpoints;
use crate::journal::{Journal, Next};
use crate::{Audit, AuditError, AuditOptions, LogSource, first_key_list};

/// The commits of an archive, in order.
#[derive(Clone, Debug)]
pub(super) struct ArchivedCommits {
    parts: PartReader,
    /// The unread commits of the current part. `None` between parts.
    current: Option<VecDeque<Commit>>,
    /// The size of the last checkpoint that was seen.
    known: u64,
    /// The number of newer checkpoints to follow.
    rounds: u8,
    /// The node's base, once the archive is known to lack entries before it. Only its kept commits are read then.
    pub(super) base: Arc<Base>,
}

impl ArchivedCommits {
    pub(super) fn new(archive: NodeArchive) -> Self {
        let parts = PartReader::new(archive);
        Self { parts, current: None, known: 0, rounds: ROUNDS, base: Arc::default() }
    }

    pub(super) const fn archive(&self) -> &NodeArchive {
        &self.parts.archive
    }

    /// Returns the number of entries that a reader must have got by the end, according to the checkpoint.
    pub(super) fn expected_entries(&self) -> u64 {
        if self.rounds == 0 || self.archive().revoked().is_some() { 0 } else { self.known }
    }

    /// Returns the commit that starts at entry `next`, or the first one after that which is not pruned.
    pub(super) fn read(&mut self, next: u64) -> Result<Next, AuditError> {
        let next = self.base.stored_from(next).start;
        // [FLT-6] A thief may have written the rest.
        if self.archive().revoked().is_some_and(|node| next >= node.size()) {
            return Ok(Next::End);
        }
        let broken = |what| Ok(Next::Broken { index: next, what, entries: Vec::new() });
        if self.current.is_none() {
            if self.is_overtaken(next)? {
                return Ok(Next::End);
            }
            self.current = match self.parts.read_from(next) {
                Err(error @ ArchiveError::Damaged { .. }) => {
                    // [PRU-9] The node may have pruned this entry before it had an archive.
                    let base = unless_damaged(self.archive().base())?;
                    let Some(base) = base.filter(|it| self.base.index == 0 && it.is_pruned(next))
                    else {
                        return broken(What::Part(error.to_string()));
                    };
                    self.base = Arc::new(base);
                    return self.read(next);
                }
                Ok(commits) if commits.is_empty() => return Ok(Next::End),
                commits => Some(commits?.into()),
            };
        }
        let is_pruned = |it: &mut Commit| it.first < next && self.base.is_pruned(it.first);
        while self.current.as_mut().and_then(|it| it.pop_front_if(is_pruned)).is_some() {}
        match self.current.as_mut().and_then(VecDeque::pop_front) {
            Some(commit) if commit.first == next => Ok(Next::Commit(Box::new(commit))),
            Some(_) => broken(What::Files("two parts disagree about their commits")),
            None => {
                self.current = None;
                Ok(Next::FileEnd)
            }
        }
    }

    /// Returns whether to stop before the end. A key that was read as destroyed may have its note in a
    /// later part, so a reader follows the node, for a limited time.
    fn is_overtaken(&mut self, next: u64) -> Result<bool, ArchiveError> {
        if next < self.known {
            return Ok(false);
        }
        let size =
            unless_damaged(self.archive().checkpoint())?.map(|it| it.checkpoint.untrusted().size);
        let Some(size) = size.filter(|size| *size > self.known) else { return Ok(false) };
        self.known = size;
        self.rounds = self.rounds.saturating_sub(1);
        Ok(self.rounds == 0)
    }
}

impl NodeArchive {
    /// Starts an audit of this archive.
    ///
    /// # Errors
    /// [`AuditError`] if the storage fails, or the archive does not belong to the pinned node.
    pub fn start_audit(&self, options: &AuditOptions) -> Result<Audit, AuditError> {
        let node = self.did;
        if let Some(expected) = options.pin.filter(|pin| *pin != node) {
            return Err(AuditError::OtherNode { expected, found: node });
        }
        let mut auditor = Auditor::new(node);
        // A running node is ahead of its archive.
        let state = self.listed.as_ref().map(|it| it.state);
        if !matches!(state, Some(NodeState::Retired | NodeState::Lost)) {
            auditor = auditor.of_copy();
        }
        let due = clock::now().saturating_sub(UPLOAD_TIME);
        auditor.accept_erasures_since(due);
        auditor.expect_archived_until(self.revoked().map_or(due, |_| u64::MAX));
        let checkpoint = checkpoint_to_audit(self, options, &mut auditor)?;
        let archive = if options.log_only { self.clone().without_keys() } else { self.clone() };
        let mut journal = Journal::of_archive(archive.clone(), 0);
        // [PRU-9] An archive with all entries is audited in full, whatever the node has pruned.
        if let Some(base) = archive.base_after_gap()? {
            journal.use_base(Arc::new(base));
        }
        // Other nodes need it for proofs, and auditors without keys for everything.
        let stored = unless_damaged(archive.key_list())?;
        if stored.is_none() && checkpoint.is_some() {
            auditor.find(Finding::of_log(What::Files("the object key-list is missing or damaged")));
        }
        match (&options.key_list, archive.reads_keys()) {
            (Some(keys), _) => auditor.key_list(Verified::clone(keys)),
            (None, true) => first_key_list(journal.clone())?
                .into_iter()
                .for_each(|it| auditor.begin_with_keys(it)),
            (None, false) => stored.into_iter().for_each(|it| auditor.key_list(it)),
        }
        if !archive.reads_keys() {
            auditor = auditor.without_record_keys();
        }
        let log = LogSource::Checkpoint(checkpoint);
        let mut audit = Audit::start(auditor, node, Some(journal), log, options)?;
        audit.context.state = state;
        Ok(audit)
    }
}

/// [ARC-8] Returns the newest checkpoint that the archive must have, and reports if its own is older.
fn checkpoint_to_audit(
    archive: &NodeArchive,
    options: &AuditOptions,
    auditor: &mut Auditor,
) -> Result<Option<SignedCheckpoint>, AuditError> {
    let mut find = |what: String| auditor.find(Finding::of_log(What::Checkpoint(what)));
    let listed = archive.listed.as_ref().and_then(|it| it.checkpoint.clone());
    let stored = archive.checkpoint();
    let is_missing = matches!(stored, Ok(None));
    let own = match stored {
        _ if archive.revoked().is_some() => listed.clone(),
        Err(ArchiveError::Damaged { what, .. }) => {
            find(what);
            None
        }
        own => own?.map(|growth| growth.checkpoint),
    };
    let seen =
        options.home.as_ref().map(|it| checkpoints::archived(it, &archive.did)).transpose()?;
    let order = |it: &SignedCheckpoint| it.untrusted().sort_key();
    let known = listed.iter().chain(seen.iter().flatten()).max_by_key(|it| order(it)).cloned();
    if let Some(known) = known.filter(|known| Some(order(known)) > own.as_ref().map(order)) {
        let size = known.untrusted().size;
        find(format!(
            "the archive had {size} entries before, but its checkpoint is now missing or older"
        ));
        return Ok(Some(known));
    }
    if is_missing && needs_checkpoint(archive) {
        find("missing; the node has never uploaded its log, or the archive was deleted".to_owned());
    }
    if let Some(listed) = listed.as_ref().map(SignedCheckpoint::untrusted) {
        auditor.kept(listed.sort_key().0, checkpoints::head(listed));
    }
    Ok(own)
}

/// [ARC-8] Returns whether a checkpoint must exist. Only a roster can say that a node is new, or that
/// it ended before its first upload.
fn needs_checkpoint(archive: &NodeArchive) -> bool {
    archive.listed.as_ref().is_none_or(|node| {
        node.state == NodeState::Active && clock::now().abs_diff(node.since) > UPLOAD_TIME
    })
}

fn unless_damaged<T>(read: Result<Option<T>, ArchiveError>) -> Result<Option<T>, ArchiveError> {
    match read {
        Err(ArchiveError::Damaged { .. }) => Ok(None),
        read => read,
    }
}

const ROUNDS: u8 = 5;
/// [ARC-7] The time that an entry or an erasure may take to reach the archive, in microseconds.
const UPLOAD_TIME: u64 = 15 * 60 * SECOND;
