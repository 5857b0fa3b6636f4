//! The files in which a node keeps facts about its archive, for the next start and for commands.

use std::path::{Path, PathBuf};
use std::{fs, io};

use cmtp_base::BucketUrl;
use cmtp_base::files::{Existing, sync_directory, write_whole};
use cmtp_client_audit::archive::{STATE_DIRECTORY, TEST_MARK};
use cmtp_codec::PublicKey;
use cmtp_server_core::config::ArchiveSettings;

/// The subdirectory `s3` of a data directory.
#[derive(Clone, Debug)]
pub struct ArchiveState(PathBuf);

impl ArchiveState {
    /// Returns the state in the data directory `data`.
    pub fn of(data: &Path) -> Self {
        Self(data.join(STATE_DIRECTORY))
    }

    /// Returns the place of the records, if the node had an archive when it last started.
    pub fn url(&self) -> Option<BucketUrl> {
        self.read(URL)?.parse().ok()
    }

    /// Returns the number of entries that a single node has archived with their erasures.
    pub fn entries(&self) -> u64 {
        self.read(ENTRIES).and_then(|it| it.parse().ok()).unwrap_or(0)
    }

    /// [PRU-11] Returns the file with the pruned entries that the archive has lost.
    pub fn lost_entries_file(&self) -> PathBuf {
        self.0.join(LOST)
    }

    /// Returns a warning for each earlier archive, and for each other node in this one.
    pub fn former_archives(&self) -> Vec<String> {
        let file = self.0.join(FORMER);
        let warn = |url: &str| {
            format!(
                "erasure does not reach the earlier archive {url}; delete it and its keys, and then {}; \
                 but if the node has pruned its journal, delete only the keys, because the records are the only copy",
                file.display()
            )
        };
        self.read(FORMER).unwrap_or_default().lines().map(warn).chain(self.other_nodes()).collect()
    }

    /// [ARC-17] Returns whether the data directory comes from the rehearsal of a restore.
    pub fn is_test(&self) -> bool {
        self.0.join(TEST_MARK).exists()
    }

    /// Makes the node forget its archives, and never use one again.
    pub fn set_test(&self) -> io::Result<()> {
        self.write(TEST_MARK, Some("This is a test of a restore. It never uploads."))?;
        self.forget_progress()?;
        [URL, FORMER].into_iter().try_for_each(|name| self.write(name, None))
    }

    /// Returns whether the node has ever archived its secrets.
    pub fn has_secrets(&self) -> bool {
        self.0.join(HAS_SECRETS).exists()
    }

    pub(super) fn set_has_secrets(&self) -> io::Result<()> {
        if self.has_secrets() { Ok(()) } else { self.write(HAS_SECRETS, Some("")) }
    }

    /// Returns a warning for each other node that has objects in the same archive.
    pub(super) fn other_nodes(&self) -> Vec<String> {
        let url = self.read(URL).unwrap_or_default();
        let warn = |node| {
            format!(
                "erasure does not reach the calls of {node}, which are also in {url}; erase them with that node, or delete its objects"
            )
        };
        self.read(OTHERS).unwrap_or_default().lines().map(warn).collect()
    }

    /// Returns whether they have changed.
    pub(super) fn set_other_nodes(&self, nodes: &[PublicKey]) -> io::Result<bool> {
        let lines = Vec::from_iter(nodes.iter().map(ToString::to_string)).join("\n");
        let lines = Some(lines).filter(|it| !it.is_empty());
        if self.read(OTHERS) == lines {
            return Ok(false);
        }
        self.write(OTHERS, lines.as_deref()).map(|()| true)
    }

    /// Records the archive that the node has from now on.
    ///
    /// # Errors
    /// If a file cannot be written.
    pub fn set(&self, settings: Option<&ArchiveSettings>) -> io::Result<()> {
        let (old, new) = (self.read(URL), settings.map(|it| it.url.to_string()));
        if old == new || self.is_test() {
            return Ok(());
        }
        let former = self.read(FORMER).unwrap_or_default();
        let former = former.lines().chain(old.as_deref()).filter(|it| Some(*it) != new.as_deref());
        let former = Vec::from_iter(former).join("\n");
        self.write(FORMER, Some(&*former).filter(|it| !it.is_empty()))?;
        self.forget_progress()?;
        self.write(LOST, None)?;
        self.write(URL, new.as_deref())
    }

    /// Removes the facts that are outdated after a restore, or in another archive.
    pub fn forget_progress(&self) -> io::Result<()> {
        [ENTRIES, SUPERSEDED, OTHERS].into_iter().try_for_each(|name| self.write(name, None))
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
const LOST: &str = "lost-entries";
const OTHERS: &str = "other-nodes";
const HAS_SECRETS: &str = "has-secrets";
const SUPERSEDED: &str = "superseded";
