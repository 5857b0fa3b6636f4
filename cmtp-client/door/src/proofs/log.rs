//! The write-ahead log of a proof store.
//!
//! Syncing each proof's own file would limit the door to a few hundred requests a second. Instead,
//! a batch of proofs is appended to a log with one sync. The files reach the disk later, and the
//! log is then removed. After a crash, the next door restores the files from it.
//!
//! A record is a length (4 bytes, big-endian), the SHA-256 of the rest, a message id and a proof.
//! Zeros may follow the last one.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bytes::BufMut;
use cmtp_base::platform;
use cmtp_codec::{Digest, Unverified};
use uuid::Uuid;

use crate::proofs::directory::Directory;
use crate::proofs::file::ProofFile;

/// One log file. It is locked for as long as its door runs.
#[derive(Debug)]
pub(super) struct Log {
    path: PathBuf,
    file: File,
    /// The proofs in the log, and their total size in bytes.
    ids: Vec<Uuid>,
    size: usize,
    /// The end of the zeros after the records.
    zeroed: usize,
    first_write: Option<Instant>,
}

impl Log {
    pub(super) fn create(directory: &Directory) -> io::Result<Self> {
        // It gets its name once it is locked, so that no other door takes it for abandoned.
        let file = tempfile::NamedTempFile::new_in(directory.path())?;
        file.as_file().lock()?;
        let path = directory.path().join(format!("{PREFIX}{}", Uuid::now_v7()));
        let file = file.persist(&path)?;
        directory.sync()?;
        Ok(Self::new(path, file))
    }

    const fn new(path: PathBuf, file: File) -> Self {
        Self { path, file, ids: Vec::new(), size: 0, zeroed: 0, first_write: None }
    }

    /// Lists the logs in `directory` that have proofs.
    pub(super) fn in_use(directory: &Path) -> io::Result<Vec<PathBuf>> {
        let is_log = |entry: &fs::DirEntry| {
            entry.file_name().as_encoded_bytes().starts_with(PREFIX.as_bytes())
                && entry.metadata().is_ok_and(|it| it.len() > 0)
        };
        let entries = fs::read_dir(directory)?.collect::<io::Result<Vec<_>>>()?;
        Ok(entries.into_iter().filter(is_log).map(|entry| entry.path()).collect())
    }

    /// Restores the proofs of doors that crashed.
    pub(super) fn recover(directory: &Directory) -> io::Result<()> {
        for entry in fs::read_dir(directory.path())? {
            let entry = entry?;
            if !entry.file_name().as_encoded_bytes().starts_with(PREFIX.as_bytes()) {
                continue;
            }
            let file = match File::open(entry.path()) {
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                file => file?,
            };
            if file.try_lock().is_err() {
                continue;
            }
            let mut log = Self::new(entry.path(), file);
            log.replay(directory.path())?;
            log.retire(directory)?;
        }
        Ok(())
    }

    /// Appends proofs. They are durable after [`Log::sync`].
    pub(super) fn append<'a>(
        &mut self,
        proofs: impl Iterator<Item = (Uuid, &'a [u8])>,
    ) -> io::Result<()> {
        let mut records = Vec::new();
        for (id, proof) in proofs {
            let content = [id.as_bytes(), proof].concat();
            records.put_u32(u32::try_from(content.len()).map_err(io::Error::other)?);
            records.put_slice(&Digest::of(&content).0);
            records.put_slice(&content);
            self.ids.push(id);
        }
        let start = self.size as u64;
        self.size += records.len();
        // A sync within the file's length writes only data, so it waits for the disk once instead of twice.
        if self.size > self.zeroed && (1..ZEROS / 8).contains(&records.len()) {
            records.resize(records.len() + ZEROS, 0);
            self.zeroed = self.size + ZEROS;
        }
        self.first_write.get_or_insert_with(Instant::now);
        self.file.write_all_at(&records, start)
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    /// Whether the log should be replaced by a new one.
    pub(super) fn is_due(&self) -> bool {
        self.size >= SIZE_MAX || self.first_write.is_some_and(|time| time.elapsed() >= AGE_MAX)
    }

    /// Makes the files of the log's proofs durable, and removes the log.
    pub(super) fn retire(self, directory: &Directory) -> io::Result<()> {
        let synced = self.sync_files(directory).and_then(|()| fs::remove_file(&self.path));
        // The user may have removed the whole directory.
        synced
            .or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
    }

    fn sync_files(&self, directory: &Directory) -> io::Result<()> {
        let paths = self.ids.iter().map(|id| ProofFile::new(*id, 0, true).path(directory.path()));
        platform::sync_files(directory.path(), &Vec::from_iter(paths))?;
        directory.sync()
    }

    /// Writes the file of each record that is missing or damaged.
    fn replay(&mut self, directory: &Path) -> io::Result<()> {
        let mut bytes = Vec::new();
        self.file.read_to_end(&mut bytes)?;
        let mut rest = &bytes[..];
        // A torn record was never acknowledged, and nothing follows it.
        while let Some((id, proof)) = next_record(&mut rest) {
            let file = ProofFile::new(id, proof.len() as u64, true);
            if !fs::read(file.path(directory)).is_ok_and(|stored| is_intact(stored, proof)) {
                file.write(directory, proof)?;
            }
            self.ids.push(id);
        }
        Ok(())
    }
}

/// Returns whether `stored` is `proof`, or has gained an inclusion proof since.
fn is_intact(stored: Vec<u8>, proof: &[u8]) -> bool {
    stored == proof
        || Unverified::from_stored(stored)
            .is_ok_and(|it| it.untrusted().seal.proof.is_some() && it.verify(None).is_ok())
}

fn next_record<'a>(input: &mut &'a [u8]) -> Option<(Uuid, &'a [u8])> {
    let (length, rest) = input.split_first_chunk()?;
    let (digest, rest) = rest.split_first_chunk()?;
    let (content, rest) =
        rest.split_at_checked(usize::try_from(u32::from_be_bytes(*length)).ok()?)?;
    let (id, proof) = content.split_first_chunk().filter(|_| Digest::of(content).0 == *digest)?;
    *input = rest;
    Some((Uuid::from_bytes(*id), proof))
}

const PREFIX: &str = ".cmtp-log-";
/// Size in bytes and age at which a log is replaced.
const SIZE_MAX: usize = 16 << 20;
const AGE_MAX: Duration = Duration::from_secs(30);
/// The bytes by which a small batch extends the file: room for about 50 usual proofs.
const ZEROS: usize = 128 << 10;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use std::collections::HashSet;

    use super::*;
    use crate::proofs::ProofLimits;

    #[test]
    fn few_small_proofs_change_the_length_and_all_are_recovered() {
        let temporary = tempfile::tempdir().unwrap();
        let path = temporary.path();
        let directory = Directory::create(path.into(), ProofLimits::default(), |_| {}).unwrap();
        let proof = |number: u8| vec![number; if number == 60 { 2 * ZEROS } else { 2500 }];
        let id = |number: u8| Uuid::from_u128(number.into());
        let mut log = Log::create(&directory).unwrap();
        let mut lengths = HashSet::new();
        for number in 0..100 {
            log.append(std::iter::once((id(number), &proof(number)[..]))).unwrap();
            lengths.insert(log.file.metadata().unwrap().len());
        }
        assert_eq!(lengths.len(), 4);

        drop(log);
        Log::recover(&directory).unwrap();
        assert_eq!(fs::read_dir(path).unwrap().count(), 100);
        for number in 0..100 {
            let stored = fs::read(path.join(ProofFile::name(id(number), true))).unwrap();
            assert_eq!(stored, proof(number));
        }
    }
}
