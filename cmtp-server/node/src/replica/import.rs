//! Copying of the journal to a member that is new or far behind.

use std::path::{Path, PathBuf};
use std::{fs, io};

use bytes::Bytes;
use cmtp_base::files::{Existing, sync_directory, write_whole};
use cmtp_codec::journal::Commit;
use cmtp_server_core::config::{CLUSTER, INDEX};
use cmtp_server_store::clock;
use cmtp_server_store::cluster::Export;
use cmtp_server_store::index::Index;
use cmtp_server_store::journal::take_commit;

use crate::lost_entries::FailOn;
use crate::recovery::replay;
use crate::replica::{Replica, cleanup};

impl Replica {
    pub(super) fn export_commits(&self, from: u64) -> io::Result<Export> {
        let (mut commits, mut encoded) = (Vec::new(), Vec::new());
        let (mut next, mut lacks_keys, end) = (from, false, self.journal().entries());
        let journal = self.journal().follow();
        while next < end && commits.len() < EXPORT_BYTES {
            let commit = self.storage.commit(next)?;
            // [CLU-37] The other member would derive no rows from such an entry.
            journal.check_keys(&commit)?;
            commit.encode(&mut encoded);
            commits.extend_from_slice(&encoded);
            next = commit.first + commit.pieces.len() as u64;
            lacks_keys |= has_erased(&commit);
        }
        Ok(Export { commits: commits.into(), next, lacks_keys })
    }

    pub(super) fn import_commits(&self, mut commits: Bytes) -> io::Result<()> {
        self.storage.appending(|appender| {
            while !commits.is_empty() {
                let commit = take_commit(&mut commits)?;
                if has_erased(&commit) && commit.first >= appender.next() {
                    self.begin_import()?;
                }
                self.append(appender, commit)?;
            }
            Ok(())
        })
    }

    /// Records that the journal may lack the notes that explain its erased entries.
    pub(super) fn begin_import(&self) -> io::Result<()> {
        match is_importing(&self.data) {
            true => Ok(()),
            false => write_whole(&flag(&self.data, IMPORTING), &[], Existing::Replace),
        }
    }

    /// [CLU-15] Rebuilds the index if erased entries were imported. The journal must by now have
    /// the notes of their erasure. Blocks on the disk.
    ///
    /// Such an entry may have removed rows of earlier entries, which only its content would tell.
    pub(crate) fn settle(&self) -> io::Result<()> {
        let _maintenance = self.maintenance.lock();
        if !is_importing(&self.data) {
            return Ok(());
        }
        tracing::info!("rebuilding the index, because some of the copied entries are erased");
        self.destroy_keys(&self.pending_cleanup()?)?;
        self.storage.appending(|_no_appends| {
            self.rebuild_index()?;
            remove_flag(&self.data, IMPORTING)
        })
    }

    /// Replays the whole journal. Nothing may be appended meanwhile.
    pub(super) fn rebuild_index(&self) -> io::Result<()> {
        write_whole(&flag(&self.data, REBUILDING), &[], Existing::Replace)?;
        self.index().clear()?;
        let history = self.storage.history();
        let more_rows = |at, piece: &_| cleanup::rows(&history, &self.rows, at, piece);
        replay(&history, &self.rows, clock::now(), FailOn::DamagedKeys, more_rows)
            .map_err(io::Error::other)?;
        self.index().purge()?;
        remove_flag(&self.data, REBUILDING)
    }
}

/// Whether the member in `data` may have erased entries without the notes that explain them.
pub fn is_importing(data: &Path) -> bool {
    flag(data, IMPORTING).exists()
}

/// Removes the index file if a crash interrupted its rebuild.
pub(super) fn discard_partial_index(data: &Path) -> io::Result<()> {
    if flag(data, REBUILDING).exists() {
        Index::remove(&data.join(INDEX))?;
        remove_flag(data, REBUILDING)?;
    }
    Ok(())
}

fn has_erased(commit: &Commit) -> bool {
    commit.pieces.iter().any(|piece| !piece.hidden.keys.has_content())
}

fn flag(data: &Path, name: &str) -> PathBuf {
    data.join(CLUSTER).join(name)
}

fn remove_flag(data: &Path, name: &str) -> io::Result<()> {
    fs::remove_file(flag(data, name))?;
    sync_directory(&data.join(CLUSTER))
}

/// Names of the flag files.
const IMPORTING: &str = "importing";
const REBUILDING: &str = "rebuilding";
/// Size at which an export takes no further commit, in bytes.
pub(super) const EXPORT_BYTES: usize = 1 << 20;
