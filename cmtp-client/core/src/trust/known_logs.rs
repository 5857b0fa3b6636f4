//! The last log checkpoint of each node, used to detect a split view.

use std::collections::HashMap;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use cmtp_base::clock::Instant;
use cmtp_codec::log::{
    Checkpoint, CheckpointError, Growth, GrowthError, SignedCheckpoint, parse_log_origin,
};
use cmtp_codec::{KeyList, PublicKey, Verified};
use cmtp_spec::limits;
use tokio::sync::watch;

use crate::home::{Home, storage};
use crate::identity::Identity;
use crate::system::accept_command;

/// The last log checkpoint that one persona saw of each node.
///
/// Checkpoints are stored in the `logs` directory of a [`Home`], or only in memory by default. Each
/// file holds the signed checkpoint, which is evidence if the node later contradicts it. In a
/// read-only home, the stored checkpoints are checked, and newer ones stay in memory.
///
/// Each persona needs its own store. The client tells a node the known size of its log, and a
/// shared size would link two personas.
#[derive(Debug, Default)]
pub struct KnownLogs {
    store: Option<CheckpointStore>,
    seen: Mutex<HashMap<PublicKey, SignedCheckpoint>>,
    /// The first log of each node that this process saw, and whether another has followed.
    first: Mutex<HashMap<PublicKey, (String, bool)>>,
    /// The latest inconsistency of each node's log, and when it was found.
    broken: Mutex<HashMap<PublicKey, (Instant, Arc<LogBroken>)>>,
    inconsistency: watch::Sender<Option<Arc<LogBroken>>>,
    notify: Option<fn(&str)>,
}

/// The on-disk store for one persona's checkpoints.
#[derive(Debug)]
struct CheckpointStore {
    home: Home,
    persona: Arc<Identity>,
}

impl CheckpointStore {
    /// [IDY-8] State that a client reveals to a node again MUST be stored separately for each
    /// persona.
    fn path(&self, node: &PublicKey) -> PathBuf {
        self.home.file(DIRECTORY).join(self.persona.file_name(&[b"log", &node.0]))
    }
}

/// The result of verifying a node's checkpoint against the known one.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum LogSeen {
    /// The log equals or extends the known log, or no checkpoint was known.
    Grew(Checkpoint),
    /// The node has started a new log that succeeds the known one. Its operator thereby declares a
    /// restore from a backup.
    Followed {
        /// The last known checkpoint of the old log.
        before: Checkpoint,
        /// The checkpoint of the new log.
        now: Checkpoint,
    },
    /// The checkpoint conflicts with the known one or is invalid. The connection is closed.
    Broken(Arc<LogBroken>),
    /// The known checkpoint can't be read, or the new one can't be stored.
    Unknown(Arc<KnownLogsError>),
}

/// A checkpoint that is invalid or conflicts with the known log.
#[derive(Debug, thiserror::Error)]
#[error("{fault}{}", evidence_suffix(evidence.as_ref()))]
pub struct LogBroken {
    /// The root key of the log's node.
    pub node: PublicKey,
    /// The inconsistency.
    pub fault: GrowthError,
    /// The file that stores both checkpoints, if there is a home directory.
    pub evidence: Option<PathBuf>,
}

/// The reason that a client does not use a node: its log may not extend the known one.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum UntrustedLog {
    /// The log shrank or forked.
    #[error("{}, accept it: {}", describe(broken), accept_command(node))]
    Inconsistent {
        /// The node's root key.
        node: PublicKey,
        /// The inconsistency.
        broken: Arc<LogBroken>,
    },
    /// The node sent no checkpoint.
    #[error(
        "the node did not prove that its log only grew since the last connection; do not rely on \
         it until it does"
    )]
    Withheld,
}

fn describe(broken: &LogBroken) -> String {
    match broken.fault {
        // [PRU-8]
        GrowthError::OtherSize { old: 0, known } => format!(
            "the node cannot prove that its log continues the {known} entries of your last call. \
             Do not rely on this node. If its operator confirms that they are older than its retention.log-age"
        ),
        _ => format!(
            "the node's log is inconsistent: {broken}. Do not rely on this node. If its operator \
             confirms a restore from a backup"
        ),
    }
}

fn evidence_suffix(evidence: Option<&PathBuf>) -> String {
    evidence
        .map_or(String::new(), |path| format!("; both checkpoints are saved in {}", path.display()))
}

impl KnownLogs {
    /// Opens the checkpoints of `persona` in `home`.
    pub fn in_home(home: &Home, persona: Arc<Identity>) -> Self {
        Self { store: Some(CheckpointStore { home: home.clone(), persona }), ..Self::default() }
    }

    /// Passes notices for the user to `notify`: a node was restored, or its log can't be compared.
    /// By default they are logged with `tracing`.
    #[must_use]
    pub const fn notifying(mut self, notify: fn(&str)) -> Self {
        self.notify = Some(notify);
        self
    }

    /// Returns a receiver of the latest inconsistency that [`KnownLogs::take`] has found, in
    /// the log of any node.
    pub fn inconsistency(&self) -> watch::Receiver<Option<Arc<LogBroken>>> {
        self.inconsistency.subscribe()
    }

    /// Returns the latest inconsistency of `node`'s log, unless it was found before `since`.
    pub(crate) fn broken_since(&self, node: &PublicKey, since: Instant) -> Option<Arc<LogBroken>> {
        let broken = self.broken.lock().unwrap_or_else(PoisonError::into_inner);
        broken.get(node).filter(|(found, _)| *found >= since).map(|(_, it)| Arc::clone(it))
    }

    /// Returns whether this process has used `node` both before and after a restore.
    pub(crate) fn has_outlived_restore(&self, node: &PublicKey) -> bool {
        let logs = self.first.lock().unwrap_or_else(PoisonError::into_inner);
        logs.get(node).is_some_and(|(_, is_followed)| *is_followed)
    }

    /// Moves every persona's checkpoint of `node` to the `evidence` directory, so that the node's
    /// next checkpoint is accepted.
    ///
    /// Call this only with the user's approval. Returns the moved checkpoints with their new paths.
    ///
    /// # Errors
    /// As [`KnownLogs::last`].
    pub fn accept(
        home: &Home,
        node: &PublicKey,
    ) -> Result<Vec<(Checkpoint, PathBuf)>, KnownLogsError> {
        let failed = |path: &Path| {
            let path = path.to_owned();
            |source| KnownLogsError::Io { path, source }
        };
        // Another process may be about to store a checkpoint.
        let lock = home.file("lock");
        let _lock = home.lock().map_err(failed(&lock))?;
        let mut accepted = Vec::new();
        for (path, note) in all_in_home(home, node)? {
            let known = note.untrusted().clone();
            accepted.push((known, set_aside(home, node, &path, &note)?));
        }
        Ok(accepted)
    }

    /// Returns the last verified checkpoint of `node`.
    ///
    /// # Errors
    /// [`KnownLogsError`] if the file can't be read or is not a checkpoint.
    pub fn last(&self, node: &PublicKey) -> Result<Option<SignedCheckpoint>, KnownLogsError> {
        let seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        match (seen.get(node), &self.store) {
            (Some(last), None) => Ok(Some(last.clone())),
            // Another process or tab may have stored a newer one, which the node must continue too.
            (Some(last), Some(store)) => Ok(Some(match read(&store.path(node)) {
                Ok(Some(stored)) if stored.untrusted().sort_key() > last.untrusted().sort_key() => {
                    stored
                }
                _ => last.clone(),
            })),
            (None, None) => Ok(None),
            (None, Some(store)) => read(&store.path(node)),
        }
    }

    /// Verifies a node's checkpoint against its key list, and stores it if the log only grew.
    ///
    /// `asked` is the checkpoint that was known when the proof was requested. Another connection
    /// may have stored a newer one since.
    pub fn take(
        &self,
        keys: &Verified<KeyList>,
        asked: Option<&SignedCheckpoint>,
        shown: &Growth,
    ) -> LogSeen {
        let seen = match compare(keys, asked.map(SignedCheckpoint::untrusted), shown) {
            Ok(seen) => match (self.store(&keys.root, &shown.checkpoint), seen) {
                (Ok(Err(fault)), _) => self.broken(&keys.root, shown, fault),
                // Another connection has already shown the notice.
                (Ok(Ok(false)), LogSeen::Followed { now, .. }) => LogSeen::Grew(now),
                (Err(error), LogSeen::Grew(_)) => LogSeen::Unknown(Arc::new(error)),
                (_, seen) => seen,
            },
            Err(fault) => self.broken(&keys.root, shown, fault),
        };
        if !matches!(seen, LogSeen::Broken(_)) {
            let origin = &shown.checkpoint.untrusted().origin;
            let mut logs = self.first.lock().unwrap_or_else(PoisonError::into_inner);
            let (first, is_followed) =
                logs.entry(keys.root).or_insert_with(|| (origin.clone(), false));
            *is_followed |= first != origin;
        }
        let notify = self.notify.unwrap_or(|notice| tracing::warn!("{notice}"));
        match &seen {
            // [QUI-28] A client MUST inform its user of a later log.
            LogSeen::Followed { before, now } => notify(&format!(
                "the node was restored from a backup, according to its operator. Changes and \
                 sessions since the backup may be lost. Its new log is {}; {} had {} entries at \
                 your last call. This notice {}.",
                now.origin,
                before.origin,
                before.size,
                match self.store.as_ref().is_some_and(|store| store.home.is_read_only()) {
                    true => "repeats while the home directory is read-only",
                    false => "appears once",
                }
            )),
            LogSeen::Unknown(error) => {
                notify(&format!("can't check the consistency of the node's log: {error}"));
            }
            LogSeen::Grew(_) | LogSeen::Broken(_) => {}
        }
        seen
    }

    /// Stores a verified checkpoint, and returns whether it is newer than the stored one.
    fn store(
        &self,
        node: &PublicKey,
        note: &SignedCheckpoint,
    ) -> Result<Result<bool, GrowthError>, KnownLogsError> {
        let Some(store) = &self.store else { return self.hold(node, note) };
        let stored = self.write_newer(store, node, note);
        // A read-only home still has the checkpoint that it was given.
        if stored.is_err() && store.home.is_read_only() { self.hold(node, note) } else { stored }
    }

    /// Like [`Self::store`], but only in memory.
    fn hold(
        &self,
        node: &PublicKey,
        note: &SignedCheckpoint,
    ) -> Result<Result<bool, GrowthError>, KnownLogsError> {
        let is_newer = is_newer(note, self.last(node)?.as_ref());
        if matches!(is_newer, Ok(true)) {
            self.seen.lock().unwrap_or_else(PoisonError::into_inner).insert(*node, note.clone());
        }
        Ok(is_newer)
    }

    fn write_newer(
        &self,
        store: &CheckpointStore,
        node: &PublicKey,
        note: &SignedCheckpoint,
    ) -> Result<Result<bool, GrowthError>, KnownLogsError> {
        // Held until the file is written: another process may call the same node.
        let lock = store.home.lock();
        let _lock =
            lock.map_err(|source| KnownLogsError::Io { path: store.home.file("lock"), source })?;
        let path = store.path(node);
        let last = read(&path)?;
        let is_newer = is_newer(note, last.as_ref());
        if !matches!(is_newer, Ok(true)) {
            return Ok(is_newer);
        }
        // [AUD-23] An audit needs the last checkpoint of an earlier log to see what was lost.
        if let Some(earlier) = last.filter(|it| it.untrusted().origin != note.untrusted().origin) {
            let number = earlier.untrusted().sort_key().0;
            write(store, path.with_extension(number.to_string()), &earlier)?;
        }
        write(store, path, note)?;
        self.seen.lock().unwrap_or_else(PoisonError::into_inner).insert(*node, note.clone());
        Ok(Ok(true))
    }

    /// Records an inconsistency. It counts even if its evidence can't be saved.
    fn broken(&self, node: &PublicKey, shown: &Growth, fault: GrowthError) -> LogSeen {
        let evidence = self.store.as_ref().and_then(|store| save_evidence(store, node, shown).ok());
        let broken = Arc::new(LogBroken { node: *node, fault, evidence });
        let found = (Instant::now(), Arc::clone(&broken));
        self.broken.lock().unwrap_or_else(PoisonError::into_inner).insert(*node, found);
        self.inconsistency.send_replace(Some(Arc::clone(&broken)));
        LogSeen::Broken(broken)
    }
}

/// Stores a checkpoint that another machine of the same party has verified, if it is later than the known one.
///
/// # Errors
/// As [`KnownLogs::last`].
pub fn adopt_checkpoint(
    logs: &KnownLogs,
    node: &PublicKey,
    note: &SignedCheckpoint,
) -> Result<(), KnownLogsError> {
    if logs.last(node)?.is_none_or(|last| last.untrusted().sort_key() < note.untrusted().sort_key())
    {
        let _or_stored_meanwhile = logs.store(node, note)?;
    }
    Ok(())
}

/// Returns whether a verified checkpoint should replace the `last` one.
fn is_newer(note: &SignedCheckpoint, last: Option<&SignedCheckpoint>) -> Result<bool, GrowthError> {
    let now = note.untrusted();
    match last.map(SignedCheckpoint::untrusted).filter(|it| it.origin == now.origin) {
        Some(last) if last.size == now.size && last.root != now.root => {
            Err(GrowthError::Forked { known: last.size, size: now.size })
        }
        // Another connection may have stored this size or a larger one. The next proof starts from
        // there.
        last => Ok(last.is_none_or(|last| last.size < now.size)),
    }
}

/// [QUI-28] Verifies a node's checkpoint, and its consistency proof from the known one.
fn compare(
    keys: &Verified<KeyList>,
    before: Option<&Checkpoint>,
    shown: &Growth,
) -> Result<LogSeen, GrowthError> {
    let origin = &shown.checkpoint.untrusted().origin;
    let own = parse_log_origin(origin).filter(|(node, _)| *node == keys.root);
    let (_, number) = own.ok_or(CheckpointError::OtherOrigin)?;
    let followed = before
        .filter(|before| parse_log_origin(&before.origin).is_some_and(|(_, known)| known < number));
    let known = before.filter(|_| followed.is_none());
    let verified =
        keys.log_keys(origin).iter().map(|log| shown.verify(known, log)).reduce(Result::or);
    let now = verified.unwrap_or(Err(CheckpointError::NotSigned.into()))?.into_inner();
    Ok(match followed.cloned() {
        Some(before) => LogSeen::Followed { before, now },
        None => LogSeen::Grew(now),
    })
}

/// Saves both conflicting checkpoints, and returns the file.
fn save_evidence(
    store: &CheckpointStore,
    node: &PublicKey,
    shown: &Growth,
) -> Result<PathBuf, KnownLogsError> {
    let known = read(&store.path(node))?.map(|note| note.to_string()).unwrap_or_default();
    let name = format!("{}-{}", node.multibase(), shown.checkpoint.untrusted().size);
    let path = store.home.file(EVIDENCE).join(name);
    create(&store.home, EVIDENCE)?;
    storage::write(&path, &format!("{known}\n{shown}"))
        .map_err(|source| KnownLogsError::Io { path: path.clone(), source })?;
    Ok(path)
}

/// Returns every persona's last checkpoint of each log of `node`, with its file. Use them only for checks that
/// send nothing to the node.
///
/// # Errors
/// As [`KnownLogs::last`].
pub fn all_in_home(
    home: &Home,
    node: &PublicKey,
) -> Result<Vec<(PathBuf, SignedCheckpoint)>, KnownLogsError> {
    let directory = home.file(DIRECTORY);
    let io = |source| KnownLogsError::Io { path: directory.clone(), source };
    let files = match storage::list(&directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        files => files.map_err(io)?,
    };
    let mut found = Vec::new();
    for file in files {
        // Skip another process's temporary file.
        if file.file_name().unwrap_or_default().as_encoded_bytes().starts_with(b".") {
            continue;
        }
        // A file name reveals neither node nor persona, but the content names the node.
        let Some(note) = read(&file)? else { continue };
        let origin = parse_log_origin(&note.untrusted().origin);
        if origin.is_some_and(|(it, _)| it == *node) {
            found.push((file, note));
        }
    }
    Ok(found)
}

/// Moves a known checkpoint to the `evidence` directory and returns its new path.
pub fn set_aside(
    home: &Home,
    node: &PublicKey,
    path: &Path,
    note: &SignedCheckpoint,
) -> Result<PathBuf, KnownLogsError> {
    let (number, size) = note.untrusted().sort_key();
    create(home, EVIDENCE)?;
    let moved = home.file(EVIDENCE).join(format!("{}-known-{number}-{size}", node.multibase()));
    storage::rename(path, &moved)
        .map_err(|source| KnownLogsError::Io { path: path.to_owned(), source })?;
    Ok(moved)
}

fn read(path: &Path) -> Result<Option<SignedCheckpoint>, KnownLogsError> {
    let file = storage::open(path);
    let text = match file.and_then(|it| io::read_to_string(it.take(limits::CHECKPOINT_MAX + 1))) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Ok(text) if text.len() as u64 > limits::CHECKPOINT_MAX => {
            Err(io::ErrorKind::FileTooLarge.into())
        }
        text => text,
    };
    let path = path.to_owned();
    let text = text.map_err(|source| KnownLogsError::Io { path: path.clone(), source })?;
    SignedCheckpoint::parse(&text)
        .map(Some)
        .map_err(|error| KnownLogsError::Malformed { path, error })
}

fn write(
    store: &CheckpointStore,
    path: PathBuf,
    note: &SignedCheckpoint,
) -> Result<(), KnownLogsError> {
    create(&store.home, DIRECTORY)?;
    storage::write(&path, note.note()).map_err(|source| KnownLogsError::Io { path, source })
}

fn create(home: &Home, directory: &str) -> Result<(), KnownLogsError> {
    let path = home.file(directory);
    storage::create_directory(&path).map_err(|source| KnownLogsError::Io { path, source })
}

/// An error from reading or writing [`KnownLogs`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum KnownLogsError {
    /// A file can't be read or written.
    #[error("known logs {}: {source}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// A file is not a valid checkpoint.
    #[error("{}: {error}; restore the file, or remove it to accept the node's next checkpoint", path.display())]
    Malformed {
        /// The file.
        path: PathBuf,
        /// The parse error.
        error: CheckpointError,
    },
}

const DIRECTORY: &str = "logs";
const EVIDENCE: &str = "evidence";

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use data_encoding::BASE64;

    use super::*;

    #[test]
    fn a_running_client_takes_the_newer_checkpoint_of_another() {
        // [QUI-28]
        let directory = tempfile::tempdir().unwrap();
        let home = Home::new(directory.path());
        let persona = Arc::new(Identity::from_seed(&[1; 32]).unwrap());
        let [running, other] = [(); 2].map(|()| KnownLogs::in_home(&home, Arc::clone(&persona)));
        let node = persona.did();
        for (logs, size) in [(&running, 10), (&other, 50)] {
            let root = BASE64.encode(&[7; 32]);
            let note = format!("log\n{size}\n{root}\n\n\u{2014} log {}\n", BASE64.encode(&[7; 68]));
            adopt_checkpoint(logs, &node, &SignedCheckpoint::parse(&note).unwrap()).unwrap();
            assert_eq!(running.last(&node).unwrap().unwrap().untrusted().size, size);
        }
    }
}
