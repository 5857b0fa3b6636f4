//! Stored checkpoints of each node's log. The next audit checks the log for consistency with them.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use cmtp_base::files::{Existing, write_whole};
use cmtp_client_core::trust::known_logs::{all_in_home, set_aside};
use cmtp_client_core::trust::known_rosters::{self, ARCHIVES, roster_file};
use cmtp_client_core::{Home, KnownLogs, create_in_home};
use cmtp_codec::audit::TreeHead;
use cmtp_codec::fleet::Roster;
use cmtp_codec::log::{Checkpoint, SignedCheckpoint};
use cmtp_codec::{PublicKey, Verified};

use crate::error::AuditError;
use crate::{AuditReport, retention};

/// A checkpoint that the user has seen.
#[derive(Clone, Copy, Debug)]
pub(super) struct Seen {
    /// The number of its log.
    pub(super) number: u32,
    pub(super) head: TreeHead,
    /// A time that none of its entries exceeds, in microseconds since 1970.
    pub(super) until: u64,
}

/// Loads the stored checkpoints of a node's log, from earlier audits and from each persona's last
/// call.
pub(super) fn load(home: &Home, node: &PublicKey) -> Result<Vec<Seen>, AuditError> {
    let mut stored = all_in_home(home, node).map_err(AuditError::Known)?;
    for path in files(home, node)? {
        stored.extend(read(&path)?.map(|note| (path, note)));
    }
    let seen = |(path, note): &(PathBuf, SignedCheckpoint)| {
        let checkpoint = note.untrusted();
        let until = end(home, node, checkpoint).or_else(|| modified(path)).unwrap_or(0);
        Seen { number: checkpoint.sort_key().0, head: head(checkpoint), until }
    };
    Ok(stored.iter().map(seen).collect())
}

/// Stores what the next audit needs beside the checkpoint of `report`: its longest retention, and the time of its last
/// entry, if that checkpoint is the newest that [`keep`] has stored (AUD-9).
///
/// # Errors
/// [`AuditError`] names the file.
pub fn keep_period(home: &Home, report: &AuditReport) -> Result<(), AuditError> {
    retention::keep(home, report)?;
    let Some(checkpoint) = &report.checkpoint else { return Ok(()) };
    let checkpoint = checkpoint.untrusted();
    let node = &report.node;
    let time = report.summary.period.end;
    let newest = read(&path(home, node))?.map(|it| it.untrusted().sort_key());
    if newest != Some(checkpoint.sort_key()) || end(home, node, checkpoint).is_some() {
        return Ok(());
    }
    let path = home.file(ENDS).join(node.multibase());
    let text = format!("{} {time}\n", checkpoint.root);
    fs::create_dir_all(home.file(ENDS))
        .and_then(|()| write_whole(&path, text.as_bytes(), Existing::Replace))
        .map_err(|source| AuditError::Io { path, source })
}

/// Returns the time that [`keep_period`] has stored for this checkpoint.
fn end(home: &Home, node: &PublicKey, checkpoint: &Checkpoint) -> Option<u64> {
    let text = fs::read_to_string(home.file(ENDS).join(node.multibase())).ok()?;
    text.strip_prefix(&checkpoint.root.to_string())?.trim().parse().ok()
}

/// Returns the time at which a checkpoint was stored. Its entries existed by then.
fn modified(path: &Path) -> Option<u64> {
    let time = fs::metadata(path).ok()?.modified().ok()?;
    time.duration_since(UNIX_EPOCH).ok()?.as_micros().try_into().ok()
}

/// Stores a checkpoint for the next audit. Older checkpoints are retained, to verify older copies
/// of the log.
///
/// # Errors
/// [`AuditError`] names the file.
pub fn keep(
    home: &Home,
    node: &PublicKey,
    checkpoint: &SignedCheckpoint,
) -> Result<(), AuditError> {
    let newest = path(home, node);
    let before = read(&newest)?;
    let (older, newer) = match &before {
        Some(before) if before.untrusted().sort_key() > checkpoint.untrusted().sort_key() => {
            (Some(checkpoint), None)
        }
        Some(before) if before.untrusted().sort_key() < checkpoint.untrusted().sort_key() => {
            (Some(before), Some(checkpoint))
        }
        _ => (None, Some(checkpoint)),
    };
    let write = |path: &Path, checkpoint: &SignedCheckpoint| {
        create_in_home(home, DIRECTORY)
            .and_then(|()| write_whole(path, checkpoint.note().as_bytes(), Existing::Replace))
            .map_err(|source| AuditError::Io { path: path.to_owned(), source })
    };
    if let Some(older) = older {
        let (number, size) = older.untrusted().sort_key();
        // Zero-padded, so that the names sort by age.
        write(&newest.with_extension(format!("{number:010}-{size:020}")), older)?;
        let files = files(home, node)?;
        for old in files.iter().skip(1).rev().skip(OLDER_MAX) {
            fs::remove_file(old).map_err(|source| AuditError::Io { path: old.clone(), source })?;
        }
    }
    match newer {
        Some(newer) => write(&newest, newer),
        None => Ok(()),
    }
}

/// Forgets a node's checkpoints at the user's request, so that calls and audits accept the log that
/// it presents next.
///
/// The checkpoints are moved to the evidence directory. Returns each with its new path.
///
/// # Errors
/// [`AuditError`] names the file.
pub fn accept(home: &Home, node: &PublicKey) -> Result<Vec<(Checkpoint, PathBuf)>, AuditError> {
    let mut accepted = KnownLogs::accept(home, node).map_err(AuditError::Known)?;
    for path in files(home, node)?.into_iter().chain([archive_file(home, node)]) {
        let Some(note) = read(&path)? else { continue };
        let stored = set_aside(home, node, &path, &note).map_err(AuditError::Known)?;
        accepted.push((note.untrusted().clone(), stored));
    }
    // [AUD-23] Only a loss that an audit has shown to the user is accepted.
    let reported = restores_file(home, node, REPORTED);
    if let Some(note) = read(&reported)? {
        // The next audit must still find every entry that this one saw.
        keep(home, node, &note)?;
        let path = restores_file(home, node, ACCEPTED);
        fs::rename(&reported, &path).map_err(|source| AuditError::Io { path: reported, source })?;
        accepted.push((note.untrusted().clone(), path));
    }
    Ok(accepted)
}

/// Records that an audit of the log with this checkpoint has reported a restore or a lost node, which
/// [`accept`] then accepts.
///
/// # Errors
/// [`AuditError`] names the file.
pub fn keep_loss(
    home: &Home,
    node: &PublicKey,
    checkpoint: &SignedCheckpoint,
) -> Result<(), AuditError> {
    let path = restores_file(home, node, REPORTED);
    create_in_home(home, RESTORES)
        .and_then(|()| write_whole(&path, checkpoint.note().as_bytes(), Existing::Replace))
        .map_err(|source| AuditError::Io { path, source })
}

/// Returns the log number and the size of the last checkpoint whose losses the user has accepted.
pub(crate) fn accepted(home: &Home, node: &PublicKey) -> Result<Option<(u32, u64)>, AuditError> {
    Ok(read(&restores_file(home, node, ACCEPTED))?.map(|note| note.untrusted().sort_key()))
}

/// [ARC-8] Returns the checkpoint that the last audit found in the node's archive in S3.
pub(super) fn archived(
    home: &Home,
    node: &PublicKey,
) -> Result<Option<SignedCheckpoint>, AuditError> {
    read(&archive_file(home, node))
}

/// Stores the checkpoint of a node's archive in S3, which may then never have an older one.
///
/// # Errors
/// [`AuditError`] names the file.
pub fn keep_archived(
    home: &Home,
    node: &PublicKey,
    checkpoint: &SignedCheckpoint,
) -> Result<(), AuditError> {
    write_archived(home, &archive_file(home, node), checkpoint.note().as_bytes())
}

/// [FLT-5] Returns the roster that the last audit of `fleet` found.
///
/// # Errors
/// [`AuditError`] names the file.
pub fn kept_roster(home: &Home, fleet: &PublicKey) -> Result<Option<Verified<Roster>>, AuditError> {
    known_rosters::read(home, fleet)
        .map_err(|source| AuditError::Io { path: roster_file(home, fleet), source })
}

/// Stores the text of a fleet's roster.
///
/// # Errors
/// [`AuditError`] names the file.
pub fn keep_roster(home: &Home, fleet: &PublicKey, text: &[u8]) -> Result<(), AuditError> {
    write_archived(home, &roster_file(home, fleet), text)
}

fn write_archived(home: &Home, path: &Path, bytes: &[u8]) -> Result<(), AuditError> {
    create_in_home(home, ARCHIVES)
        .and_then(|()| write_whole(path, bytes, Existing::Replace))
        .map_err(|source| AuditError::Io { path: path.to_owned(), source })
}

fn archive_file(home: &Home, key: &PublicKey) -> PathBuf {
    home.file(ARCHIVES).join(key.multibase())
}

pub(super) const fn head(checkpoint: &Checkpoint) -> TreeHead {
    TreeHead { size: checkpoint.size, root: checkpoint.root }
}

fn restores_file(home: &Home, node: &PublicKey, extension: &str) -> PathBuf {
    home.file(RESTORES).join(node.multibase()).with_extension(extension)
}

/// Lists a node's checkpoint files: the newest first, then the others from oldest to newest.
fn files(home: &Home, node: &PublicKey) -> Result<Vec<PathBuf>, AuditError> {
    let folder = home.file(DIRECTORY);
    let io = |source| AuditError::Io { path: folder.clone(), source };
    let found = match fs::read_dir(&folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        found => found.map_err(io)?,
    };
    let mut files = Vec::new();
    for file in found {
        let path = file.map_err(io)?.path();
        if path.file_stem().is_some_and(|stem| *stem == *node.multibase()) {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}

fn read(path: &Path) -> Result<Option<SignedCheckpoint>, AuditError> {
    let path = path.to_owned();
    match fs::read_to_string(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(AuditError::Io { path, source }),
        Ok(note) => match SignedCheckpoint::parse(&note) {
            Ok(checkpoint) => Ok(Some(checkpoint)),
            Err(source) => Err(AuditError::Kept { path, source }),
        },
    }
}

fn path(home: &Home, node: &PublicKey) -> PathBuf {
    home.file(DIRECTORY).join(node.multibase())
}

const DIRECTORY: &str = "audited";
/// The directory with the root of each node's newest audited checkpoint, and the time of that audit's last entry.
const ENDS: &str = "audited-until";
/// The directory with the checkpoints of logs that have lost entries.
const RESTORES: &str = "restores";
const REPORTED: &str = "reported";
const ACCEPTED: &str = "accepted";
/// Maximum number of older checkpoints stored per node.
const OLDER_MAX: usize = 64;
