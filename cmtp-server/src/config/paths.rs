//! The layout of the data directory.

/// The journal's directory, relative to the data directory.
pub const JOURNAL: &str = "journal";
/// The directory of the transparency logs, relative to the data directory.
pub const LOG: &str = "log";
/// The index file, relative to the data directory. If missing, it is rebuilt from the journal.
pub(crate) const INDEX: &str = "index";
/// The directory of the console's summaries. If missing, they are rebuilt from the journal.
pub(crate) const SUMMARIES: &str = cmtp_client::audit::summary::DIRECTORY;
/// The default policy directory, relative to the data directory.
pub(crate) const POLICIES: &str = "policies";
/// The directory of the miner's positions, relative to the data directory.
pub const MINED: &str = "mined";
/// The file in [`MINED`] that says that a restore has lost the positions.
pub const MINED_LOST: &str = "lost";
/// The directory of a cluster member's identity and Raft log.
pub(crate) const CLUSTER: &str = "cluster";
/// The directory with the API keys of the HTTPS listener, in one subdirectory for each API.
pub(crate) const DOORS: &str = "doors";
/// The directory of the certificates that the node has obtained or made.
pub(crate) const CERTIFICATES: &str = "certificates";
