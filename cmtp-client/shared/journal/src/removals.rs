//! [LOG-30] The file in which a restore leaves the lost removals that only the node's start can repeat.

use std::path::Path;
use std::{fs, io};

use cmtp_codec::journal::Degree;

/// The name of the file in a data directory. Each line starts with an entry type and a space.
pub const NAME: &str = "removals-to-repeat";

/// Returns whether the journal in the data directory `data` may have messages that were erased since its backup.
///
/// # Errors
/// The file exists, but can't be read.
pub fn has_erasures(data: &Path) -> io::Result<bool> {
    let text = match fs::read_to_string(data.join(NAME)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        text => text?,
    };
    Ok(text.lines().any(is_erasure))
}

/// Returns whether a line of the file is an erasure.
pub fn is_erasure(line: &str) -> bool {
    let erasures = [Degree::Redact, Degree::Forget].map(|it| it.entry_type().name());
    erasures.contains(&line.split(' ').next())
}
