//! The subdirectories with the data that restores have replaced. Erasure and retention do not reach them.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// Lists them in the data directory `data`, oldest first. A missing directory has none.
pub fn replaced_data(data: &Path) -> io::Result<Vec<PathBuf>> {
    let mut replaced: Vec<_> = match fs::read_dir(data) {
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        entries => entries?.map(|entry| Ok(entry?.path())).collect::<io::Result<_>>()?,
    };
    replaced.retain(|path| is_replaced(path));
    replaced.sort();
    Ok(replaced)
}

/// Returns the name for the data that is replaced at `time`. Names sort by that time.
pub fn replaced_name(time: jiff::Timestamp) -> String {
    format!("{PREFIX}{}", time.strftime("%Y%m%dT%H%M%S%.3fZ"))
}

pub fn is_replaced(path: &Path) -> bool {
    path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(PREFIX))
}

const PREFIX: &str = "before-restore-";
