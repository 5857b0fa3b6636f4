//! Detection of changes in a policy directory.

use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

use cmtp_base::files::FileStamp;

use crate::directory::is_policy_file;

/// A snapshot of a directory's metadata. The default is that of an unreadable directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stamps(Result<BTreeMap<String, FileStamp>, io::ErrorKind>);

impl Stamps {
    /// Reads the metadata of the files in `dir`.
    pub fn of(dir: &Path) -> Self {
        let read = || -> io::Result<BTreeMap<String, FileStamp>> {
            let mut found = BTreeMap::new();
            for entry in fs::read_dir(dir)? {
                let path = entry?.path();
                let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
                // Ignored files are included, so that the warning about them is logged promptly.
                if name.starts_with('.') {
                    continue;
                }
                let metadata = match fs::metadata(&path) {
                    Err(_unread) if !is_policy_file(&name) => continue,
                    metadata => metadata?,
                };
                found.insert(name, FileStamp::new(&metadata));
            }
            Ok(found)
        };
        Self(read().map_err(|error| error.kind()))
    }

    /// Returns whether both are readable, and equal apart from `file`.
    pub fn is_same_except(&self, other: &Self, file: &str) -> bool {
        let (Ok(own), Ok(other)) = (&self.0, &other.0) else { return false };
        own.iter().filter(|it| it.0 != file).eq(other.iter().filter(|it| it.0 != file))
    }
}

impl Default for Stamps {
    fn default() -> Self {
        Self(Err(io::ErrorKind::Other))
    }
}
