//! [LOG-30] The revocations, removals and erasures that a restore has lost, and that the node repeats.
//!
//! `cmtpd restore` finds them in the data that it replaces, and leaves them in a file. The node
//! journals them before it serves, because only a running node can write its new log.

use std::path::Path;
use std::{fs, io};

use cmtp_base::files::{Existing, sync_directory, write_whole};
use cmtp_codec::journal::{Degree, Erasure, Record};
use cmtp_codec::session::{Message, Random};
use cmtp_codec::team::{Change, MemberState, Team, TeamEntry};
use cmtp_codec::{Digest, Entry, PublicKey};
use cmtp_journal::removals::NAME as FILE;
use cmtp_server_builtin::evidence::erase::EraseError;
use cmtp_server_core::access::sessions::Revoked;
use cmtp_server_core::config::user_ids;
use cmtp_server_store::journal::{FindError, Named};
use cmtp_server_store::ledger::RebuildError;
use cmtp_spec::EntryType;
use data_encoding::HEXLOWER;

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
        if all.0.is_empty() {
            return Ok(());
        }
        write_whole(&data.join(FILE), all.0.join("\n").as_bytes(), Existing::Replace)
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

impl Node {
    /// Repeats the removals that wait in the data directory. An interrupted call can be repeated.
    pub(super) async fn repeat_removals(&self) -> Result<(), NodeError> {
        let failed = |source: io::Error| NodeError::Repeat { path: self.data.join(FILE), source };
        let removals = Removals::waiting_in(&self.data)?;
        if removals.0.is_empty() {
            return Ok(());
        }
        let sessions = &self.pipeline.iam.sessions;
        let (mut revocations, mut members, mut erasures) = (0, 0, 0);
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
        for degree in [Degree::Redact, Degree::Forget] {
            let names =
                removals.of(degree.entry_type()).filter_map(|line| self.erased_message(line));
            let names = Vec::from_iter(names);
            if names.is_empty() {
                continue;
            }
            let erased = self.backends.local.shared.eraser.erase(names, degree).await;
            for result in erased.map_err(|it| failed(io::Error::other(it)))? {
                match result {
                    Ok(_) => erasures += 1,
                    // The message was lost too.
                    Err(EraseError::Find(FindError::Missing(_))) => {}
                    Err(error) => {
                        tracing::error!(%error, "can't repeat an erasure; the data is readable")
                    }
                }
            }
        }
        tracing::info!(revocations, members, erasures, "repeated the removals since the backup");
        fs::remove_file(self.data.join(FILE))
            .and_then(|()| sync_directory(&self.data))
            .map_err(failed)
    }

    /// Returns the message of a line `SEAL` or `SEAL FIRST ID`. One that was in flight during the backup has
    /// another seal now.
    fn erased_message(&self, line: &str) -> Option<Named> {
        let mut names = line.split(' ').map(Named::parse);
        let seal = names.next()??;
        let (Some(Some(Named::Entry(first))), Some(Some(Named::Id(id)))) =
            (names.next(), names.next())
        else {
            return Some(seal);
        };
        let entries = self.pipeline.ledger.journal.follow().entries(first, 1).unwrap_or_default();
        let entry = entries.first().and_then(Entry::from_bytes);
        let is_same = entry.is_some_and(|it| it.is_of_message() && it.message_id == id);
        Some(if is_same { Named::Entry(first) } else { seal })
    }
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
