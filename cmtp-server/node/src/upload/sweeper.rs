//! [ARC-19] A running node's passes over the keys in its archive.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io};

use cmtp_base::files::{Existing, write_whole};
use cmtp_client_audit::archive::{NodeArchive, STATE_DIRECTORY};
use cmtp_codec::Digest;
use cmtp_server_store::journal::{Follower, unless_pruned};
use serde::{Deserialize, Serialize};

use crate::upload::notes::Notes;
use crate::upload::sweep::CleanObjects;
use crate::upload::{DestroyedKeys, Destruction, Lease, Sweep, UploadError, Uploaded};

/// Compares the keys with the journal's notes. Its errors delay no upload.
pub(crate) struct Sweeper {
    archive: NodeArchive,
    source: Source,
    path: PathBuf,
    sweep: Sweep,
    /// The content of the file. `None` until that was read.
    saved: Option<Saved>,
    /// The number of entries whose notes the sweep has taken into account.
    noted: u64,
    calls_until_step: u32,
    error: Option<UploadError>,
}

/// The result of the passes so far.
#[derive(Clone, Debug, Default)]
pub(crate) struct Swept {
    /// See [`Sweep::checked`].
    pub(crate) checked: Option<u64>,
    pub(crate) warning: Option<String>,
}

/// The notes among the first `end` entries, which are archived.
struct Source {
    journal: Follower,
    lease: Lease,
    notes: Notes,
    end: u64,
}

/// The file that saves a restart from reading all objects again. An older version of it is still correct.
#[derive(Default, PartialEq, Eq, Serialize, Deserialize)]
struct Saved {
    clean: CleanObjects,
    noted: u64,
    /// The digest of the last noted entry. A restored journal may have another.
    last_entry: Option<String>,
}

impl Sweeper {
    pub(crate) fn new(archive: NodeArchive, lease: Lease, journal: Follower, data: &Path) -> Self {
        Self {
            archive,
            source: Source { journal, lease, notes: Notes::default(), end: 0 },
            path: data.join(STATE_DIRECTORY).join(FILE),
            sweep: Sweep::default(),
            saved: None,
            noted: 0,
            calls_until_step: 0,
            error: None,
        }
    }

    /// Takes a step if one is due. Call it after each upload.
    pub(crate) fn continue_after(&mut self, uploaded: Uploaded) {
        self.calls_until_step = self.calls_until_step.saturating_sub(1);
        // [ARC-5] The archive must have a note before the keys go.
        if !uploaded.is_whole {
            return;
        }
        // The archive has lost objects, so others may be older copies.
        if uploaded.has_more {
            self.sweep.hurry();
        } else if self.calls_until_step > 0 {
            return;
        }
        self.source.end = uploaded.entries;
        let deadline = Instant::now() + STEP_TIME;
        self.error = self.step(deadline).err();
        let is_urgent = self.sweep.checked().is_none() || Instant::now() >= deadline;
        if self.error.is_none() && !is_urgent {
            self.calls_until_step = CALLS_PER_STEP;
        }
    }

    /// Returns whether the last step has found another claim, which may be an older copy of the node's own.
    pub(crate) const fn is_contested(&self) -> bool {
        matches!(self.error, Some(UploadError::Contested))
    }

    pub(crate) fn result(&self) -> Swept {
        let url = self.archive.keys.url();
        let warning = match &self.error {
            Some(error) => Some(format!("can't check that erased keys stay destroyed: {error}")),
            None => self.sweep.has_found().then(|| {
                format!(
                    "erased keys have come back in {url}, and the node is destroying them again"
                )
            }),
        };
        Swept { checked: self.sweep.checked().filter(|_| warning.is_none()), warning }
    }

    fn step(&mut self, deadline: Instant) -> Result<(), UploadError> {
        if self.saved.is_none() {
            self.load()?;
        }
        let end = self.source.end;
        while self.noted < end && Instant::now() < deadline {
            let entries = self.noted..end.min(self.noted + ENTRIES_AT_ONCE);
            let mut notes = Notes::default();
            while notes.scan(&self.source.journal, &entries)? {}
            self.sweep.forget(&notes.destroyed);
            self.noted = entries.end;
        }
        if self.noted >= end {
            self.noted = end;
            let deadline = deadline.max(Instant::now() + STEP_TIME / 2);
            let objects = self.sweep.step(&self.archive, &mut self.source, deadline)?;
            if objects > 0 {
                tracing::warn!(
                    objects,
                    "destroyed erased keys again that had come back in the archive"
                );
            }
        }
        // A full disk only makes the next start read more.
        let _or_next_step = self.save();
        Ok(())
    }

    fn load(&mut self) -> io::Result<()> {
        let file = fs::read(&self.path).ok().and_then(|it| serde_json::from_slice(&it).ok());
        let saved: Saved = file.unwrap_or_default();
        self.noted = self.source.end;
        if saved.last_entry.is_some() && saved.last_entry == self.last_entry(saved.noted)? {
            self.sweep.clean.clone_from(&saved.clean);
            self.noted = saved.noted;
        }
        self.saved = Some(saved);
        Ok(())
    }

    fn save(&mut self) -> io::Result<()> {
        let clean = self.sweep.clean.clone();
        let saved = Saved { clean, noted: self.noted, last_entry: self.last_entry(self.noted)? };
        if self.saved.as_ref() != Some(&saved) {
            write_whole(&self.path, &serde_json::to_vec(&saved)?, Existing::Replace)?;
            self.saved = Some(saved);
        }
        Ok(())
    }

    /// Returns the digest of the last of the first `count` entries.
    fn last_entry(&self, count: u64) -> io::Result<Option<String>> {
        let Some(last) = count.checked_sub(1) else { return Ok(None) };
        let entries = unless_pruned(self.source.journal.entries(last, 1))?.unwrap_or_default();
        Ok(entries.first().map(|it| Digest::of(it).to_string()))
    }
}

impl DestroyedKeys for Source {
    fn of(
        &mut self,
        entries: &Range<u64>,
        deadline: Instant,
    ) -> Result<Option<Destruction>, UploadError> {
        // A note follows the entries that it names.
        let later = entries.start..self.end;
        // A slow storage must leave some time for the journal.
        let deadline = deadline.max(Instant::now() + STEP_TIME / 2);
        while self.notes.scan(&self.journal, &later)? {
            if Instant::now() >= deadline && !self.notes.has(&later) {
                return Ok(None);
            }
        }
        Ok(Some(self.notes.destroyed.within(entries)))
    }

    fn check_write(&mut self) -> Result<(), UploadError> {
        self.lease.check()
    }
}

const FILE: &str = "checked-keys";
/// The next upload waits for a step.
const STEP_TIME: Duration = Duration::from_secs(1);
/// Once a minute at the default interval.
const CALLS_PER_STEP: u32 = 12;
const ENTRIES_AT_ONCE: u64 = 65_536;
