//! Checks the directories of a restore, and replaces the content of the data directory.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use cmtp_base::files::sync_directory;
use cmtp_codec::PublicKey;
use cmtp_server_core::config::{INDEX, JOURNAL};
use cmtp_server_node::archive::ArchiveState;
use cmtp_server_node::backup::is_node_running;
pub(crate) use cmtp_server_node::replaced::replaced_data;
use cmtp_server_node::replaced::{is_replaced, replaced_name};
use cmtp_server_store::node_keys::NodeKeys;
use cmtp_server_store::paths::RESTORING;

use crate::cluster::restore::{RestoreError, at};

/// Returns whether a restore replaced the data in `directory` before `time`, in microseconds since 1970.
pub(super) fn was_replaced_before(directory: &Path, time: u64) -> bool {
    let time = i64::try_from(time).ok().and_then(|it| jiff::Timestamp::from_microsecond(it).ok());
    let name = directory.file_name().unwrap_or_default().to_string_lossy();
    is_replaced(directory) && time.is_some_and(|it| name.into_owned() < replaced_name(it))
}

pub(super) fn check_backup(
    backup: &Path,
    data: &Path,
    node: PublicKey,
) -> Result<(), RestoreError> {
    if !NodeKeys::is_in(backup) || !backup.join(JOURNAL).is_dir() {
        return Err(RestoreError::NoBackup(backup.to_owned()));
    }
    let resolved = fs::canonicalize(backup).unwrap_or_else(|_hidden| backup.to_owned());
    if fs::canonicalize(data).is_ok_and(|data| resolved.starts_with(data)) {
        return Err(RestoreError::Inside(backup.to_owned()));
    }
    check_node(backup, node)
}

/// Fails unless `data` may be replaced with a copy of `node`.
pub(super) fn check_data(data: &Path, node: PublicKey, is_test: bool) -> Result<(), RestoreError> {
    if is_node_running(data)? {
        return Err(RestoreError::Running(data.to_owned()));
    }
    let content = list(data).map_err(at(data))?;
    let has_node = content.iter().any(|path| {
        is_replaced(path)
            || [JOURNAL, ROOT_KEY, ROOT_NOTE, RESTORING].iter().any(|it| path.ends_with(it))
    });
    if !has_node && !NodeKeys::is_in(data) && !content.iter().all(|path| stays(path)) {
        return Err(RestoreError::NoData(data.to_owned()));
    }
    let is_real =
        (data.join(JOURNAL).exists() || NodeKeys::is_in(data)) && !ArchiveState::of(data).is_test();
    if is_test && is_real {
        return Err(RestoreError::TestOverNode(data.to_owned()));
    }
    check_node(data, node)
}

fn check_node(directory: &Path, node: PublicKey) -> Result<(), RestoreError> {
    match NodeKeys::load(directory).ok().map(|keys| keys.public()).filter(|found| *found != node) {
        Some(found) => Err(RestoreError::OtherNode { path: directory.to_owned(), found, node }),
        None => Ok(()),
    }
}

/// Empties `staging` without removing it.
pub(super) fn clear(staging: &Path) -> Result<(), RestoreError> {
    for path in list(staging).map_err(at(staging))? {
        let removed =
            if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
        removed.map_err(at(&path))?;
    }
    Ok(())
}

/// Leaves the root key online or offline, as it was in the last of the `earlier` data that says so.
pub(super) fn keep_root_key_location(earlier: &[PathBuf], staging: &Path) -> io::Result<()> {
    let files = earlier.iter().rev().flat_map(|it| [it.join(ROOT_KEY), it.join(ROOT_NOTE)]);
    let Some(last) = files.into_iter().find(|file| file.is_file()) else { return Ok(()) };
    let name = if last.ends_with(ROOT_KEY) { ROOT_KEY } else { ROOT_NOTE };
    if !staging.join(name).exists() {
        fs::copy(&last, staging.join(name))?;
    }
    remove_if_present(&staging.join(if name == ROOT_KEY { ROOT_NOTE } else { ROOT_KEY }))
}

/// Moves the old content of `data` into a new subdirectory, and that of `staging` in its place.
pub(super) fn swap(data: &Path, staging: &Path) -> io::Result<Option<PathBuf>> {
    let replaced = data.join(replaced_name(jiff::Timestamp::now()));
    let mut old = list(data)?;
    let is_staged = |path: &Path| staging.join(path.file_name().unwrap_or_default()).exists();
    old.retain(|path| path != staging && !is_replaced(path) && (is_staged(path) || !stays(path)));
    if !old.is_empty() {
        // It holds names in clear, which a later erasure would not reach.
        remove_if_present(&data.join(INDEX))?;
        old.retain(|path| !path.ends_with(INDEX));
        move_into(&old, &replaced)?;
    }
    move_into(&list(staging)?, data)?;
    // `cmtpd keys export-root` must leave no copy of the root key.
    let root_key = fs::read(data.join(ROOT_KEY)).ok();
    for copy in replaced_data(data)?.iter().map(|directory| directory.join(ROOT_KEY)) {
        if root_key.is_some() && fs::read(&copy).ok() == root_key {
            fs::remove_file(copy)?;
        }
    }
    fs::remove_dir(staging)?;
    sync_directory(data)?;
    Ok(replaced.exists().then_some(replaced))
}

fn move_into(paths: &[PathBuf], directory: &Path) -> io::Result<()> {
    fs::create_dir_all(directory)?;
    for path in paths {
        fs::rename(path, directory.join(path.file_name().unwrap_or_default()))?;
    }
    sync_directory(directory)
}

/// Returns whether `path` is the operator's or the file system's, and not the node's.
fn stays(path: &Path) -> bool {
    path.ends_with("lost+found") || path.extension().is_some_and(|it| it == "toml")
}

/// Lists a directory. A missing one is empty.
fn list(directory: &Path) -> io::Result<Vec<PathBuf>> {
    match fs::read_dir(directory) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        entries => entries?.map(|entry| Ok(entry?.path())).collect(),
    }
}

fn remove_if_present(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

const ROOT_KEY: &str = "node.key";
/// The file that takes the place of an exported root key.
const ROOT_NOTE: &str = "node.key.offline";
