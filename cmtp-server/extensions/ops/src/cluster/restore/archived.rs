//! [ARC-9] Adds the entries that an archive in S3 has beyond a backup, or all of them.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::Bytes;
use cmtp_client_audit::archive::{Archive, NodeArchive};
use cmtp_client_audit::{Audit, AuditError, AuditOptions, Journal, Next, unreadable};
use cmtp_codec::audit::{Finding, What};
use cmtp_codec::fleet::{Certificate, NodeState};
use cmtp_codec::journal::{Commit, Degree, Record, SettingReader};
use cmtp_codec::log::{Checkpoint, SignedCheckpoint, parse_log_origin};
use cmtp_codec::{KeyList, Mark, PublicKey, Verified};
use cmtp_journal::base;
use cmtp_server_core::config::JOURNAL;
use cmtp_server_node::repeat::Removals;
use cmtp_server_node::upload::{UploadError, check_keys_place, is_archive_damage};
use cmtp_server_store::clock;
use cmtp_server_store::journal::extend::{append, finish_logs};
use cmtp_server_store::log::read;
use cmtp_server_store::node_keys::NodeKeys;
use cmtp_spec::EntryType;

use crate::cluster::restore::erasure_notes::ErasureNotes;
use crate::cluster::restore::{RestoreError, at, log, pruned};

/// A journal with all archived entries.
pub(super) struct Extended {
    /// The tree of all entries.
    pub(super) tree: Mark,
    /// The key lists that the backup lacks.
    pub(super) lists: Vec<KeyList>,
    /// The erasures whose notes were not uploaded.
    pub(super) erasures: Removals,
    /// Facts that the operator should know.
    pub(super) warnings: Vec<String>,
    pub(super) notes: LastNotes,
    /// The unverified checkpoint with which the node announced entries that the archive lacks.
    pub(super) claim: Option<SignedCheckpoint>,
}

/// The settings that were in force at the end of a journal.
#[derive(Default)]
pub(super) struct LastNotes {
    pub(super) config: LastNote,
    pub(super) policy: LastNote,
    pub(super) peers: LastNote,
    pub(super) keys: LastNote,
    settings: SettingReader,
}

/// The last note of one type.
#[derive(Default)]
pub(super) enum LastNote {
    #[default]
    None,
    Unreadable,
    Content(Bytes),
}

impl Extended {
    /// Returns a journal with the tree `tree`, to which nothing was added.
    pub(super) fn unchanged(tree: Mark) -> Self {
        let (lists, erasures, warnings, notes) = Default::default();
        Self { tree, lists, erasures, warnings, notes, claim: None }
    }
}

impl LastNotes {
    fn add(&mut self, record: &Record) {
        let note = match record.entry.setting().unwrap_or(record.entry.entry_type) {
            EntryType::CONFIG => &mut self.config,
            EntryType::POLICY => &mut self.policy,
            EntryType::PEERS => &mut self.peers,
            EntryType::KEYS => &mut self.keys,
            _ => return,
        };
        let content = match self.settings.read(record) {
            Some(setting) => setting.content,
            None => record.hidden.content(&record.entry.seal),
        };
        *note = content.map_or(LastNote::Unreadable, LastNote::Content);
    }

    /// Returns the number of the last key list, if that can be read.
    pub(super) fn key_list(&self) -> Option<u64> {
        Some(self.list()?.number)
    }

    /// Returns whether the last key list says that the layer key `key` may be stolen.
    pub(super) fn marks(&self, key: &PublicKey) -> bool {
        self.list().is_some_and(|list| list.is_marked(key))
    }

    fn list(&self) -> Option<Verified<KeyList>> {
        KeyList::from_bytes(self.keys.content()?.clone()).ok()?.verify().ok()
    }
}

impl LastNote {
    pub(super) const fn exists(&self) -> bool {
        !matches!(self, Self::None)
    }

    pub(super) const fn content(&self) -> Option<&Bytes> {
        match self {
            Self::Content(content) => Some(content),
            _ => None,
        }
    }
}

/// Extends the journal in `staging`, which has `size` entries, and verifies the result.
pub(super) fn extend(
    staging: &Path,
    size: u64,
    archive: &NodeArchive,
    keys: &NodeKeys,
) -> Result<Extended, RestoreError> {
    check_keys_place(archive).map_err(|error| match error {
        // Its advice is for a node that can upload the keys again. Here they may be the only copy.
        UploadError::KeysMoved { place, object } => RestoreError::KeysElsewhere { place, object },
        error => RestoreError::ArchiveSettings(Box::new(error)),
    })?;
    // The node uploads a base only after the entries that it depends on.
    let base = pruned::base_after(size, archive)?;
    let checkpoint = archive.checkpoint().map_err(AuditError::from)?.map(|it| it.checkpoint);
    let checkpoint = checkpoint
        .ok_or_else(|| unusable(archive, "it has no checkpoint of this node; check archive.url"))?;
    // A stranger could otherwise make the archive end at any commit.
    let number = parse_log_origin(&checkpoint.untrusted().origin).map(|(_, number)| number);
    let key = number.map(|number| keys.log_key(number)).transpose()?;
    let tree = key.and_then(|key| read(checkpoint.note(), &key).ok());
    let Some((number, tree)) = number.zip(tree) else {
        return Err(unusable(archive, "the node has not signed its checkpoint"));
    };
    let (directory, node) = (staging.join(JOURNAL), archive.did);
    let (next, size) = base.as_ref().map_or((size, size), |it| (it.index, 0));
    match base {
        Some(base) => pruned::replace_journal(staging, archive, base, number, keys)?,
        None => finish_logs(&directory, &node, u64::MAX).map_err(at(&directory))?,
    }
    let mut source = Journal::of_archive(archive.clone(), next);
    let (mut commits, mut bytes) = (Vec::new(), 0);
    loop {
        match source.read()? {
            Next::Commit(commit) => {
                bytes += commit.size();
                commits.push(*commit);
            }
            Next::Broken { index, what, .. } => {
                return Err(unusable(archive, Finding::at(index, what)));
            }
            Next::End => break,
            _ if bytes < SEGMENT_BYTES => {}
            _ => {
                append(&directory, &node, std::mem::take(&mut commits)).map_err(at(&directory))?;
                bytes = 0;
            }
        }
    }
    append(&directory, &node, commits).map_err(at(&directory))?;
    let mut extended = verify(staging, size, archive, checkpoint.untrusted())?;
    log::write(staging, number, &tree, keys)?;
    let claim = archive.keys.get(NodeArchive::CLAIM).map_err(AuditError::from)?;
    let claim = claim.and_then(|it| SignedCheckpoint::parse(str::from_utf8(&it.bytes).ok()?).ok());
    extended.claim = claim.filter(|it| it.untrusted().size > extended.tree.size);
    if let Some(claimed) = extended.claim.as_ref().map(|it| it.untrusted().size) {
        let found = extended.tree.size;
        extended
            .warnings
            .push(format!("the node had {claimed} entries, but the archive has only {found}"));
    }
    Ok(extended)
}

/// [FLT-7] Fails if the fleet of the node with the key `list` no longer has it.
pub(super) fn check_active(
    archive: &Archive,
    list: &Verified<KeyList>,
) -> Result<(), RestoreError> {
    let Some(certificate) = Certificate::of(list) else { return Ok(()) };
    let stored = archive
        .roster()
        .map_err(AuditError::from)?
        .filter(|it| it.roster.fleet == certificate.fleet);
    match stored
        .and_then(|it| Some(it.roster.find(&list.root)?.state))
        .filter(|it| *it != NodeState::Active)
    {
        Some(state) => {
            Err(RestoreError::ArchiveSettings(Box::new(UploadError::Retired(state.as_str()))))
        }
        None => Ok(()),
    }
}

/// Audits the journal, because the node is about to sign a log with whatever it has.
fn verify(
    staging: &Path,
    size: u64,
    archive: &NodeArchive,
    checkpoint: &Checkpoint,
) -> Result<Extended, RestoreError> {
    let mut options = AuditOptions::default();
    options.pin = Some(archive.did);
    let mut audit = Audit::open(staging, &options)?;
    let mut levels = base::read(&staging.join(JOURNAL)).map_err(unreadable)?.base.edge;
    let (mut lists, mut is_continued) = (Vec::new(), false);
    let mut unlogged = BTreeMap::new();
    let mut notes = LastNotes::default();
    let mut erasure_notes = ErasureNotes::default();
    let mut take = |commit: &Commit| {
        for (index, record) in (commit.first..).zip(&commit.pieces) {
            if index >= checkpoint.size && !record.hidden.keys.has_content() {
                unlogged.insert(index, record.entry.seal);
            }
            notes.add(record);
            if index >= size {
                erasure_notes.add(index, record);
            }
            if index == levels.size() {
                levels.push(record.entry.leaf(), |_, _| {});
            }
            is_continued |= checkpoint.size == levels.size() && checkpoint.root == levels.root();
            if record.entry.entry_type == EntryType::KEYS && index >= size {
                let list = record.hidden.content(&record.entry.seal);
                let list = list.and_then(|it| KeyList::from_bytes(it).ok()?.verify().ok());
                lists.extend(list.filter(|it| it.root == archive.did).map(|it| it.into_inner()));
            }
        }
    };
    let mut has_more = true;
    while has_more {
        has_more = audit.step_with(|commit, _| take(commit))?;
        let is_serious = |it: &Finding| it.index >= Some(size) && is_archive_damage(it);
        if let Some(finding) = audit.findings().into_iter().find(is_serious) {
            return Err(unusable(archive, finding));
        }
    }
    if !is_continued {
        return Err(unusable(archive, "it lacks entries, or does not continue this backup"));
    }
    if let Some(index) = erasure_notes.find_changed(&staging.join(JOURNAL))? {
        let what = format!("the erasure in entry {index} names an entry of another message");
        return Err(unusable(archive, what));
    }
    let (mut erasures, mut unexplained) = (Removals::default(), 0);
    for Finding { index, what, .. } in
        audit.finish(clock::now())?.1.into_iter().filter(|it| it.index >= Some(size))
    {
        let degree = match what {
            What::ErasedSilently => Degree::Redact,
            What::ForgottenSilently => Degree::Forget,
            _ => continue,
        };
        match index.and_then(|index| unlogged.get(&index)) {
            Some(seal) => erasures.add_erasure(degree, seal),
            None => unexplained += 1,
        }
    }
    let warning = format!(
        "messages whose keys were destroyed in the archive without a record: {unexplained}"
    );
    let tree = Mark { size: levels.size(), root: levels.root() };
    Ok(Extended {
        claim: None,
        tree,
        lists,
        erasures,
        notes,
        warnings: Vec::from_iter((unexplained > 0).then_some(warning)),
    })
}

pub(super) fn unusable(archive: &NodeArchive, what: impl ToString) -> RestoreError {
    AuditError::from(archive.records.damaged("", what)).into()
}

const SEGMENT_BYTES: usize = 32 << 20;
