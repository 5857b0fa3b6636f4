//! Restores a node or a cluster member from a backup, from its archive, or from both.
//!
//! The result is prepared in a subdirectory of the data directory, which may be a mount point. No
//! node starts while that subdirectory exists, and an interrupted restore can be repeated.

mod access;
mod archived;
mod directory;
mod erasure_notes;
mod error;
mod log;
mod pruned;
mod refill;
mod removed;
mod stopped;

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::Duration;

use cmtp_base::{BucketUrl, platform};
use cmtp_client_audit::AuditError;
use cmtp_client_audit::archive::{Archive, NodeArchive};
use cmtp_codec::fleet::Certificate;
use cmtp_codec::team::{Change, MemberState};
use cmtp_codec::{Mark, PublicKey};
use cmtp_server_builtin::evidence::erase::EraseError;
use cmtp_server_core::config::{ArchiveSettings, DOORS, INDEX, JOURNAL, LOG, archive_at};
use cmtp_server_node::archive::{ArchiveState, ArchivedSecrets};
use cmtp_server_node::backup::files::{chown_tree, copy_dir};
use cmtp_server_node::backup::{BackedUp, copy_data, mark_as_copy};
use cmtp_server_node::keys::{EMPTY_MARK, rotate};
use cmtp_server_node::peer_files::PEERS;
use cmtp_server_node::repeat::{Removals, repeat_erasures};
use cmtp_server_store::api_keys::ApiKeyFile;
use cmtp_server_store::clock;
use cmtp_server_store::journal::last_time;
use cmtp_server_store::log::{keep_lost_checkpoint, keep_lost_claim, newest_checkpoint};
use cmtp_server_store::node_keys::{
    NodeKeys, NodeKeysError, RootKey, RotateError, Rotation, RotationTime, Succession,
};
use cmtp_server_store::paths::RESTORING;
use cmtp_spec::KeyUse;
use cmtp_view::value::count;

use crate::cluster::recover::Survivor;
use crate::cluster::restore::archived::Extended;
pub(crate) use crate::cluster::restore::directory::replaced_data;
use crate::cluster::restore::directory::{
    check_backup, check_data, clear, keep_root_key_location, swap,
};
pub use crate::cluster::restore::error::RestoreError;
use crate::cluster::restore::error::at;
use crate::cluster::restore::removed::{Doubtful, Removed, read_team};
use crate::cluster::restore::stopped::Stopped;

/// The result of a restore.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Restored {
    /// The node's DID.
    pub node: PublicKey,
    /// Time of the backup's last entry, in microseconds since 1970. Everything later is lost.
    pub last_entry: u64,
    /// Number of entries that came from the archive.
    pub from_archive: u64,
    /// Number of the new key list.
    pub key_list: u64,
    /// Whether the replaced data had readable keys. If not, rotations since the backup are unknown.
    pub has_later_keys: bool,
    /// Whether the replaced data was intact. If not, some removals since the backup are unknown.
    pub knows_removals: bool,
    /// Whether the archive had the removals up to `last_entry`, including those of API keys.
    pub has_archived_removals: bool,
    /// Losses that the archive shows, one sentence each.
    pub warnings: Vec<String>,
    /// The API keys that work, each as `API/NAME`. It is `None` in a fleet, which keeps them elsewhere.
    pub api_keys: Option<Vec<String>>,
    /// The time up to which a signed archive has the removals of API keys, in microseconds since 1970. It may be
    /// before `last_entry`.
    pub api_keys_until: Option<u64>,
    /// The backup's API keys that work although they may have been removed since.
    pub unconfirmed_api_keys: Vec<String>,
    /// The backup's API keys that were removed since, each as `API/NAME`. They stay removed.
    pub removed_api_keys: Vec<String>,
    /// The backup's API keys that may have been removed since, and that therefore no longer work.
    pub dropped_api_keys: Vec<String>,
    /// The backup's API keys that got other groups since. They keep those.
    pub regrouped_api_keys: Vec<String>,
    /// Whether the backup is of a cluster member. The result is a single node.
    pub was_member: bool,
    /// The file with the settings from the archive, after a restore without a backup.
    pub config: Option<PathBuf>,
    /// Whether the result is a rehearsal, which never uploads.
    pub is_test: bool,
    /// The directory with the replaced data, if there was any.
    pub replaced: Option<PathBuf>,
}

/// The operator's choices for [`restore_with`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct RestoreOptions {
    /// The archive from which the journal is continued.
    pub archive: Option<ArchiveSettings>,
    /// Whether the backup's API keys, members and secrets work even if they may have been removed or replaced since.
    pub keeps_api_keys: bool,
    /// Whether to drop that access. If only the backup is left, and it has API keys or members, a restore needs one of
    /// the two choices.
    pub drops_api_keys: bool,
    /// Whether to rehearse the restore. The node may then still run.
    pub is_test: bool,
    /// Is told for how long the restore watches the archive, to see that the node has stopped.
    pub on_wait: Option<fn(Duration)>,
    /// Whether the bucket has named the place of the keys in `archive`, and not the operator.
    is_archive_found: bool,
}

/// Replaces the content of the data directory `data` with a copy of `backup`.
///
/// The node gets new online keys, and starts a new log. Its key list has every key that the replaced
/// data knows, so saved proofs stay valid. The journal is continued from `archive`, if there is one. Must be called outside a runtime.
///
/// # Errors
/// [`RestoreError`] names the cause. The restore can be repeated.
pub fn restore(
    backup: &Path,
    data: &Path,
    root: &RootKey,
    archive: Option<&ArchiveSettings>,
) -> Result<Restored, RestoreError> {
    let options = RestoreOptions { archive: archive.cloned(), ..RestoreOptions::default() };
    restore_with(backup, data, root, &options)
}

/// Like [`restore`], with further options.
///
/// # Errors
/// As [`restore`].
pub fn restore_with(
    backup: &Path,
    data: &Path,
    root: &RootKey,
    options: &RestoreOptions,
) -> Result<Restored, RestoreError> {
    check_backup(backup, data, root.public())?;
    replace(Some(backup), data, root, options)
}

/// [ARC-15] Like [`restore_with`], but needs no backup: everything comes from the archive at `url`.
///
/// # Errors
/// As [`restore`].
pub fn restore_from_archive(
    url: &BucketUrl,
    data: &Path,
    root: &RootKey,
    options: &RestoreOptions,
) -> Result<Restored, RestoreError> {
    // Errors name the node's own directory.
    let own = format!("/{}/{}", Archive::NODES, root.public().multibase());
    let url = url
        .to_string()
        .strip_suffix(&own)
        .and_then(|it| it.parse().ok())
        .unwrap_or_else(|| url.clone());
    let configured = options.archive.clone().filter(|it| it.url == url);
    let is_archive_found = configured.is_none();
    let settings = match configured {
        Some(configured) => configured,
        None => {
            let keys = Archive::find_keys(&url, root.public()).map_err(AuditError::from)?;
            archive_at(url, keys)
        }
    };
    let options = RestoreOptions { archive: Some(settings), is_archive_found, ..options.clone() };
    replace(None, data, root, &options)
}

fn replace(
    backup: Option<&Path>,
    data: &Path,
    root: &RootKey,
    options: &RestoreOptions,
) -> Result<Restored, RestoreError> {
    // The backup of a rehearsal is one too.
    let is_test = options.is_test || backup.is_some_and(|it| ArchiveState::of(it).is_test());
    let options = &RestoreOptions { is_test, ..options.clone() };
    check_data(data, root.public(), is_test)?;
    fs::create_dir_all(data).map_err(at(data))?;
    let staging = data.join(RESTORING);
    // After an interruption, the data directory may have a part of either copy.
    let was_interrupted = match fs::symlink_metadata(&staging) {
        // The target of a link must not be emptied.
        Ok(found) if !found.is_dir() => return Err(at(&staging)(ErrorKind::NotADirectory.into())),
        found => found.is_ok(),
    };
    let restore = Restore { backup, data, staging: &staging, root, options };
    let prepared = clear(&staging).and_then(|()| restore.prepare());
    if prepared.is_err() && !was_interrupted {
        let _gone = fs::remove_dir_all(&staging);
    }
    let restored = prepared?;
    Ok(Restored { replaced: swap(data, &staging).map_err(at(data))?, ..restored })
}

/// The inputs of one restore.
#[derive(Clone, Copy)]
struct Restore<'a> {
    backup: Option<&'a Path>,
    data: &'a Path,
    staging: &'a Path,
    root: &'a RootKey,
    options: &'a RestoreOptions,
}

/// The first contents of a restored directory.
struct Copied {
    /// The tree of the entries.
    tree: Mark,
    /// The key that has signed the secrets, if they are from an archive.
    signer: Option<PublicKey>,
    /// The damaged files of the backup's journal, one sentence each.
    damaged: Vec<String>,
}

impl Restore<'_> {
    /// Fills `staging`, and makes it ready to start.
    fn prepare(self) -> Result<Restored, RestoreError> {
        let Self { backup, data, staging, root, options } = self;
        // A backup of the first format is older than any archive, and its size is not known here.
        let has_size = backup.is_none_or(|it| NodeKeys::load(it).is_ok());
        let archive = options.archive.as_ref().filter(|_| has_size);
        let archive = archive.map(|it| Archive::open(&it.url, it.keys.as_ref()));
        let archive = archive.transpose().map_err(AuditError::from)?;
        let own = archive.as_ref().map(|it| it.patient(OUTAGE_MAX).node(root.public()));
        let mut earlier = replaced_data(data).map_err(at(data))?;
        earlier.push(data.to_owned());
        // A rehearsal knows nothing of the real node's later changes.
        earlier.retain(|it| !ArchiveState::of(it).is_test());
        let has_source = own.is_some()
            || earlier.iter().any(|it| it.join(JOURNAL).exists() || it.join(DOORS).exists());
        // The copy may take hours.
        if backup.is_some_and(|it| !has_source && !working_api_keys(it).is_empty()) {
            self.check_choice()?;
        }
        let watched = own.as_ref().filter(|_| !options.is_test);
        let stopped = watched.map(|it| Stopped::watch(it, options.on_wait)).transpose()?;
        let Copied { tree: copied, signer, damaged } = self.copy(own.as_ref())?;
        // The journal can't be read while an erasure waits beside it.
        let waiting = Removals::take(staging).map_err(at(staging))?;
        let mut keys = NodeKeys::load_or_create(staging)?;
        // A backup that has lost its online keys looks like one of the first format.
        newest_checkpoint(&staging.join(LOG), &keys).map_err(RestoreError::ForeignLog)?;
        let mut extended = Extended::unchanged(copied);
        let mut config = None;
        if let Some((archive, own)) = archive.as_ref().zip(own.as_ref()) {
            extended = archived::extend(staging, copied.size, own, &keys)?;
            archived::check_active(archive, keys.list())?;
            if extended.tree.size > copied.size {
                refill::forget_miner_positions(staging).map_err(at(staging))?;
            }
            if backup.is_none() {
                if signer.is_some_and(|it| extended.notes.marks(&it)) {
                    keys = refill::discard_secrets(staging, &keys)?;
                    extended.warnings.push(STOLEN_SIGNER.to_owned());
                }
                config = self.refill(own, &keys, &mut extended)?;
            } else if extended.tree.size > copied.size
                && extended.notes.policy.exists()
                && !keys.is_member()
            {
                // [LOG-32]
                refill::write_access(staging, own, &extended.notes)?;
            }
        }
        let warning = |damage| {
            format!(
                "in the backup, {damage}; run `cmtpd journal check --repair` with another backup or the archive's URL"
            )
        };
        extended.warnings.extend(damaged.iter().map(warning));
        mark_as_copy(staging, extended.tree.size).map_err(at(staging))?;
        let last_entry = last_time(&staging.join(JOURNAL), &keys.public()).map_err(at(staging))?;
        extended.warnings.extend(stopped.as_ref().and_then(|it| it.warning(last_entry)));
        extended.warnings.extend(self.unarchived_warning(last_entry));
        let has_later_keys = self.merge_keys(&keys, &earlier, &extended, last_entry)?;
        let mut key_list = match (keys.is_member(), options.is_test) {
            (true, _) => leave_cluster(staging, root)?,
            // Anyone who saw a later list would reject that of the real node.
            (false, true) => NodeKeys::load(staging)?.list().number,
            (false, false) => renew(staging, root)?,
        };
        let mut removed = Removed::read(&earlier, staging, keys.public(), last_entry);
        let was_signed = earlier
            .iter()
            .map(|it| &**it)
            .chain(backup)
            .any(|it| ArchiveState::of(it).has_secrets());
        let archived = own
            .as_ref()
            .map(|own| removed.add_archive(own, &extended.notes, last_entry, was_signed));
        let has_archived_removals = archived.transpose().map_err(AuditError::from)? == Some(true);
        removed.access.apply(staging)?;
        // A member's keys have only now left its journal.
        if !has_source && !working_api_keys(staging).is_empty() {
            self.check_choice()?;
        }
        let from_archive = extended.tree.size - copied.size;
        if !options.is_test && !has_archived_removals && from_archive == 0 {
            if !removed.has_all_entries {
                extended.warnings.extend(self.end_access(&mut removed.entries)?);
            }
            if (!has_later_keys || removed.is_outdated) && !options.keeps_api_keys {
                key_list = replace_secrets(staging, root)?;
                extended.warnings.push(NEW_SECRETS.to_owned());
            }
        }
        // [ARC-17] A rehearsal listens only on loopback addresses.
        let is_bare_test = options.is_test && !has_source && !options.drops_api_keys;
        let keeps_api_keys = options.keeps_api_keys || is_bare_test;
        waiting.save(staging).map_err(at(staging))?;
        extended.erasures.save(staging).map_err(at(staging))?;
        let Doubtful { removed: removed_api_keys, unconfirmed, regrouped } =
            removed.apply(staging, keeps_api_keys).map_err(at(staging))?;
        extended.warnings.extend(unconfirmed_warning(&unconfirmed, keeps_api_keys));
        let (unconfirmed_api_keys, dropped_api_keys) =
            if keeps_api_keys { (unconfirmed, Vec::new()) } else { (Vec::new(), unconfirmed) };
        self.set_archive()
            .and_then(|()| keep_root_key_location(&earlier, staging))
            .map_err(at(staging))?;
        // The final keys sign its notes. It precedes the swap, so no crash leaves erased calls in place.
        extended.warnings.extend(self.erase(!damaged.is_empty()));
        chown_tree(staging, data)?;
        platform::sync_tree(staging).map_err(at(staging))?;
        // The node may have started during the download.
        stopped.as_ref().map(Stopped::check).transpose()?;
        Ok(Restored {
            node: keys.public(),
            last_entry,
            from_archive,
            key_list,
            has_later_keys,
            knows_removals: removed.is_complete,
            has_archived_removals,
            warnings: extended.warnings.into_iter().chain(clock_warning(last_entry)).collect(),
            api_keys: Certificate::of(keys.list()).is_none().then(|| working_api_keys(staging)),
            api_keys_until: removed.keys_until.filter(|it| !clock::is_in_future(*it)),
            unconfirmed_api_keys,
            removed_api_keys,
            dropped_api_keys,
            regrouped_api_keys: regrouped,
            was_member: keys.is_member(),
            config,
            is_test: options.is_test,
            replaced: None,
        })
    }

    /// [LOG-30] Repeats the erasures, and returns warnings of those that remain.
    fn erase(self, is_damaged: bool) -> Vec<String> {
        let reasons = match repeat_erasures(self.staging, is_damaged) {
            Ok(reasons) => reasons,
            // The node tries again, and this backup may be the only one.
            Err(error) => {
                return vec![format!(
                    "erased calls may stay on disk until the node starts: {error}"
                )];
            }
        };
        // [NAM-5] The node can't erase these either.
        let (names, others): (Vec<_>, Vec<_>) =
            reasons.into_iter().partition(|it| matches!(it, EraseError::Name(_)));
        let mut warnings = Vec::from_iter(names.iter().map(|reason| {
            format!("an erased call is readable again, until you repeat its erasure: {reason}")
        }));
        if !others.is_empty() {
            warnings.push(format!(
                "the backup has {} that only a running node can erase again; start the node before you read or copy its data",
                count(others.len(), "erased call", "erased calls")
            ));
        }
        warnings
    }

    /// [LOG-30] Fails unless the operator has chosen to keep or to drop the access that may have been removed.
    fn check_choice(self) -> Result<(), RestoreError> {
        let RestoreOptions { keeps_api_keys, drops_api_keys, is_test, .. } = *self.options;
        if keeps_api_keys || drops_api_keys || is_test {
            Ok(())
        } else {
            Err(RestoreError::UnknownRemovals)
        }
    }

    /// [LOG-30] Ends the backup's sessions and invitations, and blocks its members unless the operator keeps them.
    /// Returns a warning if it blocks any.
    fn end_access(self, removals: &mut Removals) -> Result<Option<String>, RestoreError> {
        let are_kept = self.options.keeps_api_keys;
        let team = read_team(self.staging).map_err(io::Error::other).map_err(at(self.staging))?;
        removals.end_sessions();
        let mut members = 0_usize;
        for (key, member) in team.after(None) {
            match member.state {
                MemberState::Invited => removals.add_change(*key, Change::Cancel),
                MemberState::Active if !are_kept => {
                    self.check_choice()?;
                    removals.add_change(*key, Change::Remove);
                    members += 1;
                }
                _ => {}
            }
        }
        Ok((members > 0).then(|| {
            format!(
                "the node blocks its {} until `cmtpd member add`. To keep them, repeat the restore with --keep-api-keys before you start the node",
                count(members, "member", "members")
            )
        }))
    }

    /// Copies the backup, or else the secrets in `archive`.
    fn copy(self, archive: Option<&NodeArchive>) -> Result<Copied, RestoreError> {
        let Self { backup, data, staging, root, .. } = self;
        let Some(backup) = backup else {
            let archive = archive.ok_or_else(|| RestoreError::NoBackup(data.to_owned()))?;
            let secrets = ArchivedSecrets::read(archive).map_err(AuditError::from)?;
            refill::write_secrets(staging, data, archive, &secrets, root)?;
            let signer = secrets.secrets.map(|it| it.signer);
            return Ok(Copied { tree: EMPTY_MARK, signer, damaged: Vec::new() });
        };
        // The first format has only the root key.
        if let Err(error) = NodeKeys::load(backup) {
            let NodeKeysError::Lost { .. } = error else { return Err(error.into()) };
            copy_dir(backup, staging, &|name| name == INDEX, &mut Vec::new())?;
            return Ok(Copied { tree: EMPTY_MARK, signer: None, damaged: Vec::new() });
        }
        let BackedUp { tree, damaged, .. } = copy_data(backup, staging, 0)?;
        Ok(Copied { tree, signer: None, damaged })
    }

    /// Returns a warning if a restore without a backup replaces entries after `last_entry`.
    fn unarchived_warning(self, last_entry: u64) -> Option<String> {
        let replaced = last_time(&self.data.join(JOURNAL), &self.root.public()).ok()?;
        (self.backup.is_none() && replaced > last_entry && !ArchiveState::of(self.data).is_test())
            .then(|| UNARCHIVED.to_owned())
    }

    /// Writes the files that a backup would have provided. Returns that of the settings.
    fn refill(
        self,
        archive: &NodeArchive,
        keys: &NodeKeys,
        extended: &mut Extended,
    ) -> Result<Option<PathBuf>, RestoreError> {
        let Self { data, staging, options, .. } = self;
        extended.lists.retain(|it| it.number >= keys.list().number && *it != **keys.list());
        // A member's are written when it leaves its cluster.
        if !keys.is_member() {
            refill::write_access(staging, archive, &extended.notes)?;
        }
        let Some(settings) = &options.archive else { return Ok(None) };
        let note = extended.notes.config.content();
        let gaps = refill::write_settings(staging, data, settings, options.is_archive_found, note);
        let Some(gaps) = gaps.map_err(at(staging))? else {
            extended.warnings.push("the archive lacks the node's last settings".to_owned());
            return Ok(None);
        };
        extended.warnings.extend(gaps);
        Ok(Some(data.join(refill::RESTORED_CONFIG)))
    }

    /// Adds the keys and checkpoints of the `earlier` data and of the archive. Returns whether that data has keys.
    fn merge_keys(
        self,
        keys: &NodeKeys,
        earlier: &[PathBuf],
        extended: &Extended,
        last_entry: u64,
    ) -> Result<bool, RestoreError> {
        let Self { staging, root, .. } = self;
        // The node beside a rehearsal still has those entries.
        if let Some(claim) = extended.claim.as_ref().filter(|_| !self.options.is_test) {
            keep_lost_claim(claim, &staging.join(LOG), keys)?;
        }
        for directory in earlier {
            keep_lost_checkpoint(&directory.join(LOG), &staging.join(LOG), keys)?;
        }
        let later = earlier.iter().filter_map(|directory| NodeKeys::load(directory).ok());
        let later: Vec<_> = later.filter(|it| it.public() == keys.public()).collect();
        if !extended.lists.is_empty() || later.iter().any(|it| it.list() != keys.list()) {
            let moment = RotationTime { now: clock::now(), last_entry };
            let rotation = &Rotation { uses: Vec::new(), at_once: false };
            // [NKY-18] The backup's last responses may be in no checkpoint.
            let succession =
                Succession { root, rotation, log: extended.tree, moment, number_min: 0 };
            let merged = succession.merged_keys(keys, &later, &extended.lists)?;
            merged.save(staging, keys.is_member())?;
        }
        Ok(!later.is_empty())
    }

    /// Records the result's archive.
    fn set_archive(self) -> io::Result<()> {
        let state = ArchiveState::of(self.staging);
        if !self.options.is_test {
            state.forget_progress()?;
            return match &self.options.archive {
                Some(it) => state.set(Some(it)),
                None => Ok(()),
            };
        }
        // [ARC-17] A peer would take the copy's new log for that of the real node.
        if self.staging.join(PEERS).exists() {
            fs::remove_dir_all(self.staging.join(PEERS))?;
        }
        state.set_test()
    }
}

fn working_api_keys(data: &Path) -> Vec<String> {
    let mut names = Vec::new();
    for api in ApiKeyFile::apis_in_node(data) {
        // A damaged file admits nobody.
        let keys = ApiKeyFile::in_node(data, &api).list().unwrap_or_default();
        names.extend(
            keys.iter().filter(|key| !key.is_expired()).map(|key| format!("{api}/{}", key.name)),
        );
    }
    names
}

fn unconfirmed_warning(keys: &[String], are_kept: bool) -> Option<String> {
    let names = Some(keys.join(", ")).filter(|it| !it.is_empty())?;
    Some(match are_kept {
        true => format!(
            "these API keys work again, even if you have removed them or changed their groups: {names}"
        ),
        false => format!(
            "these API keys may have been removed or changed, so they no longer work: {names}. To keep them, repeat the restore with --keep-api-keys before you start the node"
        ),
    })
}

/// Warns if the operator would repeat too few changes, because the node's clock has been ahead.
fn clock_warning(last_entry: u64) -> Option<String> {
    clock::is_in_future(last_entry).then(|| {
        "the last entry is dated in the future; repeat each change since the data was last saved, whatever time is shown here".to_owned()
    })
}

/// Signs a list that replaces all lost ones, and returns its number.
fn renew(staging: &Path, root: &RootKey) -> Result<u64, RotateError> {
    let rotate = |uses: &[KeyUse]| {
        rotate(staging, root, &Rotation { uses: uses.to_vec(), at_once: false }, clock::now())
    };
    let list = match rotate(&[KeyUse::TLS, KeyUse::TOKEN, KeyUse::LAYER]) {
        // A full list must not prevent a restore.
        Err(RotateError::Full { .. }) => rotate(&[]),
        rotated => rotated,
    };
    Ok(list?.number)
}

/// [LOG-30] Ends the keys that give access, because they may have been replaced as stolen. Returns the new list's number.
///
/// The layer key stays unmarked, or no proof of a lost call could be authentic.
fn replace_secrets(staging: &Path, root: &RootKey) -> Result<u64, RotateError> {
    let rotation = Rotation { uses: vec![KeyUse::TLS, KeyUse::TOKEN], at_once: true };
    Ok(rotate(staging, root, &rotation, clock::now())?.number)
}

/// Turns a member's backup into a single node, and returns the number of its new key list.
fn leave_cluster(staging: &Path, root: &RootKey) -> Result<u64, RestoreError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let recovered = runtime
        .map_err(at(staging))?
        .block_on(async { Survivor::open_unchecked(staging)?.recover(root) });
    Ok(recovered?.key_list)
}

const STOLEN_SIGNER: &str = "a key that you replaced as stolen has signed the archived secrets, so no API key or proof link works; add new API keys, or restore a later backup";
const NEW_SECRETS: &str = "the backup's secrets may have been stolen, so the node has new ones; if a service has a copy of the node's key set, replace that";
const UNARCHIVED: &str = "the replaced data has later entries, which the restored node lacks; save their proofs before you delete it";

/// A failed restore starts over, so it outlasts three requests that time out.
const OUTAGE_MAX: std::time::Duration = std::time::Duration::from_secs(180);
