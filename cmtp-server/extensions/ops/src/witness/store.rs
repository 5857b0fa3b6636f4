//! Durable storage of a witness's checkpoints. A checkpoint is on disk before any response depends
//! on it.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use cmtp_base::files::Existing;
use cmtp_codec::Digest;
use cmtp_codec::log::{Checkpoint, CheckpointError, SignedCheckpoint};
use cmtp_server_store::log::CHECKPOINT;
use parking_lot::Mutex;

use crate::witness::{Refused, WitnessError, write};

/// The last cosigned checkpoint of one log, in a file that is served unchanged.
#[derive(Debug)]
pub(crate) struct CheckpointStore {
    file: PathBuf,
    /// The empty tree, which is used until the first checkpoint.
    empty: Checkpoint,
    last: Mutex<Option<SignedCheckpoint>>,
}

impl CheckpointStore {
    /// Loads the stored checkpoint of the log with this origin, and verifies it with
    /// `verify_stored`. Creates the directory if it does not exist.
    pub(crate) fn open(
        dir: PathBuf,
        origin: String,
        verify_stored: impl FnOnce(SignedCheckpoint) -> Result<SignedCheckpoint, CheckpointError>,
    ) -> Result<Self, WitnessError> {
        let io = |source| WitnessError::Io { path: dir.clone(), source };
        fs::create_dir_all(&dir).map_err(io)?;
        if let Some(parent) = dir.parent() {
            File::open(parent).and_then(|parent| parent.sync_all()).map_err(io)?;
        }
        let file = dir.join(CHECKPOINT);
        let damaged = |fault| WitnessError::Memory { path: file.clone(), fault };
        let last = match fs::read(&file) {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            read => {
                let text = String::from_utf8(read.map_err(io)?);
                let text = text.map_err(|_bytes| damaged(CheckpointError::Malformed))?;
                let note = SignedCheckpoint::parse_foreign(&text).and_then(verify_stored);
                Some(note.map_err(damaged)?)
            }
        };
        let empty = Checkpoint { origin, size: 0, root: Digest::of(&[]) };
        Ok(Self { file, empty, last: Mutex::new(last) })
    }

    pub(crate) fn origin(&self) -> &str {
        &self.empty.origin
    }

    /// Returns the last cosigned tree.
    pub(crate) fn checkpoint(&self) -> Option<Checkpoint> {
        self.last.lock().as_ref().map(|last| last.untrusted().clone())
    }

    /// Stores the first checkpoint that a successor log has offered, whether or not it is cosigned.
    pub(crate) fn record_offer(&self, note: &SignedCheckpoint) -> io::Result<()> {
        let file = self.file.with_file_name(OFFERED);
        if file.exists() { Ok(()) } else { write(&file, note.note(), Existing::Replace) }
    }

    /// Returns the size of the checkpoint of [`Self::record_offer`].
    pub(crate) fn offered_size(&self) -> io::Result<Option<u64>> {
        match fs::read_to_string(self.file.with_file_name(OFFERED)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            note => Ok(Some(
                SignedCheckpoint::parse_foreign(&note?).map_err(io::Error::other)?.untrusted().size,
            )),
        }
    }

    /// Returns the last stored note.
    pub(crate) fn note(&self) -> Option<String> {
        self.last.lock().as_ref().map(|last| last.note().to_owned())
    }

    /// Passes the known checkpoint to `verify`, and stores the note that it returns. Returns its
    /// response only after that.
    pub(crate) fn replace<T>(
        &self,
        verify: impl FnOnce(&Checkpoint) -> Result<(SignedCheckpoint, T), Refused>,
    ) -> Result<T, Refused> {
        let mut last = self.last.lock();
        let known = last.as_ref().map_or(&self.empty, SignedCheckpoint::untrusted);
        let (note, response) = verify(known)?;
        write(&self.file, note.note(), Existing::Replace)?;
        *last = Some(note);
        Ok(response)
    }
}

/// An exclusive lock on a data directory.
#[derive(Debug)]
pub(crate) struct DirLock {
    _file: File,
}

impl DirLock {
    pub(crate) fn take(dir: &Path) -> Result<Self, WitnessError> {
        let path = dir.join("lock");
        let io = |source: io::Error| WitnessError::Io { path: path.clone(), source };
        fs::create_dir_all(dir).map_err(io)?;
        let options = &mut OpenOptions::new();
        let file = options.create(true).truncate(false).write(true).open(&path).map_err(io)?;
        match file.try_lock() {
            Ok(()) => Ok(Self { _file: file }),
            Err(TryLockError::WouldBlock) => Err(WitnessError::InUse { folder: dir.to_owned() }),
            Err(TryLockError::Error(source)) => Err(io(source)),
        }
    }
}

/// The file with the first checkpoint that a successor log has offered.
const OFFERED: &str = "offered";
