//! The files in which a node keeps facts about its archive, for the next start and for commands.

use std::path::{Path, PathBuf};
use std::{fs, io};

use cmtp_base::files::{Existing, sync_directory, write_whole};
use cmtp_client::archive::BucketUrl;

use crate::config::ArchiveSettings;

/// The subdirectory `s3` of a data directory.
#[derive(Clone, Debug)]
pub struct ArchiveState(PathBuf);

impl ArchiveState {
    /// Returns the state in the data directory `data`.
    pub fn of(data: &Path) -> Self {
        Self(data.join("s3"))
    }

    /// Returns the place of the records, if the node had an archive when it last started.
    pub fn url(&self) -> Option<BucketUrl> {
        self.read(URL)?.parse().ok()
    }

    /// Returns the number of entries that a single node has archived with their erasures.
    pub fn entries(&self) -> u64 {
        self.read(ENTRIES).and_then(|it| it.parse().ok()).unwrap_or(0)
    }

    /// Returns a warning for each earlier archive.
    pub fn former_archives(&self) -> Vec<String> {
        let file = self.0.join(FORMER);
        let warn = |url: &str| {
            format!(
                "erasure does not reach the earlier archive {url}; delete it and its keys, and then {}",
                file.display()
            )
        };
        self.read(FORMER).unwrap_or_default().lines().map(warn).collect()
    }

    /// Records the archive that the node has from now on.
    ///
    /// # Errors
    /// If a file cannot be written.
    pub fn set(&self, settings: Option<&ArchiveSettings>) -> io::Result<()> {
        let (old, new) = (self.read(URL), settings.map(|it| it.url.to_string()));
        if old == new {
            return Ok(());
        }
        let former = self.read(FORMER).unwrap_or_default();
        let former = former.lines().chain(old.as_deref()).filter(|it| Some(*it) != new.as_deref());
        let former = Vec::from_iter(former).join("\n");
        self.write(FORMER, Some(&*former).filter(|it| !it.is_empty()))?;
        self.forget_progress()?;
        self.write(URL, new.as_deref())
    }

    /// Removes the facts that are outdated after a restore, or in another archive.
    pub(crate) fn forget_progress(&self) -> io::Result<()> {
        self.write(ENTRIES, None).and_then(|()| self.write(SUPERSEDED, None))
    }

    /// Tells `cmtpd erase` how far the archive is. A lost write only makes it wait.
    pub(super) fn set_entries(&self, entries: u64) {
        let _or_outdated = fs::write(self.0.join(ENTRIES), format!("{entries}\n"));
    }

    /// [ARC-4] [FLT-7] Returns the reason why an earlier run had to stop.
    pub(super) fn superseded(&self) -> Option<String> {
        self.read(SUPERSEDED)
    }

    pub(super) fn set_superseded(&self, reason: &str) -> io::Result<()> {
        self.write(SUPERSEDED, Some(reason))
    }

    fn read(&self, name: &str) -> Option<String> {
        Some(fs::read_to_string(self.0.join(name)).ok()?.trim().to_owned())
    }

    /// Replaces or removes a file durably.
    fn write(&self, name: &str, text: Option<&str>) -> io::Result<()> {
        let path = self.0.join(name);
        match text {
            Some(text) => {
                fs::create_dir_all(&self.0)?;
                write_whole(&path, format!("{text}\n").as_bytes(), Existing::Replace)?;
                self.0.parent().map_or(Ok(()), sync_directory)
            }
            None if path.exists() => fs::remove_file(path).and_then(|()| sync_directory(&self.0)),
            None => Ok(()),
        }
    }
}

const URL: &str = "url";
const ENTRIES: &str = "entries";
const FORMER: &str = "former-urls";
const SUPERSEDED: &str = "superseded";
