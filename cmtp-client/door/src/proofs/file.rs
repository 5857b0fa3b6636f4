//! The names and metadata of proof files.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use uuid::Uuid;

/// A number that stands for one user of a shared door, or 0 for a proof whose user is not known.
pub(crate) type Owner = u64;

/// A file of a [`ProofStore`](super::ProofStore).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ProofFile {
    /// The message id of the exchange.
    pub id: Uuid,
    /// The time at which the file was last written.
    pub time: SystemTime,
    /// The size in bytes.
    pub size: u64,
    /// Whether the file has its final seal. If not, its response is still being streamed, the
    /// connection to the node was lost, or the rest did not fit.
    pub is_complete: bool,
    pub(super) owner: Owner,
}

impl ProofFile {
    /// Lists the proofs in a directory, oldest first. Their contents are not read.
    ///
    /// # Errors
    /// If the directory cannot be read.
    pub fn list(directory: &Path) -> io::Result<Vec<Self>> {
        Self::list_except(directory, |_| false)
    }

    pub(super) fn list_except(
        directory: &Path,
        is_known: impl Fn(&Uuid) -> bool,
    ) -> io::Result<Vec<Self>> {
        let mut files = Vec::new();
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            let name = entry.file_name().to_str().and_then(parse_name);
            let Some((id, is_complete)) = name.filter(|(id, _)| !is_known(id)) else { continue };
            // A running door may have removed the file in the meantime.
            if let Some(metadata) = entry.metadata().ok().filter(fs::Metadata::is_file) {
                files.push(Self {
                    id,
                    time: metadata.modified()?,
                    size: metadata.len(),
                    is_complete,
                    owner: 0,
                });
            }
        }
        files.sort_unstable_by_key(|file| file.time);
        Ok(files)
    }

    /// Returns the file's path, given the directory that it is in.
    pub fn path(&self, directory: &Path) -> PathBuf {
        directory.join(Self::name(self.id, self.is_complete))
    }

    /// Returns the name of the file for the exchange `id`.
    pub fn name(id: Uuid, is_complete: bool) -> String {
        format!("{id}{}", if is_complete { COMPLETE } else { PARTIAL })
    }

    /// Describes a file that is being written now.
    pub(super) fn new(id: Uuid, size: u64, is_complete: bool) -> Self {
        Self { id, time: SystemTime::now(), size, is_complete, owner: 0 }
    }

    pub(super) const fn owned_by(self, owner: Owner) -> Self {
        Self { owner, ..self }
    }

    /// Creates or truncates the file, readable only by its owner.
    pub(super) fn create(&self, directory: &Path) -> io::Result<File> {
        create_private(&self.path(directory))
    }

    /// Writes the whole file. It gets its name only then, because other programs may read it at once.
    pub(super) fn write(&self, directory: &Path, proof: &[u8]) -> io::Result<()> {
        let unfinished = directory.join(Self::name(self.id, true) + UNFINISHED);
        let written = create_private(&unfinished).and_then(|mut file| file.write_all(proof));
        written.and_then(|()| fs::rename(&unfinished, self.path(directory))).inspect_err(|_| {
            let _missing = fs::remove_file(&unfinished);
        })
    }

    /// Returns the disk space that the file uses, in bytes.
    pub(super) const fn space(&self) -> u64 {
        self.size.div_ceil(BLOCK) * BLOCK
    }
}

fn create_private(path: &Path) -> io::Result<File> {
    OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path)
}

/// Returns the id in a file name, and whether the file is complete.
fn parse_name(name: &str) -> Option<(Uuid, bool)> {
    let (text, extension) = name.split_at_checked(uuid::fmt::Hyphenated::LENGTH)?;
    let id = Uuid::try_parse(text).ok().filter(|_| !text.contains(char::is_uppercase))?;
    [COMPLETE, PARTIAL].contains(&extension).then_some((id, extension == COMPLETE))
}

const COMPLETE: &str = ".cmtp";
const PARTIAL: &str = ".cmtp.part";
/// It follows the name of a proof that is being written.
pub(super) const UNFINISHED: &str = ".tmp";
/// The block size of common file systems, in bytes.
pub(super) const BLOCK: u64 = 4096;
