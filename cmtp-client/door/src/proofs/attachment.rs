//! The files that belong to a proof, and are removed with it.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use cmtp_codec::stamp::StampFile;
use uuid::Uuid;

use crate::proofs::file::{ProofFile, UNFINISHED};

/// A file whose name is that of a complete proof with a suffix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Attachment {
    Stamp,
    /// The timestamp of a partial proof.
    PartialStamp,
    Export,
    /// An inclusion proof that was replaced, with its cosignatures.
    Inclusion,
    /// The node's key list, for a partial proof that came over HTTPS.
    KeyList,
    /// The link to the node's copy of such a proof.
    Link,
    /// The proof itself while it is being written. A crash may leave it behind.
    Unfinished,
}

impl Attachment {
    const ALL: [Self; 7] = [
        Self::PartialStamp,
        Self::Stamp,
        Self::Export,
        Self::Inclusion,
        Self::KeyList,
        Self::Link,
        Self::Unfinished,
    ];

    pub(crate) const fn stamp_of(file: &ProofFile) -> Self {
        if file.is_complete { Self::Stamp } else { Self::PartialStamp }
    }

    pub(crate) fn path(self, directory: &Path, id: Uuid) -> PathBuf {
        directory.join(ProofFile::name(id, true) + self.suffix())
    }

    /// Lists the attachments in a directory, each with the id of its proof, for which `is_wanted` is true.
    pub(super) fn list(
        directory: &Path,
        is_wanted: impl Fn(&Uuid) -> bool,
    ) -> io::Result<Vec<(Uuid, fs::Metadata)>> {
        let mut found = Vec::new();
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            let id = entry.file_name().to_str().and_then(|name| {
                let proof = Self::ALL.iter().find_map(|it| name.strip_suffix(it.suffix()))?;
                Uuid::try_parse(proof.strip_suffix(".cmtp")?).ok()
            });
            // A running door may have removed the file in the meantime.
            found.extend(id.filter(&is_wanted).and_then(|id| Some((id, entry.metadata().ok()?))));
        }
        Ok(found)
    }

    /// Removes those of one proof.
    pub(super) fn remove_all(directory: &Path, id: Uuid) -> io::Result<()> {
        Self::ALL.into_iter().try_for_each(|it| match fs::remove_file(it.path(directory, id)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed,
        })
    }

    const fn suffix(self) -> &'static str {
        match self {
            Self::Stamp => StampFile::SUFFIX,
            Self::PartialStamp => ".part.stamp",
            Self::Export => ".asice",
            Self::Inclusion => ".tlog-proof",
            Self::KeyList => ".key-list",
            Self::Link => ".link",
            Self::Unfinished => UNFINISHED,
        }
    }
}
