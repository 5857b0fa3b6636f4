//! The names of the storage's files in the data directory.

/// The journal's directory, relative to the data directory.
pub const JOURNAL: &str = "journal";
/// The index file, relative to the data directory. If missing, it is rebuilt from the journal.
pub const INDEX: &str = "index";
/// The subdirectory that holds a backup until it has replaced the data.
pub const RESTORING: &str = "restoring";
/// The directory with the API keys of the HTTPS listener, in one subdirectory for each API.
pub const DOORS: &str = "doors";
