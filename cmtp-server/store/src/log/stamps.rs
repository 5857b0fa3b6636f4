//! The checkpoints that a timestamp authority has stamped, with its replies.

use std::collections::HashMap;
use std::{fs, io};

use cmtp_codec::Digest;
use cmtp_codec::log::VerifierKey;
use cmtp_pki::Timestamp;
use parking_lot::Mutex;

use crate::log::directory::{LogDir, STAMPS};
use crate::log::{LogError, SignedTree, read};

/// The files `stamps/SIZE` and `stamps/SIZE.tsr` of all logs of a node. Its methods block on the disk.
pub struct Stamps {
    /// The directory of any of the logs.
    dir: LogDir,
    /// The stamped sizes of each log that was asked for, in ascending order. There may be millions of files.
    sizes: Mutex<HashMap<u32, Vec<u64>>>,
}

impl Stamps {
    pub(super) fn new(dir: LogDir) -> Self {
        Self { dir, sizes: Mutex::default() }
    }

    /// Stores the reply for a checkpoint of log `number`.
    pub fn add(&self, number: u32, tree: &SignedTree, reply: &[u8]) -> io::Result<()> {
        let dir = self.dir.sibling(number);
        // The checkpoint comes last, because it says that both files exist.
        dir.write_file(STAMPS, reply_name(tree.size), reply)?;
        dir.write_file(STAMPS, tree.size, tree.note.as_bytes())?;
        self.with_sizes(number, |sizes| {
            if let Err(at) = sizes.binary_search(&tree.size) {
                sizes.insert(at, tree.size);
            }
        })
    }

    /// Removes those of log `number` that cover no entry from `index` on.
    pub(super) fn remove_until(&self, number: u32, index: u64) -> io::Result<()> {
        let dir = self.dir.sibling(number);
        let old = self.with_sizes(number, |sizes| {
            Vec::from_iter(sizes.drain(..sizes.partition_point(|size| *size <= index)))
        })?;
        let names = old.into_iter().flat_map(|size| [reply_name(size), size.to_string()]);
        names.map(|name| fs::remove_file(dir.file(STAMPS, name))).try_for_each(|it| match it {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        })
    }

    /// Returns the size of the last stamped checkpoint of a log, or 0.
    pub fn latest(&self, number: u32) -> io::Result<u64> {
        self.with_sizes(number, |sizes| sizes.last().copied().unwrap_or_default())
    }

    /// Returns the sizes of the first `count` stamped checkpoints of a log that cover entry `index`.
    pub fn covering(&self, number: u32, index: u64, count: usize) -> io::Result<Vec<u64>> {
        self.with_sizes(number, |sizes| {
            sizes[sizes.partition_point(|size| *size <= index)..]
                .iter()
                .take(count)
                .copied()
                .collect()
        })
    }

    /// Reads a checkpoint and its reply, and verifies both.
    pub fn read(
        &self,
        number: u32,
        size: u64,
        log: &VerifierKey,
    ) -> Result<(SignedTree, Vec<u8>), LogError> {
        let dir = self.dir.sibling(number);
        let reply = fs::read(dir.file(STAMPS, reply_name(size)))?;
        Ok((verify(&fs::read_to_string(dir.file(STAMPS, size))?, &reply, log)?, reply))
    }

    /// Verifies and stores a checkpoint and its reply from another member.
    pub fn adopt(
        &self,
        number: u32,
        note: &str,
        reply: &[u8],
        log: &VerifierKey,
    ) -> Result<(), LogError> {
        Ok(self.add(number, &verify(note, reply, log)?, reply)?)
    }

    fn with_sizes<T>(&self, number: u32, read: impl FnOnce(&mut Vec<u64>) -> T) -> io::Result<T> {
        let mut all = self.sizes.lock();
        let sizes =
            all.remove(&number).map_or_else(|| self.dir.sibling(number).sizes(STAMPS), Ok)?;
        Ok(read(all.entry(number).or_insert(sizes)))
    }
}

fn verify(note: &str, reply: &[u8], log: &VerifierKey) -> Result<SignedTree, LogError> {
    Timestamp::verify(reply, &Digest::of(note.as_bytes()).0).map_err(io::Error::other)?;
    read(note, log)
}

fn reply_name(size: u64) -> String {
    format!("{size}.tsr")
}
