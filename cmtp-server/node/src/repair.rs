//! [JRN-25] Repairs the damaged files of a stopped node's journal from a copy.
//!
//! The copy may be older, or of another history. So a commit must have the entries of the node's own log, and the
//! node's signature. A key must decrypt its record, and no entry of the node's own journal may erase it.

mod copy;
mod missing;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use cmtp_client_audit::AuditError;
use cmtp_codec::journal::{Base, Commit, Degree, EncryptionKeys, Hidden, KeptSegment, Record};
use cmtp_codec::{Entry, PublicKey};
use cmtp_journal::files::{self, FileKind};
use cmtp_journal::{Cause, DamagedFile, Gap, Item, KeySource, Reader, Remains, Step, base};
use cmtp_server_core::config::{JOURNAL, LOG};
use cmtp_server_store::journal::base::{read_own, restore, write_kept};
use cmtp_server_store::journal::{
    EntryBytes, JournalOpenError, SignatureCheck, Survey, extend, lock, read_error,
};
use cmtp_server_store::log::{LogDir, LogError, newest_checkpoint};
use cmtp_server_store::node_keys::NodeKeys;
use cmtp_spec::EntryType;

use crate::repair::copy::JournalCopy;
use crate::repair::missing::Placeholders;

/// Repairs the journal in the data directory `data`, as far as `copy` allows. Returns the name of each file
/// that it has rewritten, or a pattern for those of a segment. Must be called outside a runtime.
///
/// `copy` is a backup, the data directory of another member, or the URL of an archive. Without it, only the
/// node's log is used, which has the entries but not their records.
///
/// # Errors
/// [`RepairError`] if the node is running, or a file can't be read or written. Damage that remains is no error.
pub fn repair_journal(
    data: &Path,
    keys: &NodeKeys,
    copy: Option<&Path>,
) -> Result<Vec<String>, RepairError> {
    let dir = data.join(JOURNAL);
    let _locked = match lock(&dir) {
        Err(JournalOpenError::InUse { .. }) => return Err(RepairError::Running),
        locked => locked?,
    };
    let checkpoint = newest_checkpoint(&data.join(LOG), keys)?;
    let (log, logged) = checkpoint.map_or((0, 0), |(number, it)| (number, it.size));
    let mut names = Vec::new();
    if read_own(&dir, keys).is_ok_and(|it| it.is_damaged) {
        restore(&dir)?;
        names.push(base::NAME.to_owned());
    }
    let mut repair = Repair {
        base: base::read(&dir).map_err(read_error)?.base,
        dir,
        node: keys.public(),
        log: LogDir::new(data.join(LOG).join(log.to_string())),
        logged,
        signatures: SignatureCheck::new(keys, log),
        copy: copy.map(|it| JournalCopy::open(it, keys.public())).transpose()?,
    };
    let mut rewritten = BTreeSet::new();
    let mut placeholders = Placeholders::default();
    // No message gets a key back while an erasure may be hidden, so those need a second round.
    for _ in 0..2 {
        let mut survey = repair.survey()?;
        if placeholders.add(&repair, &survey).map_err(repair.io())? {
            survey = repair.survey()?;
        }
        let files = repair.all(&survey)?;
        let is_done = files.is_empty() || !survey.has_lost_notes;
        rewritten.extend(files);
        if is_done {
            break;
        }
    }
    names.extend(rewritten.into_iter().map(|first| files::name(first, "*")));
    Ok(names)
}

/// A repair in progress.
struct Repair {
    dir: PathBuf,
    node: PublicKey,
    base: Base,
    /// The directory of the newest log, and the size of its checkpoint.
    log: LogDir,
    logged: u64,
    signatures: SignatureCheck,
    copy: Option<JournalCopy>,
}

/// One segment or write-ahead log.
struct JournalFile {
    kind: FileKind,
    /// Its entries. Of kept commits, those from the first damaged run to the last.
    entries: Range<u64>,
    kept: Option<KeptSegment>,
}

impl Repair {
    fn survey(&mut self) -> Result<Survey, JournalOpenError> {
        let mut survey = Survey::read(&self.dir, self.node, Some(&mut self.signatures))?;
        survey.has_lost_notes |= survey.entries < self.logged;
        Ok(survey)
    }

    /// Returns the first entry of each file that it has rewritten.
    fn all(&mut self, survey: &Survey) -> Result<Vec<u64>, RepairError> {
        let files = files::list(&self.dir).map_err(self.io())?.split_off(&self.base.index);
        let mut rewritten = self.all_kept(survey)?;
        let others = survey.damaged.iter().filter(|it| it.first < KeptSegment::NUMBER_END);
        let mut starts = Vec::from_iter(others.map(|it| match it.cause {
            Cause::Missing(_) => it.entries.start,
            _ => it.first,
        }));
        // [JRN-7] Damage to the last commits looks like a torn write, but the log knows of them.
        starts.extend((survey.entries < self.logged).then_some(survey.entries));
        let damaged = starts.into_iter().filter_map(|it| files.range(..=it).next_back());
        for (&first, &kind) in BTreeMap::from_iter(damaged) {
            let next = files.range(first + 1..).next().map(|(next, _)| *next);
            let entries = first..next.unwrap_or(survey.entries.max(self.logged));
            if let Some(commits) =
                self.repaired(&JournalFile { kind, entries, kept: None }, survey)?
            {
                extend::replace(&self.dir, &self.node, first, commits).map_err(self.io())?;
                rewritten.push(first);
            }
        }
        Ok(rewritten)
    }

    /// Like [`Self::all`], for the segments of kept commits.
    fn all_kept(&mut self, survey: &Survey) -> Result<Vec<u64>, RepairError> {
        let mut rewritten = Vec::new();
        for kept in self.base.segments.clone() {
            let id = files::id_of(&kept);
            let damaged =
                || survey.damaged.iter().filter(|it| it.first == id).map(|it| &it.entries);
            let (Some(start), Some(end)) =
                (damaged().map(|it| it.start).min(), damaged().map(|it| it.end).max())
            else {
                continue;
            };
            let start = self.base.stored_before(start + 1).map_or(start, |run| run.start);
            let kind = FileKind::Segment { wal_remains: false };
            let file = JournalFile { kind, entries: start..end, kept: Some(kept.clone()) };
            if let Some(commits) = self.repaired(&file, survey)? {
                let commits = commits.into_iter().map(Ok);
                write_kept(&self.dir, &self.node, kept.number, commits).map_err(self.io())?;
                rewritten.push(id);
            }
        }
        Ok(rewritten)
    }

    /// Returns the commits that `file` should have. Returns `None` if nothing changes, or if a commit is in no copy.
    fn repaired(
        &mut self,
        file: &JournalFile,
        survey: &Survey,
    ) -> Result<Option<Vec<Commit>>, RepairError> {
        let copies = match &self.copy {
            Some(copy) => copy.commits(file.entries.clone(), &self.base)?,
            None => BTreeMap::new(),
        };
        let mut reader = Reader::new(&self.dir, self.node, KeySource::Segment);
        reader.seek(file.entries.start).map_err(read_error)?;
        let mut commits = Vec::new();
        let mut has_changed = false;
        while let Step::Item(item) = reader.read().map_err(read_error)? {
            let gap = match item {
                Item::Commit(commit) if self.signatures.is_signed(&commit) => {
                    commits.push(commit);
                    continue;
                }
                Item::Commit(commit) => Gap::of_entries(file.entries.start, commit),
                Item::Gap(gap) => *gap,
            };
            let Some(found) = self.fill(gap, file, &copies) else { return Ok(None) };
            commits.extend(found);
            has_changed = true;
        }
        let rest = reader.next_index()..file.entries.end;
        if file.kept.is_none() && !rest.is_empty() {
            let found = if file.kind == FileKind::Wal {
                let logged = self.log.entries(self.logged, rest.clone());
                logged.and_then(|it| self.take(rest, &it, &copies))
            } else {
                let first = file.entries.start;
                let damage = DamagedFile { first, entries: rest, cause: Cause::FewRecords };
                self.fill(Gap::new(damage, Remains::Nothing(0)), file, &copies)
            };
            let Some(found) = found else { return Ok(None) };
            commits.extend(found);
            has_changed = true;
        }
        for commit in &mut commits {
            let copied = copies.get(&commit.first).map_or(&[][..], |it| &it.pieces);
            for (offset, (index, piece)) in (commit.first..).zip(&mut commit.pieces).enumerate() {
                has_changed |= restore_keys(index, piece, copied.get(offset), survey);
            }
        }
        Ok(has_changed.then_some(commits))
    }

    /// Returns the commits of a `gap` in `file`.
    fn fill(
        &mut self,
        gap: Gap,
        file: &JournalFile,
        copies: &BTreeMap<u64, Commit>,
    ) -> Option<Vec<Commit>> {
        let entries = gap.damage.entries;
        // The log has no bundles before the base.
        let own = match (&file.kept, &gap.remains) {
            (None, _) => self.log.entries(self.logged, entries.clone()),
            (Some(_), Remains::Entries(it)) => {
                Some(it.pieces.iter().map(|it| it.entry.to_bytes()).collect())
            }
            (Some(_), _) => Some(Vec::new()),
        };
        if let Remains::Records(mut commit) = gap.remains {
            let logged = own.unwrap_or_default();
            let copied = copies.get(&commit.first).into_iter().flat_map(|it| &it.pieces);
            let logged = Vec::from_iter(logged.iter().filter_map(Entry::from_bytes));
            // The record's own signature confirms the entries.
            for candidates in [logged, copied.map(|it| it.entry).collect()] {
                commit.pieces.iter_mut().zip(candidates).for_each(|(it, entry)| it.entry = entry);
                if self.signatures.is_signed(&commit) {
                    return Some(vec![commit]);
                }
            }
            return None;
        }
        let mut commits = self.take(entries.clone(), &own?, copies)?;
        if commits.iter().map(|it| it.pieces.len() as u64).sum::<u64>()
            != entries.end - entries.start
        {
            return None;
        }
        // [ERA-3] No key is destroyed while it is in a write-ahead log. In a segment, the node's own keys count.
        if file.kind != FileKind::Wal {
            let own =
                extend::stored_keys(&self.dir, file.entries.start, file.kept.as_ref(), entries)
                    .unwrap_or_default();
            let mut own = own.as_chunks().0.iter().copied().map(EncryptionKeys);
            for piece in commits.iter_mut().flat_map(|it| &mut it.pieces) {
                piece.hidden.keys = own.next().unwrap_or(Hidden::EMPTIED.keys);
            }
        }
        Some(commits)
    }

    /// Returns the copies of the commits that have `entries`, if they agree with those that are `logged`.
    fn take(
        &mut self,
        entries: Range<u64>,
        logged: &[EntryBytes],
        copies: &BTreeMap<u64, Commit>,
    ) -> Option<Vec<Commit>> {
        let mut commits = Vec::new();
        let mut next = entries.start;
        while next < entries.end {
            let commit = copies.get(&next).filter(|it| !it.pieces.is_empty())?;
            let logged = logged.iter().skip((next - entries.start) as usize);
            let is_same =
                commit.pieces.iter().zip(logged).all(|(it, own)| it.entry.to_bytes() == *own);
            if !is_same || !self.signatures.is_signed(commit) {
                return None;
            }
            next += commit.pieces.len() as u64;
            commits.push(commit.clone());
        }
        Some(commits)
    }

    fn io(&self) -> impl FnOnce(io::Error) -> JournalOpenError + use<> {
        let path = self.dir.clone();
        move |source| JournalOpenError::Io { path, source }
    }
}

/// Replaces each key of `piece` that does not decrypt it: by zeros if it is erased, and else by that of `copy`.
/// Returns whether anything has changed.
fn restore_keys(index: u64, piece: &mut Record, copy: Option<&Record>, survey: &Survey) -> bool {
    let Record { entry, hidden, .. } = piece;
    let may_be_erased =
        entry.is_of_message() || entry.is_key_name() || entry.entry_type == EntryType::CHANGES;
    let before = hidden.clone();
    // Retention empties a record whose keys are zeros. Any other keeps its own ciphertexts.
    let is_emptied = before.content.is_empty();
    let copy =
        copy.filter(|_| !(may_be_erased && survey.has_lost_notes)).map(|it| match is_emptied {
            true => it.hidden.clone(),
            false => Hidden { keys: it.hidden.keys, ..before.clone() },
        });
    let copy = copy.as_ref();
    let (content_key, cores_key) = hidden.keys.0.split_at_mut(EncryptionKeys::DESTROYED.len());
    if before.content(&entry.seal).is_none() {
        if survey.is_erased(index, Degree::Redact) {
            content_key.fill(0);
        } else if let Some(copy) = copy.filter(|it| it.content(&entry.seal).is_some()) {
            content_key.copy_from_slice(copy.keys.content());
            hidden.content = copy.content.clone();
        }
    }
    if before.cores(&entry.seal).is_none() {
        if survey.is_erased(index, Degree::Forget) {
            cores_key.fill(0);
        } else if let Some(copy) = copy.filter(|it| it.cores(&entry.seal).is_some()) {
            cores_key.copy_from_slice(copy.keys.cores());
            hidden.cores = copy.cores.clone();
        }
    }
    *hidden != before
}

/// An error that ends a repair.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RepairError {
    /// The node is running.
    #[error("the node is running; stop it before a repair")]
    Running,
    /// The journal can't be read or written.
    #[error(transparent)]
    Journal(#[from] JournalOpenError),
    /// The log can't be read.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The copy can't be read.
    #[error(transparent)]
    Copy(#[from] AuditError),
    /// The copy has no journal of this node.
    #[error("{}: no journal of this node; pass a backup, another member's data directory, or the archive's URL", .0.display())]
    NoCopy(PathBuf),
}
