//! A witness for transparency logs, which prevents a log from retracting entries that the witness
//! has seen. See `cmtp-spec/spec/18-log.md`.
//!
//! A witness is not part of a node. It has its own process and key, and serves C2SP tlog-witness
//! over HTTP. It cosigns a checkpoint only if the tree extends the last one that it cosigned. It
//! stores each checkpoint durably before it responds.

mod http;
mod key;
mod store;
mod succession;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::{fs, io};

use cmtp_base::files::{Existing, write_whole};
use cmtp_codec::log::{
    Checkpoint, CheckpointError, Growth, GrowthError, NoteKind, NoteSigner, Policy,
    SignedCheckpoint, VerifierKey, VerifierKeyError, parse_log_origin,
};
use cmtp_codec::{PublicKey, SignatureError};
use cmtp_server_store::log::{CHECKPOINT, log_name};
use parking_lot::{Mutex, RwLock};

pub use crate::witness::http::WitnessHttp;
pub use crate::witness::key::WitnessKey;
use crate::witness::store::{CheckpointStore, DirLock};

/// A witness: its key, the logs that it watches, and the last checkpoint of each.
///
/// Any method may block on the disk.
#[derive(Debug)]
pub struct Witness {
    data: PathBuf,
    signer: NoteSigner,
    /// The log keys in the policy.
    keys: Vec<VerifierKey>,
    /// Watched logs, by the name used in URLs.
    logs: RwLock<BTreeMap<String, Arc<WatchedLog>>>,
    /// One lock for each node, because a checkpoint is checked against all of that node's logs.
    nodes: BTreeMap<PublicKey, Mutex<()>>,
    /// Held for the witness's lifetime. Two processes with separate state could cosign a split
    /// view.
    _lock: DirLock,
}

#[derive(Debug)]
struct WatchedLog {
    keys: Vec<VerifierKey>,
    store: CheckpointStore,
    /// Whether the operator has been told that this log lacks cosigned entries.
    is_loss_reported: AtomicBool,
}

impl Witness {
    /// Opens the witness whose state is in `data`, for the logs in `policy`.
    ///
    /// # Errors
    /// [`WitnessError`] names the file and the fix. An unreadable checkpoint is an error, and is
    /// never treated as an unseen log.
    pub fn open(data: &Path, signer: NoteSigner, policy: &Policy) -> Result<Self, WitnessError> {
        if policy.logs.is_empty() {
            return Err(WitnessError::NoLog);
        }
        let lock = DirLock::take(data)?;
        let (data, keys) = (data.to_owned(), policy.logs.clone());
        let nodes = keys.iter().filter_map(|key| parse_log_origin(key.name()));
        let nodes = nodes.map(|(node, _)| (node, Mutex::default())).collect();
        let witness = Self { data, signer, keys, logs: RwLock::default(), nodes, _lock: lock };
        for key in &policy.logs {
            witness.watch(key.name(), witness.keys_of(key.name()))?;
        }
        witness.watch_followers()?;
        Ok(witness)
    }

    /// Returns the keys for a log. These are its keys in the policy or, for a log that a restored
    /// node started after a log in the policy, the keys of that earlier log.
    fn keys_of(&self, origin: &str) -> Vec<VerifierKey> {
        let named: Vec<_> = self.keys.iter().filter(|it| it.name() == origin).cloned().collect();
        let Some((node, number)) = parse_log_origin(origin).filter(|_| named.is_empty()) else {
            return named;
        };
        let is_before = |key: &&VerifierKey| {
            let before = parse_log_origin(key.name()).filter(|(it, _)| *it == node);
            before.is_some_and(|(_, first)| first < number)
        };
        let before = self.keys.iter().filter(is_before);
        before.filter_map(|key| VerifierKey::new(origin, key.kind(), key.key()).ok()).collect()
    }

    /// Starts watching a log, resuming from its stored checkpoint if there is one.
    fn watch(&self, origin: &str, keys: Vec<VerifierKey>) -> Result<Arc<WatchedLog>, WitnessError> {
        let mut logs = self.logs.write();
        let name = log_name(origin);
        if let Some(watched) = logs.get(&name) {
            return Ok(Arc::clone(watched));
        }
        if logs.len() >= self.keys.len() + FOLLOWERS_MAX {
            return Err(WitnessError::TooMany);
        }
        let store = CheckpointStore::open(self.data.join(&name), origin.to_owned(), |note| {
            verify_stored(note, &keys, self.signer.public())
        })?;
        let watched =
            Arc::new(WatchedLog { keys, store, is_loss_reported: AtomicBool::new(false) });
        logs.insert(name, Arc::clone(&watched));
        Ok(watched)
    }

    /// Resumes watching the stored logs that follow a log in the policy.
    fn watch_followers(&self) -> Result<(), WitnessError> {
        let io = |source| WitnessError::Io { path: self.data.clone(), source };
        for dir in fs::read_dir(&self.data).map_err(io)? {
            let file = dir.map_err(io)?.path().join(CHECKPOINT);
            // Damage is reported only for the logs that the policy names.
            let note = fs::read_to_string(file).ok();
            let note = note.and_then(|note| SignedCheckpoint::parse_foreign(&note).ok());
            let Some(note) = note else { continue };
            let origin = &note.untrusted().origin;
            let keys = self.keys_of(origin);
            if !keys.is_empty() {
                self.watch(origin, keys)?;
            }
        }
        Ok(())
    }

    /// Returns the key that verifies the witness's cosignatures.
    pub const fn public(&self) -> &VerifierKey {
        self.signer.public()
    }

    /// Handles the body of an add-checkpoint request, and returns the cosignature line. `now` is in
    /// seconds since 1970.
    ///
    /// # Errors
    /// [`Refused`] if the checkpoint is not cosigned. Nothing has changed in that case.
    pub(crate) fn add_checkpoint(&self, body: &str, now: u64) -> Result<String, Refused> {
        let growth = Growth::parse_foreign(body)?;
        let claimed = growth.checkpoint.untrusted();
        let keys = self.keys_of(&claimed.origin);
        if keys.is_empty() {
            return Err(Refused::UnknownLog);
        }
        // Create no state for a sender that cannot sign for the log.
        let key = verify(&growth.checkpoint, &keys).map_err(Refused::NotTrusted)?;
        let watched = self.watch(&claimed.origin, keys.clone()).map_err(io::Error::other)?;
        if growth.old > claimed.size {
            return Err(Refused::OldBeyond { old: growth.old, size: claimed.size });
        }
        // [LOG-22] Checking, storing and responding are atomic. No other request for this log or
        // its node runs in between.
        let node = parse_log_origin(&claimed.origin).and_then(|(node, _)| self.nodes.get(&node));
        let _turn = node.map(|node| node.lock());
        let predecessor = self.predecessor(&claimed.origin)?;
        watched.store.replace(|known| {
            match predecessor.filter(|_| known.size == 0) {
                Some(before) => watched.check_successor(&growth, key, before)?,
                None if growth.old != known.size => {
                    return Err(Refused::OtherSize { known: known.size });
                }
                // [LOG-24] Reject a tree that is not proved to extend the known one, including a
                // different tree of the same size.
                None => drop(growth.verify(Some(known), key).map_err(Refused::Inconsistent)?),
            }
            let line = self.signer.cosign(&growth.checkpoint, now);
            // Store no signature lines from other parties, whatever name they use.
            let signed = growth.checkpoint.signed_only_by(key).map_err(Refused::NotTrusted)?;
            let stored = signed.with_signatures(&line)?;
            // The next start must be able to verify the stored note too.
            verify(&stored, &watched.keys).map_err(Refused::NotTrusted)?;
            Ok((stored, line))
        })
    }

    /// Returns the last cosigned checkpoint of the log that has this name in URLs.
    pub(crate) fn checkpoint(&self, name: &str) -> Option<String> {
        let logs = self.logs.read();
        logs.get(name)?.store.note()
    }
}

/// Returns the key among `keys` that signed the note.
fn verify<'a>(
    note: &SignedCheckpoint,
    keys: impl IntoIterator<Item = &'a VerifierKey>,
) -> Result<&'a VerifierKey, CheckpointError> {
    let mut fault = CheckpointError::NotSigned;
    for key in keys {
        match note.verify(key) {
            Ok(_) => return Ok(key),
            Err(error) => fault = error,
        }
    }
    Err(fault)
}

/// Verifies a checkpoint that this witness stored earlier.
///
/// The witness cosigns only what the log signed, so its own signature is enough to prove what it
/// saw. Earlier releases could store another line in place of the log's.
fn verify_stored(
    note: SignedCheckpoint,
    logs: &[VerifierKey],
    own: &VerifierKey,
) -> Result<SignedCheckpoint, CheckpointError> {
    let Err(fault) = verify(&note, logs) else { return Ok(note) };
    let Checkpoint { origin, size, .. } = note.untrusted();
    if logs.iter().all(|log| log.name() != origin) {
        return Err(fault);
    }
    let cosigned = note.signed_only_by(own).map_err(|_not_by_us| fault)?;
    tracing::warn!(
        %origin,
        size,
        "the stored checkpoint has the witness's signature but not the log's; the log's next checkpoint will replace it"
    );
    Ok(cosigned)
}

/// The reason that a witness did not cosign a checkpoint.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Refused {
    /// The body is not a valid add-checkpoint request.
    #[error("{0}")]
    Malformed(#[from] GrowthError),
    /// The note would be too long with another signature.
    #[error("the checkpoint would be too long with another signature: {0}")]
    TooLong(#[from] CheckpointError),
    /// The log is not in the policy.
    #[error("the log is not in this witness's policy")]
    UnknownLog,
    /// The checkpoint was not signed by the log.
    #[error("{0}")]
    NotTrusted(CheckpointError),
    /// The proof starts from a size larger than the checkpoint's.
    #[error("the proof starts at size {old}, which exceeds the checkpoint's size {size}")]
    OldBeyond {
        /// The size that the proof starts from.
        old: u64,
        /// The checkpoint's size.
        size: u64,
    },
    /// The proof does not start from the last cosigned size.
    #[error("the proof must start at size {known}, the last size that this witness cosigned")]
    OtherSize {
        /// The last cosigned size.
        known: u64,
    },
    /// The tree does not extend the last cosigned tree.
    #[error("{0}")]
    Inconsistent(GrowthError),
    /// A restored node's new log lacks entries that the witness cosigned in this earlier tree.
    #[error("the log does not extend the {} entries that this witness cosigned of {}", .0.size, .0.origin)]
    LostEntries(Checkpoint),
    /// The witness has cosigned a later log of the same node, which has this origin.
    #[error("this witness has cosigned the later log {0}")]
    Superseded(String),
    /// The checkpoint cannot be stored, so it is not cosigned.
    #[error("the witness cannot store the checkpoint: {0}")]
    Io(#[from] io::Error),
}

/// An error starting a witness.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum WitnessError {
    /// Too many logs follow those in the policy.
    #[error(
        "more than {FOLLOWERS_MAX} logs follow those in the policy; list the newest logs in the policy"
    )]
    TooMany,
    /// The policy lists no log.
    #[error("the policy has no `log KEY` line, so there is nothing to witness")]
    NoLog,
    /// A file cannot be read or written.
    #[error("witness {}: {source}; --data must be a directory that cmtpd can write to", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// Another process is using the data directory.
    #[error("witness {}: in use by another cmtpd witness; stop it first, or choose another --data", folder.display())]
    InUse {
        /// The data directory.
        folder: PathBuf,
    },
    /// The key file does not contain a witness key.
    #[error("witness key {}: not a witness key; restore it from a backup", path.display())]
    Key {
        /// The file.
        path: PathBuf,
    },
    /// The name is not a valid key name.
    #[error("--name: {0}")]
    Name(#[from] VerifierKeyError),
    /// A stored checkpoint is invalid.
    #[error(
        "witness {}: {fault}; restore the file from a backup: without it, the log could present a split view", path.display()
    )]
    Memory {
        /// The file.
        path: PathBuf,
        /// The reason that it is invalid.
        fault: CheckpointError,
    },
    /// The crypto library failed.
    #[error("witness key: {0}")]
    Crypto(#[from] SignatureError),
}

/// Writes a file atomically and durably.
fn write(path: &Path, text: &str, existing: Existing) -> io::Result<()> {
    write_whole(path, text.as_bytes(), existing)
}

/// Returns the name for a witness that was not given one.
pub(crate) fn default_name(key: &PublicKey) -> String {
    format!("cmtp-witness/{}", key.multibase())
}

/// Maximum number of logs that may follow those in the policy. No node is restored this often.
const FOLLOWERS_MAX: usize = 256;
/// The type of signature that a witness makes.
const KIND: NoteKind = NoteKind::Cosignature;
