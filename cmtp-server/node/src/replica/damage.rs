//! Damage to a member's own journal. It is recorded in a file, so that a restart does not hide it.

use std::path::{Path, PathBuf};
use std::{fs, io};

use cmtp_base::files::{Existing, write_whole};
use cmtp_server_core::config::{CLUSTER, JOURNAL};
use cmtp_server_store::descriptors;
use cmtp_server_store::journal::{JournalOpenError, UnreadableEntry, check_journal};

use crate::replica::Replica;

impl Replica {
    /// [CLU-37] Reads and verifies every record. Records the damage that it finds, or that there is
    /// none. Blocks on the disk.
    pub(super) fn verify_records(&self) -> io::Result<()> {
        let first = self.faults()?;
        // An erasure during the pass can look like a fault once.
        let again = if first.is_empty() { Vec::new() } else { self.faults()? };
        let damage = again.into_iter().find(|fault| first.contains(fault));
        self.set_damage(damage.clone());
        match damage {
            Some(it) => Err(io::Error::other(format!("its journal is damaged: {it}"))),
            None => Ok(()),
        }
    }

    /// Records the entry that a request or a copy could not read, if it is still unreadable. Blocks on
    /// the disk.
    pub(super) fn confirm_read_error(&self) {
        self.storage.retry_unreadable();
        let is_known = self.damage.lock().is_some();
        if let Some(error) = self.read_error().filter(|_| !is_known) {
            self.set_damage(Some(error));
        }
    }

    pub(super) fn read_error(&self) -> Option<String> {
        let UnreadableEntry { index, cause } = self.storage.unreadable()?;
        Some(format!("entry {index}: {cause}"))
    }

    fn faults(&self) -> io::Result<Vec<String>> {
        match check_journal(&self.data.join(JOURNAL), &self.journal().signing().public(), |_| {}) {
            Ok(check) => Ok(check.faults.iter().map(ToString::to_string).collect()),
            Err(JournalOpenError::Io { source, .. }) if descriptors::ran_out(&source) => {
                Err(source)
            }
            Err(error) => Ok(vec![error.to_string()]),
        }
    }

    fn set_damage(&self, damage: Option<String>) {
        let before = std::mem::replace(&mut *self.damage.lock(), damage.clone());
        let saved = match damage {
            _ if damage == before => Ok(()),
            Some(damage) => write_whole(&path(&self.data), damage.as_bytes(), Existing::Replace),
            None => fs::remove_file(path(&self.data)),
        };
        if let Err(error) = saved {
            tracing::warn!(%error, "cannot record the state of the journal for the next start");
        }
    }
}

/// Returns the damage that an earlier process found.
pub fn recorded_damage(data: &Path) -> Option<String> {
    fs::read_to_string(path(data)).ok()
}

fn path(data: &Path) -> PathBuf {
    data.join(CLUSTER).join("damaged")
}
