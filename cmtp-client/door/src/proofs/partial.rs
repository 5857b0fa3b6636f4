//! A proof that is written in parts, for a streamed or large response.

use std::fs::{self, File};
use std::io::{self, Write};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use cmtp_codec::{Frame, KeyList};
use tokio::task::spawn_blocking;

use crate::proofs::amend::Amender;
use crate::proofs::directory::Directory;
use crate::proofs::file::ProofFile;

/// An open file `ID.cmtp.part`. If it is dropped before its final seal, the file keeps that name.
#[derive(Debug)]
pub(crate) struct PartialProof {
    directory: Arc<Directory>,
    /// `None` once the file was discarded.
    entry: Option<ProofFile>,
    file: File,
    has_length: bool,
    /// The frame with the key list, for the case that there is no final seal to carry it.
    keys: Option<BytesMut>,
}

impl PartialProof {
    /// Creates the file for a proof of at least `length` bytes, if that is known. Logs a failure.
    pub(super) async fn create(
        directory: Arc<Directory>,
        entry: ProofFile,
        length: Option<u64>,
    ) -> Option<Self> {
        let create = move || {
            let created = directory.check_size(length.unwrap_or_default()).and_then(|()| {
                directory.reserve(&entry)?;
                entry.create(directory.path())
            });
            let file = created.inspect_err(|error| directory.discard(&entry, error)).ok()?;
            Some(Self {
                directory,
                entry: Some(entry),
                file,
                has_length: length.is_some(),
                keys: None,
            })
        };
        spawn_blocking(create).await.ok()?
    }

    pub(crate) fn set_keys(&mut self, list: &KeyList) {
        Frame::Keys(list.clone()).encode(self.keys.insert(BytesMut::new()));
    }

    /// Appends bytes that end with a seal. After a failure, which is logged, the file keeps the
    /// earlier parts.
    pub(crate) async fn append(self, bytes: Bytes) -> Option<Self> {
        let has_length = self.has_length;
        self.update(move |directory, entry, file| {
            let grown = ProofFile::new(entry.id, entry.size + bytes.len() as u64, false)
                .owned_by(entry.owner);
            if !has_length {
                directory.check_growth(&grown)?;
            }
            directory.reserve(&grown)?;
            file.write_all(&bytes)?;
            *entry = grown;
            Ok(())
        })
        .await
    }

    /// Makes the parts so far durable, because no final seal will follow.
    pub(crate) async fn abandon(self) {
        let synced =
            self.update(|directory, _entry, file| file.sync_data().and_then(|()| directory.sync()));
        if let Some(proof) = synced.await {
            let _or_stopping = spawn_blocking(|| proof.close_with_keys()).await;
        }
    }

    fn close_with_keys(mut self) {
        let Some((entry, keys)) = self.entry.as_mut().zip(self.keys.take()) else { return };
        if entry.size == 0 {
            return;
        }
        match Amender(Arc::clone(&self.directory)).insert_keys(entry, &keys) {
            Ok(()) => entry.size += keys.len() as u64,
            Err(error) => self
                .directory
                .warn(|| format!("the partial proof of {} has no key list: {error}", entry.id)),
        }
    }

    /// Makes the file durable under its final name, and returns whether that succeeded.
    pub(crate) async fn finish(mut self) -> bool {
        // The final seal has the key list, and no file may have both.
        self.keys = None;
        let finished = self.update(|directory, entry, file| {
            file.sync_data()?;
            let complete = ProofFile::new(entry.id, entry.size, true).owned_by(entry.owner);
            fs::rename(entry.path(directory.path()), complete.path(directory.path()))?;
            *entry = complete;
            directory.sync()
        });
        finished.await.is_some()
    }

    /// Runs `work` on a thread that may block. If it fails, the file is closed.
    async fn update(
        mut self,
        work: impl FnOnce(&Directory, &mut ProofFile, &mut File) -> io::Result<()> + Send + 'static,
    ) -> Option<Self> {
        let update = move || {
            let mut entry = self.entry.take()?;
            let Err(error) = work(&self.directory, &mut entry, &mut self.file) else {
                self.entry = Some(entry);
                return Some(self);
            };
            // The earlier parts still prove the request and the start of its response.
            if entry.size > 0
                && self.file.set_len(entry.size).and_then(|()| self.file.sync_data()).is_ok()
            {
                self.entry = Some(entry);
                self.directory.warn(|| format!("the proof of {} is incomplete: {error}", entry.id));
                self.close_with_keys();
            } else {
                self.directory.discard(&entry, &error);
            }
            None
        };
        spawn_blocking(update).await.ok()?
    }
}

impl Drop for PartialProof {
    fn drop(&mut self) {
        if let Some(entry) = self.entry {
            self.directory.close(entry);
        }
    }
}
