//! Policy files as they lie in a folder.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;

use cmtp_codec::{PolicyFiles, PolicyFilesError};
use cmtp_spec::limits;

use crate::error::PolicyError;

/// Reads the policy files of a folder: those whose names end in `.cedar` and do not begin with `.`.
///
/// # Errors
/// [`PolicyError`] names the folder and the file.
pub fn read_policy_folder(folder: &Path) -> Result<PolicyFiles, PolicyError> {
    read(folder).map_err(|error| error.in_folder(folder))
}

/// Whether a file with this name is part of a set.
pub fn is_policy_file(name: &str) -> bool {
    name.ends_with(ENDING) && !name.starts_with('.')
}

/// What in a folder looks like policies and is no part of the set, by its name: `deny.cedar.txt`, `deny.CEDAR`, `deny.txt`, `new/deny.cedar`.
///
/// What begins with `.` is hidden on purpose.
///
/// # Errors
/// The folder can't be read.
pub fn passed_over(folder: &Path) -> io::Result<Vec<String>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        if is_policy_file(&name) || name.starts_with('.') {
            continue;
        }
        if path.is_dir() {
            // One that nobody may read, such as lost+found, has none for the node.
            let names = fs::read_dir(&path).into_iter().flatten().flatten();
            let names = names.map(|inner| inner.file_name().to_string_lossy().into_owned());
            found.extend(
                names.filter(|it| is_policy_file(it)).map(|inner| format!("{name}/{inner}")),
            );
        } else if name.to_ascii_lowercase().contains(ENDING) || holds_policies(&path) {
            found.push(name);
        }
    }
    found.sort_unstable();
    Ok(found)
}

fn holds_policies(path: &Path) -> bool {
    let bytes = read_file(path).ok().flatten().unwrap_or_default();
    let begins = |line: &str, word| {
        line.trim_start().strip_prefix(word).is_some_and(|rest| rest.trim_start().starts_with('('))
    };
    String::from_utf8_lossy(&bytes)
        .lines()
        .any(|line| begins(line, "permit") || begins(line, "forbid"))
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
        files.insert(&name, text)?;
    }
    Ok(files)
}

/// The bytes of a file; `None` where they are more than a set may have.
fn read_file(path: &Path) -> io::Result<Option<Vec<u8>>> {
    // Before it is opened: a pipe would wait for who writes into it.
    if !fs::metadata(path)?.is_file() {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "it is no file; move it away"));
    }
    let mut bytes = Vec::new();
    File::open(path)?.take(limits::POLICY_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    // [POL-7] A byte-order mark at the beginning of a file is no part of its bytes.
    if bytes.starts_with(MARK) {
        bytes.drain(..MARK.len());
    }
    Ok((bytes.len() as u64 <= limits::POLICY_BYTES_MAX).then_some(bytes))
}

const ENDING: &str = ".cedar";
/// The byte-order mark of UTF-8.
const MARK: &[u8] = b"\xef\xbb\xbf";
