//! A whole copy of a node's data directory, whether the node runs or not.
//!
//! It is whole by its order. The last checkpoint is read before the journal, so that the copy's log is never ahead of its
//! journal; its tiles are made anew of the entries that were copied, which proves that they are those that were signed. The
//! journal is read until nothing stands behind what was read: whatever was erased in a file that was copied before, a later one
//! notes. Keys come last, because a journal may be older than its keys and never newer.

mod files;
mod journal;
mod tree;

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cmtp_codec::PublicKey;

use crate::clock::now;
use crate::config::{INDEX, JOURNAL, LOG, MINED};
use crate::node::backup::files::{
    chown_like_data, chown_tree, copy_dir, copy_file, create_private_dir, ignore_missing,
};
use crate::node::backup::journal::JournalCopy;
use crate::node::backup::tree::LogCopy;
use crate::node::erase_closed::finish_in_copy;
use crate::node_keys::{NodeKeys, NodeKeysError};
use crate::services::evidence::erase::EraseError;
use crate::storage::journal::{JournalOpenError, is_in_use};
use crate::storage::log::{LogError, newest_checkpoint};

/// What was copied.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BackedUp {
    /// Whose data they are.
    pub node: PublicKey,
    /// Entries of the journal.
    pub entries: u64,
    /// Entries under the checkpoint of the log; 0 where there is none.
    pub logged: u64,
    /// Bytes that the copy takes on its disk.
    pub bytes: u64,
    /// Whether the node ran meanwhile, so that it may have gone on since.
    pub is_running: bool,
    /// Files that are none of the node's, and can't be copied: sockets, links that lead nowhere, what can't be read.
    pub left_out: Vec<PathBuf>,
}

/// Copies the node whose data are in `data` to `to`, a folder that is empty or not there yet.
///
/// All is durable once this returns. Until it is whole it stands in a folder of its own below `to`, which is removed where
/// something fails. A node that starts on the copy of one that ran begins a new log.
///
/// # Errors
/// [`BackupError`] names the file; nothing is left of the copy then.
pub fn back_up(data: &Path, to: &Path) -> Result<BackedUp, BackupError> {
    let keys = Arc::new(NodeKeys::load(data)?);
    let _held = cmtp_client::hold_records(&data.join(JOURNAL));
    let is_new = prepare_destination(data, to)?;
    let staging = to.join(UNFINISHED);
    let copied = create_private_dir(&staging).and_then(|()| copy(data, &staging, &keys)).and_then(
        |copied| {
            if is_new {
                chown_like_data(to, data)?;
            }
            publish(&staging, to)?;
            Ok(copied)
        },
    );
    if copied.is_err() {
        // What is not whole takes room, and nobody should take it for a copy.
        let _gone = fs::remove_dir_all(&staging);
        if is_new {
            let _gone = fs::remove_dir(to);
        }
    }
    copied
}

/// Whether a data directory is the copy of a node that ran, and no node was started on it yet: what the node did since is not
/// known here.
pub(crate) fn is_copy(data: &Path) -> bool {
    data.join(COPIED).exists()
}

/// The new log is there: from now on the directory is the node's.
pub(crate) fn settle(data: &Path) -> io::Result<()> {
    match fs::remove_file(data.join(COPIED)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| File::open(data)?.sync_all()),
    }
}

/// Whether the folder was made; one that is there has to be empty.
fn prepare_destination(data: &Path, to: &Path) -> Result<bool, BackupError> {
    let folder = to.parent().filter(|it| !it.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let own = fs::canonicalize(data).map_err(at(data))?;
    match fs::canonicalize(folder) {
        Ok(folder) if folder.starts_with(own) => {
            return Err(BackupError::Inside { path: to.to_owned() });
        }
        // It is not made: the disk that is meant may not be mounted.
        Err(error) if error.kind() == ErrorKind::NotFound => {
            return Err(BackupError::NoFolder { path: folder.to_owned() });
        }
        found => drop(found.map_err(at(folder))?),
    }
    match DirBuilder::new().mode(PRIVATE).create(to) {
        Ok(()) => return Ok(true),
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
        Err(error) => return Err(at(to)(error)),
    }
    for entry in fs::read_dir(to).map_err(at(to))? {
        let name = entry.map_err(at(to))?.file_name();
        if name == UNFINISHED {
            return Err(BackupError::Cut { path: to.join(name) });
        }
        // Each disk has one.
        if name != LOST_AND_FOUND {
            return Err(BackupError::NotEmpty { path: to.to_owned() });
        }
    }
    Ok(false)
}

fn copy(data: &Path, to: &Path, keys: &Arc<NodeKeys>) -> Result<BackedUp, BackupError> {
    let (was_running, started) = (is_node_running(data)?, now());
    let node = keys.public();
    let newest = newest_checkpoint(&data.join(LOG), keys)?.map(|(number, _)| number);
    let mut tree = LogCopy::open(data, to, keys, newest)?;
    let mut left_out = Vec::new();
    if data.join(MINED).is_dir() {
        // Before the journal: a later position would skip lines whose writes the copy lacks.
        copy_dir(&data.join(MINED), &to.join(MINED), &is_transient, &mut left_out)?;
    }
    let (from, journal) = (data.join(JOURNAL), to.join(JOURNAL));
    create_private_dir(&journal)?;
    let mut copying = JournalCopy { from, to: journal.clone(), node, tree: &mut tree, erased: 0 };
    let entries = copying.all()?;
    if copying.erased.saturating_add(ERASURE_TIME_MAX) >= started {
        // Its note may be in the copy, and its keys, too.
        finish_in_copy(&journal, keys)?;
    }
    let logged = tree.finish(entries)?;
    let skips_log = |name: &str| {
        let is_newest = newest.is_some_and(|number| name == number.to_string());
        is_newest || is_transient(name)
    };
    if data.join(LOG).is_dir() {
        // Logs that were followed by another: nobody writes to them any more.
        copy_dir(&data.join(LOG), &to.join(LOG), &skips_log, &mut left_out)?;
    }
    let is_copied = |name: &str| EXCLUDED.contains(&name) || name == MINED || is_transient(name);
    copy_dir(data, to, &is_copied, &mut left_out)?;
    for name in KEYS {
        copy_file(&data.join(name), &to.join(name)).or_else(ignore_missing)?;
    }
    let is_running = was_running || is_node_running(data)?;
    if is_running {
        let note = to.join(COPIED);
        fs::write(&note, copied_note(entries)).map_err(at(&note))?;
    }
    let bytes = chown_tree(to, data)?;
    let folder = File::open(to).map_err(at(to))?;
    // Tiles are many, and one sync for all takes a second where one for each takes minutes.
    rustix::fs::syncfs(&folder).map_err(|error| at(to)(error.into()))?;
    Ok(BackedUp { node, entries, logged, bytes, is_running, left_out })
}

/// Gives what is whole its place, the keys last: without them no node starts.
fn publish(staging: &Path, to: &Path) -> Result<(), BackupError> {
    let mut names = Vec::new();
    for entry in fs::read_dir(staging).map_err(at(staging))? {
        names.push(entry.map_err(at(staging))?.file_name());
    }
    names.sort_by_key(|name| KEYS.iter().any(|key| name == key));
    for name in names {
        fs::rename(staging.join(&name), to.join(&name)).map_err(at(to))?;
    }
    fs::remove_dir(staging).map_err(at(staging))?;
    let above = to.parent().filter(|it| !it.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let synced = [to, above].into_iter().try_for_each(|folder| File::open(folder)?.sync_all());
    synced.map_err(at(to))
}

/// Whether a node runs on a data directory.
fn is_node_running(data: &Path) -> Result<bool, BackupError> {
    let journal = data.join(JOURNAL);
    is_in_use(&journal).map_err(at(&journal))
}

/// What belongs to a process and not to the node: locks, and files that are being written.
fn is_transient(name: &str) -> bool {
    name == "lock"
        || name == LOST_AND_FOUND
        || name.ends_with(".lock")
        || name.starts_with(TEMPORARY_PREFIX)
}

fn copied_note(entries: u64) -> String {
    let now = jiff::Timestamp::now();
    format!(
        "Copied at {now:.0} with {entries} entries, while the node ran.\n\
         The node that starts here begins a new log, and serves no writes for an hour: what was done since is not known here.\n\
         Where nothing was done since, remove this file before the start.\n"
    )
}

fn at(path: &Path) -> impl FnOnce(io::Error) -> BackupError {
    let path = path.to_owned();
    move |source| BackupError::Io { path, source }
}

/// Why there is no copy.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BackupError {
    /// A file can't be read or written.
    #[error("{}: {source}; nothing is left of the copy", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// What the system says.
        source: io::Error,
    },
    /// There is something where the copy is to be.
    #[error("{}: the folder is not empty, and nothing in it is written over; name one that is not there yet", path.display())]
    NotEmpty {
        /// The folder.
        path: PathBuf,
    },
    /// Nowhere to put it.
    #[error("{}: there is no such folder; make it first, or mount its disk", path.display())]
    NoFolder {
        /// The folder above the copy.
        path: PathBuf,
    },
    /// A copy that was not finished.
    #[error(
        "{}: another backup is being made there, or was cut off; if it was, remove this folder, or name another", path.display()
    )]
    Cut {
        /// What is left of it.
        path: PathBuf,
    },
    /// A copy in what is copied.
    #[error("{}: this is in the node's data directory, which would hold its own copies; name a folder elsewhere, best on another disk", path.display())]
    Inside {
        /// The folder.
        path: PathBuf,
    },
    /// The journal is not whole.
    #[error(transparent)]
    Journal(#[from] JournalOpenError),
    /// The log is not that of the journal.
    #[error(transparent)]
    Log(#[from] LogError),
    /// A message was erased meanwhile.
    #[error(
        "a message was erased while the copy was made, and stands in it: {0}; make another copy"
    )]
    Erasure(#[from] EraseError),
    /// There are no keys.
    #[error(transparent)]
    Key(#[from] NodeKeysError),
}

/// Says that a data directory is the copy of a node that ran.
const COPIED: &str = "copied-while-running";
/// Where a copy stands until it is whole.
const UNFINISHED: &str = "unfinished";
/// Whoever has the keys is the node: a copy without them is none.
const KEYS: [&str; 2] = ["node.key", "online.keys"];
/// What is not copied with the rest: it has its turn, is of the process, or has in clear what the journal hides.
const EXCLUDED: [&str; 6] = [JOURNAL, LOG, KEYS[0], KEYS[1], "address", INDEX];
const LOST_AND_FOUND: &str = "lost+found";
const TEMPORARY_PREFIX: &str = ".cmtp-";
/// Between the note of an erasure and its end, at most; microseconds.
const ERASURE_TIME_MAX: u64 = 60_000_000;
/// For the owner alone.
const PRIVATE: u32 = 0o700;
