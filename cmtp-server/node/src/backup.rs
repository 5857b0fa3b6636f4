//! Consistent backups of a data directory, whether or not the node is running.
//!
//! The order of copying makes the backup consistent:
//!
//! 1. Every log's checkpoint is read before the journal, so the copy's log is never ahead of its
//!    journal. The newest log's tiles are rebuilt from the copied entries, which proves that these
//!    are the signed ones.
//! 2. The journal is read until no newer file remains. If something was erased in a file that was
//!    already copied, a later file records the erasure.
//! 3. The keys are copied last, because a journal may be older than its keys but never newer.

pub mod files;
mod journal;
mod tree;

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cmtp_base::files::{Existing, write_whole};
use cmtp_base::platform;
use cmtp_codec::{Mark, PublicKey};
use cmtp_server_builtin::evidence::erase::EraseError;
use cmtp_server_core::config::{
    CLUSTER, ConsoleSettings, DOORS, INDEX, JOURNAL, LOG, MINED, SUMMARIES,
};
use cmtp_server_store::clock::now;
use cmtp_server_store::journal::{
    JournalOpenError, SignatureCheck, Survey, base, damage_error, is_in_use,
};
use cmtp_server_store::log::{KEPT_CHECKPOINTS, LogError, newest_checkpoint};
use cmtp_server_store::node_keys::{NodeKeys, NodeKeysError};

use crate::backup::files::{
    chown_like_data, chown_tree, copy_dir, copy_file, create_private_dir, ignore_missing,
};
use crate::backup::journal::JournalCopy;
use crate::backup::tree::LogCopy;
use crate::erase_closed::finish_in_copy;
use crate::lag::LagError;
use crate::peer_files::PEERS;
use crate::repeat::Removals;
use crate::replica::is_importing;

/// The summary of a finished backup.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BackedUp {
    /// The node's DID.
    pub node: PublicKey,
    /// Number of journal entries.
    pub entries: u64,
    /// Time of the last entry, in microseconds since 1970, or 0 if there is none.
    pub last_entry: u64,
    /// Number of entries that the log's checkpoint covers, or 0 if there is no checkpoint.
    pub logged: u64,
    /// Disk usage of the copy, in bytes.
    pub bytes: u64,
    /// Whether the node was running during the backup, and so may have newer data.
    pub is_running: bool,
    /// Whether the node is a stopped cluster member, whose cluster may have later entries.
    pub may_be_behind: bool,
    /// Files that are not the node's and could not be copied: sockets, dangling links, unreadable
    /// files.
    pub left_out: Vec<PathBuf>,
    /// The damaged files of the journal, one sentence each. The backup has the same damage.
    pub damaged: Vec<String>,
    /// The tree of all copied entries.
    pub tree: Mark,
}

/// Copies the data directory for `back_up`. Fails if the copy would have fewer than
/// `entries_min` entries.
pub fn copy_data(data: &Path, to: &Path, entries_min: u64) -> Result<BackedUp, BackupError> {
    let keys = Arc::new(NodeKeys::load(data)?);
    if is_importing(data) {
        return Err(BackupError::CatchingUp);
    }
    let _held = cmtp_base::hold_records(&data.join(JOURNAL));
    let is_new = prepare_destination(data, to)?;
    let staging = to.join(UNFINISHED);
    let copied = create_private_dir(&staging).and_then(|()| copy(data, &staging, &keys)).and_then(
        |copied| {
            if copied.entries < entries_min {
                let behind = LagError::Behind { entries: copied.entries, leader: entries_min };
                return Err(BackupError::Lag(behind));
            }
            if is_new {
                chown_like_data(to, data)?;
            }
            publish(&staging, to)?;
            Ok(copied)
        },
    );
    if copied.is_err() {
        // A partial copy wastes space and could be mistaken for a backup.
        let _gone = fs::remove_dir_all(&staging);
        if is_new {
            let _gone = fs::remove_dir(to);
        }
    }
    copied
}

/// Whether `data` is a backup of a running node that has not been started yet.
///
/// Such a backup lacks whatever the node did after it was made.
pub fn is_copy(data: &Path) -> bool {
    data.join(COPIED).exists()
}

/// Whether `data` is a backup from before 0.1.0. Its note promises an hour without any write, in which
/// the operator of that release resets subscribers.
pub(crate) fn promises_pause(data: &Path) -> bool {
    fs::read_to_string(data.join(COPIED)).is_ok_and(|note| note.contains(OLD_PAUSE))
}

/// Whether `data` is a backup of a running node that no restore has prepared.
pub(crate) fn needs_restore(data: &Path) -> bool {
    fs::read_to_string(data.join(COPIED)).is_ok_and(|note| note.contains(NEEDS_RESTORE))
}

/// Records that `data`, whose journal has `entries` entries, may lack later ones.
pub fn mark_as_copy(data: &Path, entries: u64) -> io::Result<()> {
    write_whole(&data.join(COPIED), copied_note(entries).as_bytes(), Existing::Replace)
}

/// Removes the backup marker once the new log exists, which makes `data` a normal data directory.
pub(crate) fn settle(data: &Path) -> io::Result<()> {
    match fs::remove_file(data.join(COPIED)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| File::open(data)?.sync_all()),
    }
}

/// Creates `to`, or checks that it is empty. Returns whether it was created.
fn prepare_destination(data: &Path, to: &Path) -> Result<bool, BackupError> {
    let dir = to.parent().filter(|it| !it.as_os_str().is_empty()).unwrap_or(Path::new("."));
    // The user may be unable to enter the parents of a backup that is restored.
    let own = fs::canonicalize(data).unwrap_or_else(|_hidden| data.to_owned());
    match fs::canonicalize(dir) {
        Ok(dir) if dir.starts_with(own) => {
            return Err(BackupError::Inside { path: to.to_owned() });
        }
        // Do not create the parent: the intended disk may not be mounted.
        Err(error) if error.kind() == ErrorKind::NotFound => {
            return Err(BackupError::NoFolder { path: dir.to_owned() });
        }
        found => drop(found.map_err(at(dir))?),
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
        // The root of a file system has one.
        if name != LOST_AND_FOUND {
            return Err(BackupError::NotEmpty { path: to.to_owned() });
        }
    }
    Ok(false)
}

fn copy(data: &Path, to: &Path, keys: &Arc<NodeKeys>) -> Result<BackedUp, BackupError> {
    let (was_running, started) = (is_node_running(data)?, now());
    let node = keys.public();
    let mut left_out = Vec::new();
    let newest = copy_other_logs(&data.join(LOG), &to.join(LOG), keys, &mut left_out)?;
    let base = base::read_own(&data.join(JOURNAL), keys)?;
    let mut tree = LogCopy::open(data, to, keys, newest, &base.base)?;
    // While it is locked, a miner begins no line that its saved position lacks.
    let mined = File::open(data.join(MINED)).ok();
    let _unsupported = mined.as_ref().map(File::lock);
    if data.join(MINED).is_dir() {
        // Before the journal: a later position would skip lines whose writes the copy lacks.
        copy_dir(&data.join(MINED), &to.join(MINED), &is_transient, &mut left_out)?;
    }
    let (from, journal) = (data.join(JOURNAL), to.join(JOURNAL));
    create_private_dir(&journal)?;
    let mut copying =
        JournalCopy { from, to: journal.clone(), node, tree: &mut tree, erased: 0, last_entry: 0 };
    let entries = copying.all(&base)?;
    let last_entry = copying.last_entry;
    if mined.is_none() && data.join(MINED).is_dir() {
        let cause = io::Error::other("the first miner has started during the backup; try again");
        return Err(at(&data.join(MINED))(cause));
    }
    drop(mined);
    if copying.erased.saturating_add(ERASURE_TIME_MAX) >= started {
        // The copy may have both the record of an erasure and the keys that it should destroy.
        finish_in_copy(&journal, keys, &mut Removals::default())?;
    }
    let logged = tree.finish(entries).or_else(|error| {
        // The log differs from the entries. If those are damaged, their signatures show where.
        let mut signatures = SignatureCheck::new(keys, newest.unwrap_or(0));
        let survey = Survey::read(&journal, node, Some(&mut signatures))?;
        Err(match survey.damaged.into_iter().next() {
            Some(damage) => damage_error(&data.join(JOURNAL), damage).into(),
            None => error,
        })
    })?;
    // [JRN-24] The log has confirmed the entries.
    let damaged = Survey::read(&journal, node, None)?.damaged;
    for subdirectory in
        newest.iter().flat_map(|it| KEPT_CHECKPOINTS.map(|name| format!("{LOG}/{it}/{name}")))
    {
        if data.join(&subdirectory).is_dir() {
            copy_dir(
                &data.join(&subdirectory),
                &to.join(&subdirectory),
                &is_transient,
                &mut left_out,
            )?;
        }
    }
    let by_name = Vec::from_iter([PEERS, DOORS].into_iter().filter(|it| data.join(it).is_dir()));
    for directory in &by_name {
        // The general copy would leave out a peer or an API with the name `lock` or `journal`.
        let is_temporary =
            |name: &str| name.starts_with(TEMPORARY_PREFIX) || name.ends_with(".lock");
        copy_dir(&data.join(directory), &to.join(directory), &is_temporary, &mut left_out)?;
    }
    let is_copied = |name: &str| {
        EXCLUDED.contains(&name) || name == MINED || by_name.contains(&name) || is_transient(name)
    };
    copy_dir(data, to, &is_copied, &mut left_out)?;
    for name in KEYS {
        copy_file(&data.join(name), &to.join(name)).or_else(ignore_missing)?;
    }
    if keys.is_member() {
        let file = to.join(ONLINE_KEYS);
        let text = NodeKeys::load(to)?.copy_text();
        write_whole(&file, text.as_bytes(), Existing::Replace).map_err(at(&file))?;
    }
    let is_running = was_running || is_node_running(data)?;
    if is_importing(data) {
        return Err(BackupError::CatchingUp);
    }
    // The rest of a member's cluster may have run on.
    if is_running || data.join(CLUSTER).exists() {
        let file = to.join(COPIED);
        let note = copied_note(entries) + NEEDS_RESTORE;
        write_whole(&file, note.as_bytes(), Existing::Replace).map_err(at(&file))?;
    }
    let bytes = chown_tree(to, data)?;
    platform::sync_tree(to).map_err(at(to))?;
    Ok(BackedUp {
        node,
        entries,
        last_entry,
        tree: tree.whole(),
        logged,
        bytes,
        is_running,
        may_be_behind: false,
        left_out,
        damaged: damaged.iter().map(ToString::to_string).collect(),
    })
}

/// Returns the number of the newest log, if that has a checkpoint, and copies all other logs as they are.
fn copy_other_logs(
    from: &Path,
    to: &Path,
    keys: &NodeKeys,
    left_out: &mut Vec<PathBuf>,
) -> Result<Option<u32>, BackupError> {
    let find_newest = || newest_checkpoint(from, keys).map(|it| it.map(|(number, _)| number));
    loop {
        let newest = find_newest()?;
        if !from.is_dir() {
            return Ok(newest);
        }
        let skip =
            |name: &str| newest.is_some_and(|it| name == it.to_string()) || is_transient(name);
        copy_dir(from, to, &skip, left_out)?;
        if find_newest()? == newest {
            return Ok(newest);
        }
        // A new log got its first checkpoint, so the copy may have that without its tiles.
        fs::remove_dir_all(to).map_err(at(to))?;
    }
}

/// Moves the finished copy into place. The keys go last, because no node starts without them.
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
    let sync = |dir| File::open(dir)?.sync_all();
    let synced = sync(to).and_then(|()| match sync(above) {
        // Another user has created the directory for this one.
        Err(error)
            if matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::InvalidInput) =>
        {
            Ok(())
        }
        synced => synced,
    });
    synced.map_err(at(to))
}

/// Whether a node is running on the data directory.
pub fn is_node_running(data: &Path) -> Result<bool, BackupError> {
    let journal = data.join(JOURNAL);
    is_in_use(&journal).map_err(at(&journal))
}

/// Whether `name` is not node data: a lock, a temporary file or `lost+found`.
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
         The node that starts here starts a new log, and rejects retried writes for an hour, because it lacks everything since.\n\
         If the original did nothing since, remove this file before the start.\n"
    )
}

fn at(path: &Path) -> impl FnOnce(io::Error) -> BackupError {
    let path = path.to_owned();
    move |source| BackupError::Io { path, source }
}

/// The reason why a backup failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BackupError {
    /// A file cannot be read or written.
    #[error("{}: {source}; the partial backup was removed", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// The destination is not empty.
    #[error("{}: the directory is not empty; choose an empty or new one", path.display())]
    NotEmpty {
        /// The destination.
        path: PathBuf,
    },
    /// The destination's parent directory does not exist.
    #[error("{}: no such directory; create it first, or mount its disk", path.display())]
    NoFolder {
        /// The parent directory.
        path: PathBuf,
    },
    /// The destination contains an unfinished backup.
    #[error(
        "{}: another backup is in progress or was interrupted; if it was interrupted, remove this directory, or else choose another destination", path.display()
    )]
    Cut {
        /// The unfinished backup.
        path: PathBuf,
    },
    /// The destination is inside the data directory.
    #[error("{}: the destination is inside the node's data directory; choose one outside it, preferably on another disk", path.display())]
    Inside {
        /// The destination.
        path: PathBuf,
    },
    /// The data directory belongs to a cluster member that is still copying the journal.
    #[error(
        "this member has not finished copying its cluster's journal; let it catch up (see `cmtpd cluster status`), or back up another member"
    )]
    CatchingUp,
    /// The data directory belongs to a running cluster member that may lack entries.
    #[error("{0}; back up another member, or stop this one to back up the entries that it has")]
    Lag(LagError),
    /// The journal is incomplete or damaged.
    #[error(transparent)]
    Journal(#[from] JournalOpenError),
    /// The log does not match the journal.
    #[error(transparent)]
    Log(#[from] LogError),
    /// A message was erased during the backup, and erasing it in the copy failed.
    #[error(
        "a message was erased during the backup and could not be erased from the copy: {0}; run the backup again"
    )]
    Erasure(#[from] EraseError),
    /// The node's keys cannot be loaded.
    #[error(transparent)]
    Key(#[from] NodeKeysError),
}

/// The marker file in a backup of a running node.
const COPIED: &str = "copied-while-running";
/// The marker's last line, until a restore rewrites it. Stored backups have it, so it must not change.
const NEEDS_RESTORE: &str = "Otherwise, restore it with `cmtpd restore`.\n";
/// Words that only a marker from before 0.1.0 has.
const OLD_PAUSE: &str = "serves no writes";
/// The subdirectory that holds a backup until it is complete.
const UNFINISHED: &str = "unfinished";
/// The key files. They are the node's identity, so a backup is useless without them.
const KEYS: [&str; 2] = ["node.key", ONLINE_KEYS];
const ONLINE_KEYS: &str = "online.keys";
/// Names that the general copy skips: they are copied separately, belong to the process, or hold in
/// plain text what the journal encrypts.
const EXCLUDED: [&str; 9] = [
    JOURNAL,
    LOG,
    KEYS[0],
    KEYS[1],
    "address",
    CLUSTER,
    INDEX,
    SUMMARIES,
    ConsoleSettings::LINK_FILE,
];
const LOST_AND_FOUND: &str = "lost+found";
const TEMPORARY_PREFIX: &str = ".cmtp-";
/// Maximum time from the record of an erasure to its completion, in microseconds.
const ERASURE_TIME_MAX: u64 = 60_000_000;
/// Directory mode that allows only the owner.
const PRIVATE: u32 = 0o700;
