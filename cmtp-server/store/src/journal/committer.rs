//! Signing and appending of commits, separate from the writer thread so that it can be tested on a
//! simulated disk.

use std::io;

use cmtp_codec::Receipt;
use cmtp_codec::journal::Commit;
use cmtp_spec::JournalMode;

use crate::journal::log_file::LogFile;
use crate::journal::messages::PendingRecord;
use crate::journal::signer::CommitSigner;
use crate::journal::wal::Wal;

/// Signs commits and appends them to the WAL. Uses no threads or channels.
pub(crate) struct Committer<F> {
    pub(crate) wal: Wal<F>,
    pub(crate) next: u64,
    pub(crate) last_time: u64,
    pub(crate) signer: CommitSigner,
}

impl<F: LogFile> Committer<F> {
    /// Builds and signs a commit of these records. Writes nothing.
    pub(crate) fn prepare(
        &mut self,
        mode: JournalMode,
        records: Vec<PendingRecord>,
        now: u64,
    ) -> (Commit, Vec<Receipt>) {
        // [JRN-8] Entry times MUST NOT decrease, whatever the clock does.
        self.last_time = self.last_time.max(now);
        self.signer.sign(mode, self.next, self.last_time, records)
    }

    /// Assigns entry indexes to a commit that the batcher signed ahead.
    pub(crate) fn assign_indexes(&mut self, commit: &mut Commit) {
        self.last_time = self.last_time.max(commit.time);
        commit.first = self.next;
        for (index, record) in (self.next..).zip(&mut commit.pieces) {
            record.begin = index;
        }
    }

    /// Writes a prepared commit, and in mode `wal` makes it durable. Returns its offset in the
    /// file.
    ///
    /// # Errors
    /// After [`CommitError::Write`], nothing was committed. After [`CommitError::Sync`], the file
    /// can no longer be relied on.
    pub(crate) fn commit(&mut self, commit: &mut Commit) -> Result<u64, CommitError> {
        let at = self.append(commit)?;
        // [JRN-1] A response is not sent before its entry and the layers under it are durable.
        if commit.mode == JournalMode::WAL {
            self.wal.sync().map_err(CommitError::Sync)?;
        }
        Ok(at)
    }

    /// Like [`Self::commit`], but never syncs.
    pub(crate) fn append(&mut self, commit: &mut Commit) -> Result<u64, CommitError> {
        let (at, _) = self.wal.append(commit).map_err(CommitError::Write)?;
        self.next += commit.pieces.len() as u64;
        if let Some(opened) = self.signer.opened_origin(commit) {
            self.signer.log_origin = opened;
        }
        Ok(at)
    }
}

/// The step at which a commit failed.
#[derive(Debug)]
pub(crate) enum CommitError {
    Write(io::Error),
    Sync(io::Error),
}
