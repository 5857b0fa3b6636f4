//! [LOG-30] Access and data that were removed since a backup, according to the data that it replaces.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use cmtp_base::files::directory_of;
use cmtp_client_audit::archive::{ArchiveError, NodeArchive};
use cmtp_client_audit::{AuditError, Journal, Next, RecordKeys};
use cmtp_codec::http::ApiName;
use cmtp_codec::journal::SettingReader;
use cmtp_codec::team::{Team, TeamEntry};
use cmtp_codec::{Entry, PublicKey};
use cmtp_server_core::config::{JOURNAL, split_api_keys};
use cmtp_server_node::archive::{ArchivedSecrets, DatedGroups, KeysAt, NewestGroups};
use cmtp_server_node::backup::is_copy;
use cmtp_server_node::repeat::Removals;
use cmtp_server_store::api_keys::{ApiKey, ApiKeyFault, ApiKeyFile};
use cmtp_server_store::clock::{self, Micros};
use cmtp_spec::EntryType;

use crate::cluster::identity::has_started;
use crate::cluster::restore::access::LaterAccess;
use crate::cluster::restore::archived::LastNotes;
use crate::cluster::restore::directory::was_replaced_before;

/// The facts that replaced data has about the time since a backup.
#[derive(Debug, Default)]
pub(super) struct Removed {
    pub(super) entries: Removals,
    keys: Vec<KeysAt>,
    /// The API and name of each key in the files of the backup and of the replaced data.
    users: BTreeSet<(String, String)>,
    /// The groups according to the backup, the replaced data and the node's last secrets.
    groups: NewestGroups,
    /// The groups according to all objects of the archive. Whoever can write to it may have chosen them.
    archived_groups: NewestGroups,
    /// The API and hash of each key of the backup that is known to have worked until the end.
    confirmed: BTreeSet<(String, String)>,
    /// The time of an earlier restore that did not know all removals since this backup.
    gap: Option<u64>,
    /// Whether a replaced journal has the backup's last entry, or later policies or peers.
    follows_backup: bool,
    pub(super) access: LaterAccess,
    /// Whether the replaced data is older than the backup, or comes from a restore that lacked removals.
    pub(super) is_outdated: bool,
    /// Whether the replaced data has all entries since the backup.
    pub(super) has_all_entries: bool,
    /// Whether it also has the API keys.
    pub(super) is_complete: bool,
    /// The time up to which the node's signature shows that the archive has each removal of an API key.
    pub(super) keys_until: Option<u64>,
}

/// The API keys of a backup that are not known to be valid as they are, each as `API/NAME`.
#[derive(Debug, Default)]
pub(super) struct Doubtful {
    pub(super) removed: Vec<String>,
    /// Those that may have been removed.
    pub(super) unconfirmed: Vec<String>,
    /// Those that got other groups later.
    pub(super) regrouped: Vec<String>,
}

impl Removed {
    /// Reads the replaced `directories` of `node`, oldest first, as far as they are intact. The
    /// restored data is in `staging`, and its journal's last entry has the time `since`.
    pub(super) fn read(
        directories: &[PathBuf],
        staging: &Path,
        node: PublicKey,
        since: u64,
    ) -> Self {
        let mut restored = KeysAt::in_node(staging);
        restored.retain(|it| it.hashes().next().is_some());
        let mut removed = Self { groups: restored.iter().collect(), ..Self::default() };
        removed.add_users(staging);
        let mut newest = None;
        for directory in directories {
            removed.add_users(directory);
            removed.entries.add_waiting_erasures(directory);
            let last = removed.read_journal(directory, node, since);
            newest = newest.max(last);
            let gap =
                fs::read_to_string(directory.join(GAP)).ok().and_then(|it| it.trim().parse().ok());
            removed.gap = removed.gap.max(gap.filter(|gap| *gap >= since));
            let keys = KeysAt::in_node(directory);
            // An older copy knows nothing of the time in between.
            let is_older = last.is_some() && newest < Some(since);
            let has_file = |api: &str| keys.iter().any(|it| it.is_of(api));
            // A cluster's keys are in its journal, which has each change.
            let is_member = has_started(directory);
            let knows = |api: &str| if is_member { last.is_some() } else { has_file(api) };
            removed.confirmed.retain(|(api, _)| knows(api));
            if !is_older {
                let working = if is_member { &restored } else { &keys };
                removed.confirm(working.iter().filter(|it| knows(it.api())));
            }
            // [LOG-32] After the restore of an older backup, later entries do not show that the files are newer.
            let is_stale = is_older
                || was_replaced_before(directory, since)
                || removed.gap.is_some() && !removed.follows_backup;
            // A member's files are not in force.
            if !is_member && !is_stale {
                removed.access.add_files(directory);
            }
            removed.is_outdated = is_older || removed.gap.is_some();
            removed.has_all_entries = last.is_some() && !removed.is_outdated;
            removed.is_complete =
                removed.has_all_entries && restored.iter().all(|it| knows(it.api()));
            keys.into_iter().for_each(|it| removed.add_own(it));
        }
        removed
    }

    /// Adds the API keys that `archive` has. Returns whether those are the node's last. `was_signed` is whether
    /// the node is known to have archived its secrets.
    pub(super) fn add_archive(
        &mut self,
        archive: &NodeArchive,
        notes: &LastNotes,
        last_entry: u64,
        was_signed: bool,
    ) -> Result<bool, ArchiveError> {
        let signed = ArchivedSecrets::read(archive)?;
        let unsigned = KeysAt::in_archive(archive)?;
        let config = notes.config.content().and_then(|it| str::from_utf8(it).ok());
        let last: Option<Vec<KeysAt>> = match config.and_then(|it| split_api_keys(it).ok()?.1) {
            // [DOR-25] A cluster's keys are in its journal.
            Some(keys) => {
                self.keys_until = Some(last_entry);
                Some(keys.into_iter().map(|(api, keys)| KeysAt::new(api, keys, 0)).collect())
            }
            // Such is the archive of a fleet, or of an earlier release.
            None if !was_signed && signed.secrets.is_none() && signed.report.is_none() => {
                unsigned.clone()
            }
            // [ARC-15]
            None => {
                let is_current =
                    notes.key_list().is_some_and(|it| signed.are_current(last_entry, it));
                self.keys_until =
                    signed.report.as_ref().filter(|_| is_current).map(|it| it.content.time);
                let signer = signed.secrets.as_ref().map(|it| it.signer);
                if is_current && signer.is_some_and(|it| !notes.marks(&it)) {
                    signed.api_keys().for_each(|it| self.groups.add(it));
                }
                is_current.then(|| signed.api_keys().cloned().collect())
            }
        };
        self.confirm(last.iter().flatten());
        for keys in unsigned.into_iter().flatten().chain(signed.api_keys().cloned()) {
            self.archived_groups.add(&keys);
            self.keys.push(keys);
        }
        Ok(last.is_some())
    }

    /// Applies the removals and the later groups to the restored data in `staging`. Unless `keeps_unconfirmed`,
    /// that also loses each API key that may have been removed.
    pub(super) fn apply(&self, staging: &Path, keeps_unconfirmed: bool) -> io::Result<Doubtful> {
        self.entries.save(staging)?;
        if !self.is_complete {
            fs::write(staging.join(GAP), format!("{}\n", self.gap.unwrap_or_else(clock::now)))?;
        }
        let mut doubtful = Doubtful::default();
        // The next restore must not take a key's absence from a file of this time for a removal.
        let no_time = UNIX_EPOCH + Duration::from_secs(1);
        let restored = ApiKeyFile::apis_in_node(staging);
        let mut apis = BTreeSet::from_iter(restored.iter().map(ApiName::as_str));
        // [DOR-49] An API that is newer than the backup has names to reserve too.
        apis.extend(self.keys.iter().map(KeysAt::api));
        for api in apis.into_iter().filter_map(|it| it.parse::<ApiName>().ok()) {
            let file = ApiKeyFile::in_node(staging, &api);
            // A damaged file admits nobody.
            let Ok(keys) = file.entries() else { continue };
            let mut dropped = BTreeSet::new();
            let mut known_until = None;
            let mut has_later_groups = false;
            let faults = ApiKeyFault::find(&keys);
            for (index, key) in keys.iter().enumerate().filter(|(_, it)| !it.is_removed_name()) {
                let name = format!("{api}/{}", key.name);
                if self.keys.iter().any(|it| it.lacks(api.as_str(), key)) {
                    doubtful.removed.push(name);
                    dropped.insert(key.sha256.clone());
                    continue;
                }
                if !self.is_confirmed(api.as_str(), key) {
                    // An invalid entry admits nobody, even if it is kept.
                    let is_listed = !keeps_unconfirmed || !faults.contains_key(&index);
                    doubtful.unconfirmed.extend(is_listed.then(|| name.clone()));
                    if !keeps_unconfirmed {
                        known_until = Some(no_time);
                        dropped.insert(key.sha256.clone());
                        continue;
                    }
                }
                if let Some(later) = self.later_groups(api.as_str(), key) {
                    has_later_groups = true;
                    doubtful.regrouped.extend((later.names != key.groups).then_some(name));
                }
            }
            let kept = keys.iter().filter(|key| !dropped.contains(&key.sha256));
            let removed_names = self.removed_names(api.as_str(), kept);
            if dropped.is_empty() && !has_later_groups && removed_names.is_empty() {
                continue;
            }
            let modified = match fs::metadata(file.path()) {
                // The API got its first key after the backup.
                Err(error) if error.kind() == ErrorKind::NotFound => {
                    DirBuilder::new()
                        .recursive(true)
                        .mode(0o700)
                        .create(directory_of(file.path()))?;
                    no_time
                }
                found => found?.modified()?,
            };
            let changed = file.change(|keys| {
                keys.retain(|key| !dropped.contains(&key.sha256));
                keys.extend(removed_names);
                for key in keys {
                    if let Some(later) = self.later_groups(api.as_str(), key) {
                        key.groups.clone_from(&later.names);
                        key.changed = Some(later.changed);
                    }
                }
                Ok(())
            });
            changed.map_err(io::Error::other)?;
            // The next restore may be of a newer backup.
            File::open(file.path())?.set_modified(known_until.unwrap_or(modified))?;
        }
        Ok(doubtful)
    }

    /// [DOR-49] Returns a record for each known name that has neither a key nor a record in `kept`.
    fn removed_names<'a>(&self, api: &str, kept: impl Iterator<Item = &'a ApiKey>) -> Vec<ApiKey> {
        let later = self.keys.iter().filter(|it| it.is_of(api)).flat_map(KeysAt::hashes);
        let mut hashes = BTreeSet::from_iter(later.cloned());
        let users = self.users.iter().filter(|(own, _)| own == api);
        hashes.extend(users.map(|(_, name)| ApiKey::removed_hash(name)));
        for key in kept {
            hashes.remove(&key.sha256);
            hashes.remove(&ApiKey::removed_hash(&key.name));
        }
        hashes.iter().filter_map(|it| ApiKey::removed_name(it)).collect()
    }

    fn add_users(&mut self, data: &Path) {
        for api in ApiKeyFile::apis_in_node(data) {
            let keys = ApiKeyFile::in_node(data, &api).entries().unwrap_or_default();
            let keys = keys.into_iter().filter(|it| !it.is_removed_name());
            self.users.extend(keys.map(|key| (api.to_string(), key.name)));
        }
    }

    /// Returns whether `key` is known to have worked until the end, with the groups that it will get.
    fn is_confirmed(&self, api: &str, key: &ApiKey) -> bool {
        self.confirmed.contains(&(api.to_owned(), key.sha256.clone()))
            && !self.archived_groups.contradicts(&self.groups, api, key)
    }

    /// Returns the newest groups of `key`, unless it has them already.
    fn later_groups(&self, api: &str, key: &ApiKey) -> Option<&DatedGroups> {
        let newest = self.groups.of(api, key);
        newest.filter(|it| it.names != key.groups || it.changed != key.changed.unwrap_or(0))
    }

    /// Adds a record from the replaced data.
    fn add_own(&mut self, keys: KeysAt) {
        self.groups.add(&keys);
        self.keys.push(keys);
    }

    fn confirm<'a>(&mut self, files: impl Iterator<Item = &'a KeysAt>) {
        for keys in files {
            self.confirmed.extend(keys.hashes().map(|it| (keys.api().to_owned(), it.clone())));
        }
    }

    /// Returns the time of the last entry, if the journal is intact.
    fn read_journal(&mut self, directory: &Path, node: PublicKey, since: u64) -> Option<u64> {
        let journal = Journal::open_with_erased(&directory.join(JOURNAL), RecordKeys::Beside).ok();
        let mut journal = journal.filter(|it| it.node() == node)?;
        let mut settings = SettingReader::default();
        let mut is_intact = true;
        let mut last = 0;
        let is_unstarted = is_copy(directory);
        loop {
            match journal.read().ok()? {
                Next::Commit(commit) => {
                    // An earlier restore's own notes don't show that its data is current.
                    let is_offline = is_unstarted
                        && commit.pieces.iter().all(|it| it.entry.may_be_offline_note());
                    if !is_offline || commit.time <= since {
                        last = commit.time;
                    }
                    self.follows_backup |= last == since;
                    for record in &commit.pieces {
                        let setting = settings.read(record).and_then(|it| it.content);
                        // A clock that was set back gives many entries the same time. Repeating one is harmless.
                        if record.entry.time < since {
                            continue;
                        }
                        is_intact &= setting.is_some() || !record.entry.is_difference();
                        self.entries.add(record);
                        self.follows_backup |= self.access.add_note(record, setting.as_ref());
                        let keys = setting.and_then(|it| cluster_keys(record.entry, &it));
                        keys.into_iter().flatten().for_each(|it| self.add_own(it));
                    }
                }
                Next::FileEnd => {}
                Next::End => return is_intact.then_some(last),
                _ => return None,
            }
        }
    }
}

/// Returns the team of the node in `data`, without its names.
pub(super) fn read_team(data: &Path) -> Result<Team, AuditError> {
    let mut journal = Journal::open(&data.join(JOURNAL), RecordKeys::Beside)?.past_damage();
    let mut team = Team::default();
    loop {
        match journal.read()? {
            Next::Commit(commit) => {
                commit.pieces.iter().filter_map(TeamEntry::read).for_each(|it| team.apply(&it));
            }
            // No node starts on a journal that is broken.
            Next::End | Next::Broken { .. } => return Ok(team),
            _ => {}
        }
    }
}

/// [DOR-25] Returns the API keys in the `setting` of `entry`, if that is a cluster's configuration.
fn cluster_keys(entry: Entry, setting: &[u8]) -> Option<Vec<KeysAt>> {
    let config = Some(setting).filter(|_| entry.setting() == Some(EntryType::CONFIG))?;
    let keys = split_api_keys(str::from_utf8(config).ok()?).ok()?.1?.into_iter();
    Some(keys.map(|(api, keys)| KeysAt::new(api, keys, Micros(entry.time).seconds())).collect())
}

/// The file with the time of a restore that did not know all removals, in microseconds since 1970.
const GAP: &str = "removals-unknown-until";
