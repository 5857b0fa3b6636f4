//! Additions to stored proofs. A crash leaves each file as it was before or after.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cmtp_base::platform;
use cmtp_codec::StoredHeader;
use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::io::Errno;
use tempfile::TempDir;
use uuid::Uuid;

use crate::proofs::attachment::Attachment;
use crate::proofs::backlog::Backlog;
use crate::proofs::directory::Directory;
use crate::proofs::file::ProofFile;

/// A handle with which a background task reads and extends proofs. Its methods block on the disk.
#[derive(Clone, Debug)]
pub(crate) struct Amender(pub(super) Arc<Directory>);

/// A hidden directory for files that are not durable yet. It is locked while it is in use.
struct Staging {
    directory: TempDir,
    _lock: File,
}

impl Amender {
    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }

    pub(crate) fn warn(&self, message: String) {
        self.0.warn(|| message);
    }

    /// Returns a queue that gets each proof from now on.
    pub(crate) fn subscribe(&self) -> Arc<Backlog> {
        self.0.subscribe()
    }

    /// Returns the bytes that can be added before a proof is removed.
    pub(crate) fn free_space(&self) -> u64 {
        self.0.free_space()
    }

    /// Fails if the disk is full.
    pub(crate) fn check_disk(&self) -> io::Result<()> {
        self.0.check_space(0)
    }

    /// Writes the attachment `kind` of each proof, unless the proof was removed or has got one in the meantime.
    pub(crate) fn attach(
        &self,
        kind: Attachment,
        contents: impl Iterator<Item = (Uuid, Vec<u8>)>,
    ) -> io::Result<()> {
        let staging = Staging::create(self.path())?;
        let mut sizes = Vec::new();
        for (id, content) in contents {
            staging.file(id)?.write_all(&content)?;
            sizes.push((id, content.len() as u64));
        }
        let paths = Vec::from_iter(sizes.iter().map(|(id, _)| staging.path(*id)));
        platform::sync_files(staging.directory.path(), &paths)?;
        for (id, size) in sizes {
            let (from, to) = (staging.path(id), kind.path(self.path(), id));
            match renameat_with(CWD, &from, CWD, &to, RenameFlags::NOREPLACE) {
                Err(Errno::EXIST) => continue,
                Err(Errno::INVAL | Errno::NOSYS | Errno::NOTSUP) if to.exists() => continue,
                Err(Errno::INVAL | Errno::NOSYS | Errno::NOTSUP) => fs::rename(from, to)?,
                renamed => renamed?,
            }
            self.0.add_space(id, ProofFile::new(id, size, true).space());
        }
        self.0.sync()
    }

    /// Replaces the bytes of `proof` from offset `start` on with `end`, unless it was removed in the meantime.
    pub(crate) fn replace_end(&self, proof: &ProofFile, start: u64, end: &[u8]) -> io::Result<()> {
        let before = self.rewrite(proof, |old, new| {
            io::copy(&mut old.take(start), new)?;
            new.write_all(end)
        })?;
        let space = |size| ProofFile::new(proof.id, size, true).space();
        self.0.add_space(proof.id, space(start + end.len() as u64).saturating_sub(space(before)));
        self.0.sync()
    }

    /// [STO-12] Makes `frame` the first of a partial proof.
    pub(super) fn insert_keys(&self, proof: &ProofFile, frame: &[u8]) -> io::Result<()> {
        self.rewrite(proof, |mut old, new| {
            io::copy(&mut old.take(StoredHeader::LENGTH as u64), new)?;
            new.write_all(frame)?;
            io::copy(&mut old, new).map(drop)
        })?;
        self.0.sync()
    }

    /// Replaces `proof` with the file that `write` makes of it, and returns its earlier size.
    fn rewrite(
        &self,
        proof: &ProofFile,
        write: impl FnOnce(&File, &mut File) -> io::Result<()>,
    ) -> io::Result<u64> {
        let (staging, path) = (Staging::create(self.path())?, proof.path(self.path()));
        let (old, mut new) = (File::open(&path)?, staging.file(proof.id)?);
        let before = old.metadata()?;
        write(&old, &mut new)?;
        // A proof's age is that of its call.
        new.set_modified(before.modified()?)?;
        new.sync_all()?;
        // Unlike a rename, an exchange cannot bring an erased proof back.
        match renameat_with(CWD, staging.path(proof.id), CWD, &path, RenameFlags::EXCHANGE) {
            Err(Errno::INVAL | Errno::NOSYS | Errno::NOTSUP) => {
                fs::metadata(&path).and_then(|_| fs::rename(staging.path(proof.id), &path))?;
            }
            exchanged => exchanged?,
        }
        Ok(before.len())
    }
}

impl Staging {
    fn create(parent: &Path) -> io::Result<Self> {
        let directory = tempfile::Builder::new().prefix(PREFIX).tempdir_in(parent)?;
        let lock = File::open(directory.path())?;
        lock.lock()?;
        Ok(Self { directory, _lock: lock })
    }

    fn path(&self, id: Uuid) -> PathBuf {
        self.directory.path().join(id.to_string())
    }

    fn file(&self, id: Uuid) -> io::Result<File> {
        File::options().write(true).create(true).truncate(true).mode(0o600).open(self.path(id))
    }
}

/// Removes the unfinished additions of doors that crashed, because they may have copies of proofs.
pub(super) fn remove_abandoned(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if !entry.file_name().as_encoded_bytes().starts_with(PREFIX.as_bytes()) {
            continue;
        }
        let removed = File::open(entry.path()).and_then(|it| {
            if it.try_lock().is_ok() { fs::remove_dir_all(entry.path()) } else { Ok(()) }
        });
        // Its door may have finished in the meantime.
        removed.or_else(|it| if it.kind() == ErrorKind::NotFound { Ok(()) } else { Err(it) })?;
    }
    Ok(())
}

const PREFIX: &str = ".cmtp-new-";
