//! [LOG-30] The revocations, removals and erasures that a restore has lost, and that the node repeats.
//!
//! `cmtpd restore` finds them in the data that it replaces, and erases at once. It leaves the rest in a
//! file. The node journals that before it serves, because only a running node can write its new log.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use cmtp_base::files::{Existing, sync_directory, write_whole};
use cmtp_codec::journal::{Degree, Erasure, Record};
use cmtp_codec::session::{Message, Random};
use cmtp_codec::team::{Change, MemberState, Team, TeamEntry};
use cmtp_codec::{Digest, Entry, PublicKey};
use cmtp_journal::removals::{NAME as FILE, is_erasure};
use cmtp_server_builtin::evidence::erase::{EraseError, Eraser};
use cmtp_server_core::access::sessions::Revoked;
use cmtp_server_core::config::{INDEX, JOURNAL, user_ids};
use cmtp_server_store::index::Index;
use cmtp_server_store::journal::{FindError, Journal, Named};
use cmtp_server_store::ledger::RebuildError;
use cmtp_server_store::node_keys::NodeKeys;
use cmtp_spec::EntryType;
use data_encoding::HEXLOWER;

use crate::erase_closed::{finish_in_copy, repeat_in_copy};
use crate::{Node, NodeError};

/// Lost entries that took access or data away, one per line: the type, a space and the content.
///
/// The line of a `config` entry has only the forms of users' IDs, on which the removals of users depend.
#[derive(Debug, Default)]
pub struct Removals(Vec<String>);

impl Removals {
    /// Adds a lost record, if it may take something away.
    pub fn add(&mut self, record: &Record) {
        let Entry { entry_type, seal, message_id, .. } = record.entry;
        let content = match entry_type {
            EntryType::REVOKED | EntryType::TEAM => {
                record.hidden.content(&seal).and_then(|it| String::from_utf8(it.into()).ok())
            }
            EntryType::CONFIG => record.hidden.content(&seal).and_then(|it| {
                serde_json::to_string(&user_ids::in_entry(&String::from_utf8_lossy(&it))).ok()
            }),
            _ => Degree::of(entry_type).map(|_| {
                let first = Erasure::read(record).and_then(|it| it.pieces.first().copied());
                let id = HEXLOWER.encode(&message_id);
                first.map_or_else(|| seal.to_string(), |first| format!("{seal} {first} {id}"))
            }),
        };
        let line = |(name, content): (&str, String)| format!("{name} {}", content.trim_end());
        self.0.extend(entry_type.name().zip(content).map(line));
    }

    /// Adds the erasure of the message with this seal.
    pub fn add_erasure(&mut self, degree: Degree, seal: &Digest) {
        self.0.extend(degree.entry_type().name().map(|name| format!("{name} {seal}")));
    }

    /// Adds the erasures that still wait in the data directory `data`, as far as they can be read.
    pub fn add_waiting_erasures(&mut self, data: &Path) {
        let waiting = Self::load(data).unwrap_or_default();
        self.0.extend(waiting.0.into_iter().filter(|line| is_erasure(line)));
    }

    /// Adds a change to the team.
    pub fn add_change(&mut self, key: PublicKey, change: Change) {
        let entry = TeamEntry { salt: Random([0; 32]), time: 0, key, change }.to_bytes();
        let line = |name| format!("{name} {}", String::from_utf8_lossy(&entry).trim_end());
        self.0.extend(EntryType::TEAM.name().map(line));
    }

    /// Adds the revocation of every session.
    pub fn end_sessions(&mut self) {
        self.0.extend(EntryType::REVOKED.name().map(|name| format!("{name} {ALL_SESSIONS}")));
    }

    /// Adds them to those that wait in the data directory `data`.
    pub fn save(&self, data: &Path) -> io::Result<()> {
        let mut all = Self::load(data)?;
        all.0.extend_from_slice(&self.0);
        all.replace(data)
    }

    /// Removes those that wait in the data directory `data`, and returns them.
    pub fn take(data: &Path) -> io::Result<Self> {
        let all = Self::load(data)?;
        Self::default().replace(data)?;
        Ok(all)
    }

    /// Makes them the only ones that wait in the data directory `data`.
    fn replace(&self, data: &Path) -> io::Result<()> {
        let file = data.join(FILE);
        if !self.0.is_empty() {
            return write_whole(&file, self.0.join("\n").as_bytes(), Existing::Replace);
        }
        match fs::remove_file(file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.and_then(|()| sync_directory(data)),
        }
    }

    pub(super) fn has_erasures(&self) -> bool {
        self.0.iter().any(|line| is_erasure(line))
    }

    /// Drops the erasures whose message `journal` lacks, because it was lost too.
    pub(super) fn drop_missing(&mut self, journal: &Journal) -> io::Result<()> {
        let mut lines = Vec::new();
        let mut names = Vec::new();
        for line in self.0.iter().filter(|line| is_erasure(line)) {
            let name = line.split_once(' ').and_then(|(_, it)| erased_message(journal, it));
            let Some(name) = name else { continue };
            lines.push(line.clone());
            names.push(name);
        }
        let found = if names.is_empty() { Vec::new() } else { journal.find_messages(&names)? };
        self.0.retain(|line| !is_erasure(line));
        for (line, found) in lines.into_iter().zip(found) {
            if !matches!(found, Err(FindError::Missing(_))) {
                self.0.push(line);
            }
        }
        Ok(())
    }

    /// Repeats the erasures in `journal`. Keeps only those that its messages don't allow, and returns the reasons.
    pub(super) async fn erase(
        &mut self,
        eraser: &Eraser,
        journal: &Journal,
    ) -> Result<Vec<EraseError>, EraseError> {
        let mut left = Vec::new();
        let mut reasons = Vec::new();
        for degree in [Degree::Redact, Degree::Forget] {
            let entry_type = degree.entry_type();
            let mut lines = Vec::new();
            let mut names = Vec::new();
            for line in BTreeSet::from_iter(self.of(entry_type)) {
                let Some(name) = erased_message(journal, line) else { continue };
                lines.push(format!("{} {line}", entry_type.name().unwrap_or_default()));
                names.push(name);
            }
            if names.is_empty() {
                continue;
            }
            let results = eraser.erase(names, degree).await?;
            for (line, result) in lines.into_iter().zip(results) {
                match result {
                    // A missing message was lost too.
                    Ok(_) | Err(EraseError::Find(FindError::Missing(_))) => {}
                    Err(error @ EraseError::Journal(_)) => return Err(error),
                    Err(reason) => {
                        left.push(line);
                        reasons.push(reason);
                    }
                }
            }
        }
        self.0.retain(|line| !is_erasure(line));
        self.0.extend(left);
        Ok(reasons)
    }

    /// Returns whether one of them removes a key from the team.
    pub(super) fn has_removed_key(&self) -> bool {
        let entries = self.of(EntryType::TEAM).map(|line| TeamEntry::from_bytes(line.as_bytes()));
        entries.flatten().any(|it| matches!(it.change, Change::Remove))
    }

    /// Returns the forms of users' IDs in the last lost `config` entry.
    pub(super) fn user_ids(&self) -> Option<Vec<String>> {
        let line = self.of(EntryType::CONFIG).last()?;
        Some(serde_json::from_str(line).unwrap_or_default())
    }

    /// Like [`Self::load`], with an error that names the file.
    pub(super) fn waiting_in(data: &Path) -> Result<Self, NodeError> {
        Self::load(data).map_err(|source| NodeError::Repeat { path: data.join(FILE), source })
    }

    fn load(data: &Path) -> io::Result<Self> {
        match fs::read_to_string(data.join(FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            text => Ok(Self(text?.lines().map(str::to_owned).collect())),
        }
    }

    fn of(&self, entry_type: EntryType) -> impl Iterator<Item = &str> {
        let lines = self.0.iter().filter_map(|line| line.split_once(' '));
        lines.filter(move |(name, _)| Some(*name) == entry_type.name()).map(|(_, content)| content)
    }
}

/// Erases, in the restored data in `data`, each message that a note or a waiting line declares erased.
///
/// Returns the reason for each line that still waits. A message that was in flight during the backup has to end first,
/// and [AUD-26] allows no such entry before the new log. Must be called outside a runtime.
pub fn repeat_erasures(data: &Path, is_damaged: bool) -> io::Result<Vec<EraseError>> {
    let mut removals = Removals::load(data)?;
    let keys = Arc::new(NodeKeys::load(data).map_err(io::Error::other)?);
    let has_erasures = removals.has_erasures();
    let has_destroyed = finish_in_copy(&data.join(JOURNAL), &keys, &mut removals);
    if !matches!(has_destroyed, Ok(false)) {
        // [ERA-9] The recovery of a member's backup has made one.
        Index::remove(&data.join(INDEX))?;
    }
    has_destroyed.map_err(io::Error::other)?;
    // A message that seems lost may return with the repair.
    if is_damaged && has_erasures {
        return Err(io::Error::other("the journal is damaged; repair it before the start"));
    }
    let mut reasons = Vec::new();
    if removals.has_erasures() {
        reasons = repeat_in_copy(data, &keys, &mut removals).map_err(io::Error::other)?;
    }
    removals.replace(data)?;
    Ok(reasons)
}

impl Node {
    /// Repeats the removals that wait in the data directory. An interrupted call can be repeated.
    pub(super) async fn repeat_removals(&self) -> Result<(), NodeError> {
        let failed = |source: io::Error| NodeError::Repeat { path: self.data.join(FILE), source };
        let mut removals = Removals::waiting_in(&self.data)?;
        if removals.0.is_empty() {
            return Ok(());
        }
        let sessions = &self.pipeline.iam.sessions;
        let mut revocations = 0;
        let mut members = 0;
        if removals.of(EntryType::REVOKED).any(|line| line == ALL_SESSIONS) {
            let open = sessions.page(None, usize::MAX).into_iter();
            let names = Vec::from_iter(open.map(|(name, ..)| name));
            sessions.revoke_all(&names).await.map_err(RebuildError::from)?;
            revocations += names.len();
        }
        for line in removals.of(EntryType::REVOKED) {
            let Some(revoked) = Revoked::from_line(&format!("{line}\n")) else { continue };
            sessions.revoke(revoked).await.map_err(RebuildError::from)?;
            revocations += 1;
        }
        for line in removals.of(EntryType::TEAM) {
            let Ok(entry) = TeamEntry::from_bytes(line.as_bytes()) else { continue };
            if let Some((key, change)) = sessions.with_team(|team| narrowing(team, entry)) {
                sessions.change_team(key, change).await.map_err(RebuildError::from)?;
                members += 1;
            }
        }
        let eraser = &self.backends.local.shared.eraser;
        let reasons = removals.erase(eraser, &self.pipeline.ledger.journal).await;
        for error in reasons.map_err(|it| failed(io::Error::other(it)))? {
            tracing::error!(%error, "can't repeat an erasure; the data is readable");
        }
        tracing::info!(revocations, members, "repeated the removals since the backup");
        Removals::default().replace(&self.data).map_err(failed)
    }
}

/// Returns the message of a line `SEAL` or `SEAL FIRST ID`. One that was in flight during the backup has
/// another seal now.
fn erased_message(journal: &Journal, line: &str) -> Option<Named> {
    let mut names = line.split(' ').map(Named::parse);
    let seal = names.next()??;
    let (Some(Some(Named::Entry(first))), Some(Some(Named::Id(id)))) = (names.next(), names.next())
    else {
        return Some(seal);
    };
    let entries = journal.follow().entries(first, 1).unwrap_or_default();
    let entry = entries.first().and_then(Entry::from_bytes);
    let is_same = entry.is_some_and(|it| it.is_of_message() && it.message_id == id);
    Some(if is_same { Named::Entry(first) } else { seal })
}

/// Returns the part of a lost change that takes rights away from `team`.
fn narrowing(team: &Team, entry: TeamEntry) -> Option<(PublicKey, Change)> {
    let cancel = |key: PublicKey| {
        team.get(&key).filter(|it| it.state == MemberState::Invited).map(|_| (key, Change::Cancel))
    };
    match entry.change {
        Change::Remove => (!team.is_removed(&entry.key)).then_some((entry.key, Change::Remove)),
        Change::Cancel => cancel(entry.key),
        Change::Join { invitation } => cancel(invitation),
        Change::Invite { groups, .. } => {
            cancel(entry.key).filter(|_| team.get(&entry.key).is_some_and(|it| it.groups != groups))
        }
        Change::Add { groups } => {
            let before = team.groups(&entry.key).filter(|it| !it.is_subset(&groups))?;
            Some((entry.key, Change::Add { groups: before & &groups }))
        }
    }
}

const ALL_SESSIONS: &str = "all";
