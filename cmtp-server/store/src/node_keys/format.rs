//! The format number of a data directory. It is checked whenever the keys are loaded, and so before `cmtpd`
//! changes the node's data.

use std::fs;
use std::path::Path;

use cmtp_base::files::{Existing, write_whole};

use crate::node_keys::error::NodeKeysError;

/// [NKY-17] Fails if the data directory `data` has a higher format than this release's.
pub(super) fn check(data: &Path) -> Result<(), NodeKeysError> {
    match read(data)? {
        Some(format) if format > FORMAT => {
            Err(NodeKeysError::NewerFormat { data: data.to_owned(), format })
        }
        _ => Ok(()),
    }
}

/// [NKY-17] Stores this release's format in the data directory `data` of a starting node.
pub fn record(data: &Path) {
    if read(data).is_ok_and(|stored| stored >= Some(FORMAT)) {
        return;
    }
    // [JRN-20] A node starts on a full disk. A directory without the file has at most this format.
    let path = data.join(FILE);
    if let Err(error) = write_whole(&path, format!("{FORMAT}\n").as_bytes(), Existing::Replace) {
        tracing::warn!(%error, file = %path.display(), "can't store the data directory's format");
    }
}

fn read(data: &Path) -> Result<Option<u32>, NodeKeysError> {
    let path = data.join(FILE);
    match fs::read(&path) {
        Ok(bytes) => match String::from_utf8_lossy(&bytes).trim().parse() {
            Ok(format) => Ok(Some(format)),
            Err(_not_a_number) => Err(NodeKeysError::BadFormat { path }),
        },
        // The error about the keys explains a directory that can't be entered.
        Err(_) if !path.exists() => Ok(None),
        Err(source) => Err(NodeKeysError::Io { path, source }),
    }
}

/// The format that this release writes. `tests/compat` has an archive of each released one.
pub(super) const FORMAT: u32 = 7;
const FILE: &str = "format";
