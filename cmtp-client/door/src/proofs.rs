//! The door's store of proofs: one file for each exchange.

mod amend;
mod attachment;
mod backlog;
mod directory;
mod erase;
mod file;
mod holdings;
mod log;
mod partial;
pub(super) mod reader;
mod writer;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use axum::http::StatusCode;
use bytes::Bytes;
use uuid::Uuid;

pub(super) use self::amend::Amender;
pub(super) use self::attachment::Attachment;
pub(super) use self::backlog::Backlog;
pub use self::directory::ProofLimits;
pub(super) use self::file::Owner;
pub use self::file::ProofFile;
pub(super) use self::partial::PartialProof;
use crate::problem::Problem;
use crate::proofs::directory::Directory;
use crate::proofs::writer::Writer;

/// A directory with a file `ID.cmtp` for each exchange, in the format that `cmtp verify` reads.
///
/// A stored proof survives a crash or a power cut. The oldest proofs are removed only to stay within
/// [limits](ProofLimits) that you set. Other files in the directory are left alone, and several stores may share
/// one. Dropping the store blocks until its files are synced.
#[derive(Debug)]
pub struct ProofStore {
    directory: Arc<Directory>,
    writer: Writer,
}

impl ProofStore {
    /// Opens or creates the directory `path`, and restores the proofs that a crash lost. `warn`
    /// receives messages about removed and lost proofs.
    ///
    /// # Errors
    /// If the directory cannot be read or written.
    pub fn open(path: impl Into<PathBuf>, limits: ProofLimits, warn: fn(&str)) -> io::Result<Self> {
        let directory = Arc::new(Directory::create(path.into(), limits, warn)?);
        Ok(Self { writer: Writer::start(Arc::clone(&directory))?, directory })
    }

    /// Returns the directory.
    pub fn path(&self) -> &Path {
        self.directory.path()
    }

    /// Removes the proofs of one user of a shared door, and returns their number. Blocks until running
    /// doors have synced their latest proofs.
    ///
    /// # Errors
    /// If a file cannot be read or removed.
    pub fn erase_user(&self, user: &str) -> io::Result<usize> {
        erase::erase_user(self.path(), user)
    }

    pub(super) fn amender(&self) -> Amender {
        Amender(Arc::clone(&self.directory))
    }

    /// Checks that a proof with a request body of `bytes` could be stored.
    pub(super) fn check_space(&self, bytes: usize) -> Result<(), Problem> {
        self.directory.check_space(bytes as u64).map_err(|error| {
            let status = match error.kind() {
                io::ErrorKind::FileTooLarge => StatusCode::PAYLOAD_TOO_LARGE,
                _ => StatusCode::INSUFFICIENT_STORAGE,
            };
            let path = self.path().display();
            Problem::new(status, format!("the request was not sent, because its proof could not be stored in {path}: {error}"))
        })
    }

    /// Returns the bytes of input that a proof may have, so that it has room for its other layers.
    pub(super) fn input_max(&self) -> u64 {
        self.directory.size_max() / 2
    }

    /// Stores a proof durably, and returns whether that succeeded.
    pub(super) async fn store(&self, id: Uuid, owner: Owner, proof: Bytes) -> bool {
        if proof.len() <= LOGGED_MAX {
            return self.writer.write(id, owner, proof).await;
        }
        let Some(partial) = self.begin(id, owner, Some(proof.len() as u64)).await else {
            return false;
        };
        let Some(partial) = partial.append(proof).await else { return false };
        partial.finish().await
    }

    /// Starts a proof that is written in parts, or returns `None` if that fails. `length` is its
    /// minimum size, if known.
    pub(super) async fn begin(
        &self,
        id: Uuid,
        owner: Owner,
        length: Option<u64>,
    ) -> Option<PartialProof> {
        let entry = ProofFile::new(id, 0, false).owned_by(owner);
        PartialProof::create(Arc::clone(&self.directory), entry, length).await
    }
}

/// Maximum size of a proof that goes through the write-ahead log, in bytes. For a larger one, its
/// own sync costs less than a second copy.
const LOGGED_MAX: usize = 256 << 10;
