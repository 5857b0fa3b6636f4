//! [ARC-15] Makes the files of a data directory from an archive alone.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use cmtp_base::files::{Existing, directory_of, write_whole};
use cmtp_client_audit::archive::NodeArchive;
use cmtp_server_core::config::{
    ArchiveSettings, CERTIFICATES, Config, DOORS, JOURNAL, MINED, MINED_LOST, named_files,
    stored_table,
};
use cmtp_server_node::archive::ArchivedSecrets;
use cmtp_server_node::backup::files::{copy_dir, create_private_dir};
use cmtp_server_store::api_keys::ApiKeyFile;
use cmtp_server_store::node_keys::{NodeKeys, RootKey};

use crate::cluster::restore::access::{write_peers, write_policies};
use crate::cluster::restore::archived::{LastNotes, unusable};
use crate::cluster::restore::{RestoreError, at};

/// The name of the file with the archived settings.
pub(super) const RESTORED_CONFIG: &str = "restored.toml";

/// Gives `staging` the node's keys, its API keys and an empty journal. If the archive has no secrets, as
/// that of a fleet, they come from the old content of `data`.
pub(super) fn write_secrets(
    staging: &Path,
    data: &Path,
    archive: &NodeArchive,
    archived: &ArchivedSecrets,
    root: &RootKey,
) -> Result<(), RestoreError> {
    if !staging.exists() {
        create_private_dir(staging)?;
    }
    create_private_dir(&staging.join(JOURNAL))?;
    let keep = |name: &str| match data.join(name).is_dir() {
        true => copy_dir(&data.join(name), &staging.join(name), &|_| false, &mut Vec::new()),
        false => Ok(()),
    };
    keep(CERTIFICATES)?;
    let Some(secrets) = archived.secrets.as_ref().map(|it| &it.content) else {
        let missing = "it has no secrets that this node has signed; check the URL and --root, or restore a backup";
        let keys = NodeKeys::load(data).map_err(|_none| unusable(archive, missing))?;
        keys.save(staging, keys.is_member())?;
        return Ok(keep(DOORS)?);
    };
    let damaged = || unusable(archive, "the root key does not decrypt its secrets");
    let keys = secrets.online_keys.open(root).and_then(|it| NodeKeys::from_secret_text(&it).ok());
    let keys = keys.filter(|it| it.public() == root.public()).ok_or_else(damaged)?;
    keys.save(staging, keys.is_member())?;
    for api in &secrets.apis {
        let (name, content) =
            api.keys.api().parse().ok().zip(api.file.open(root)).ok_or_else(damaged)?;
        let file = ApiKeyFile::in_node(staging, &name);
        let modified = Duration::from_secs(api.keys.time().saturating_sub(1));
        write_api_keys(file.path(), &content, modified).map_err(at(file.path()))?;
    }
    Ok(())
}

/// Removes from `staging` the API keys and secrets that a thief may have chosen. Returns the remaining `keys`.
pub(super) fn discard_secrets(staging: &Path, keys: &NodeKeys) -> Result<NodeKeys, RestoreError> {
    let doors = staging.join(DOORS);
    if doors.exists() {
        fs::remove_dir_all(&doors).map_err(at(&doors))?;
    }
    keys.save_with_new_secret(staging)?;
    Ok(NodeKeys::load(staging)?)
}

/// Removes the positions of a backup, and marks their loss. From there, the miner would repeat the archived writes.
pub(super) fn forget_miner_positions(staging: &Path) -> io::Result<()> {
    let directory = staging.join(MINED);
    if directory.exists() {
        fs::remove_dir_all(&directory)?;
    }
    fs::create_dir(&directory)?;
    fs::write(
        directory.join(MINED_LOST),
        "A restore from an archive has lost the miner's positions.\n",
    )
}

/// The file's time tells a later restore which keys it lacks because they were removed.
fn write_api_keys(path: &Path, content: &[u8], modified: Duration) -> io::Result<()> {
    fs::create_dir_all(directory_of(path))?;
    write_whole(path, content, Existing::Replace)?;
    File::open(path)?.set_modified(UNIX_EPOCH.checked_add(modified).unwrap_or(UNIX_EPOCH))
}

/// Writes the policies and peers of the journal's last notes into `staging`.
pub(super) fn write_access(
    staging: &Path,
    archive: &NodeArchive,
    notes: &LastNotes,
) -> Result<(), RestoreError> {
    // An earlier or a default set could admit callers that the last one rejects.
    let lost = |what| unusable(archive, format!("the node's last {what} cannot be read"));
    let listing = notes.policy.content().ok_or_else(|| lost("policies"))?;
    write_policies(staging, listing).map_err(at(staging))?;
    if notes.peers.exists() {
        let note = notes.peers.content().ok_or_else(|| lost("peers"))?;
        write_peers(staging, note).map_err(at(staging))?;
    }
    Ok(())
}

/// Writes the last settings into `staging`, for a node in `data` with `archive`. Returns warnings about
/// the parts that the operator must add, or `None` if the settings cannot be read.
pub(super) fn write_settings(
    staging: &Path,
    data: &Path,
    archive: &ArchiveSettings,
    is_archive_found: bool,
    note: Option<&Bytes>,
) -> io::Result<Option<Vec<String>>> {
    let Some(mut table) = note.and_then(|it| stored_table(str::from_utf8(it).ok()?)) else {
        return Ok(None);
    };
    table.retain(|key, _| !["policy", "api-keys"].contains(&key));
    let data = fs::canonicalize(data).or_else(|_hidden| std::path::absolute(data))?;
    table.insert("data".to_owned(), data.to_string_lossy().into_owned().into());
    if let Some(own) = table.entry("archive").or_insert(toml::Table::new().into()).as_table_mut() {
        own.insert("url".to_owned(), archive.url.to_string().into());
        // Only the operator can move the keys. Anyone who can write to the bucket can name another place.
        if !is_archive_found {
            own.remove("keys");
            own.extend(archive.keys.as_ref().map(|it| ("keys".to_owned(), it.to_string().into())));
        }
    }
    write_whole(&staging.join(RESTORED_CONFIG), table.to_string().as_bytes(), Existing::Replace)?;
    Ok(Some(gaps(table)))
}

/// Returns a warning for each kind of thing that these settings need, and that no archive has.
fn gaps(mut table: toml::Table) -> Vec<String> {
    let mut gaps = Vec::new();
    for key in ["bus", "export"] {
        if table.get(key).is_some_and(|it| it.to_string().contains('…')) {
            gaps.push(format!(
                "{RESTORED_CONFIG} has … in place of a secret in `{key}`; fill it in"
            ));
        }
    }
    if table.contains_key("timestamp") {
        gaps.push(format!(
            "the archive has no timestamps of the log, and {RESTORED_CONFIG} lacks any password in timestamp.url"
        ));
    }
    table.remove("bus");
    match Config::from_toml(&table.to_string()) {
        Ok(mut config) => {
            let mut files =
                Vec::from_iter(named_files(&mut config).map(|it| it.display().to_string()));
            files.sort();
            files.dedup();
            gaps.extend((!files.is_empty()).then(|| {
                format!(
                    "the archive has no copy of these files, which the settings name: {}",
                    files.join(", ")
                )
            }));
        }
        Err(error) => gaps.push(format!("{RESTORED_CONFIG} needs a change: {error}")),
    }
    gaps
}
