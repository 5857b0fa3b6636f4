//! Loading of policy files from a directory.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;

use cmtp_base::text::decode;
use cmtp_codec::{PolicyFiles, PolicyFilesError};
use cmtp_spec::limits;

use crate::error::PolicyError;

/// Reads the files in a directory whose names end in `.cedar` and do not start with `.`.
///
/// # Errors
/// [`PolicyError`] names the directory and the file.
pub fn read_policy_folder(folder: &Path) -> Result<PolicyFiles, PolicyError> {
    read(folder).map_err(|error| error.in_folder(folder))
}

/// Whether a file with this name is part of a set.
pub fn is_policy_file(name: &str) -> bool {
    name.ends_with(EXTENSION) && !name.starts_with('.')
}

/// Lists files that look like policies but are not loaded, such as `deny.cedar.txt`, `deny.CEDAR`,
/// `deny.txt` or `new/deny.cedar`.
///
/// Names that start with `.` are hidden on purpose and are not listed.
///
/// # Errors
/// The directory can't be read.
pub fn passed_over(folder: &Path) -> io::Result<Vec<String>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        if is_policy_file(&name) || name.starts_with('.') {
            continue;
        }
        if path.is_dir() {
            // Skip an unreadable directory, such as lost+found.
            let names = fs::read_dir(&path).into_iter().flatten().flatten();
            let names = names.map(|inner| inner.file_name().to_string_lossy().into_owned());
            found.extend(
                names.filter(|it| is_policy_file(it)).map(|inner| format!("{name}/{inner}")),
            );
        } else if name.to_ascii_lowercase().contains(EXTENSION) || contains_policies(&path) {
            found.push(name);
        }
    }
    found.sort_unstable();
    Ok(found)
}

fn contains_policies(path: &Path) -> bool {
    let bytes = read_file(path).ok().flatten().unwrap_or_default();
    let starts = |line: &str, word| {
        line.trim_start().strip_prefix(word).is_some_and(|rest| rest.trim_start().starts_with('('))
    };
    String::from_utf8_lossy(&bytes)
        .lines()
        .any(|line| starts(line, "permit") || starts(line, "forbid"))
}

fn read(folder: &Path) -> Result<PolicyFiles, PolicyError> {
    let in_folder = |source| PolicyError::Folder { source };
    let mut files = PolicyFiles::default();
    for entry in fs::read_dir(folder).map_err(in_folder)? {
        let path = entry.map_err(in_folder)?.path();
        let name = path.file_name().map(|name| name.to_string_lossy()).unwrap_or_default();
        if !is_policy_file(&name) {
            continue;
        }
        let text = read_file(&path)
            .map_err(|source| PolicyError::Io { name: name.clone().into_owned(), source })?
            .ok_or(PolicyFilesError::Bytes)?;
        // The set has the bytes and not their text, because its digest covers those.
        decode(&text).map_err(|error| PolicyError::NotText { file: name.to_string(), error })?;
        files.insert(&name, text)?;
    }
    Ok(files)
}

/// Reads a file. Returns `None` if it exceeds the size limit of a set.
fn read_file(path: &Path) -> io::Result<Option<Vec<u8>>> {
    // Check before opening, because opening a pipe blocks until it has a writer.
    if !fs::metadata(path)?.is_file() {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "not a regular file; remove it"));
    }
    let mut bytes = Vec::new();
    File::open(path)?.take(limits::POLICY_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    // [POL-7] A leading byte-order mark is not part of a file's bytes.
    if bytes.starts_with(MARK) {
        bytes.drain(..MARK.len());
    }
    Ok((bytes.len() as u64 <= limits::POLICY_BYTES_MAX).then_some(bytes))
}

const EXTENSION: &str = ".cedar";
/// The byte-order mark of UTF-8.
const MARK: &[u8] = b"\xef\xbb\xbf";
