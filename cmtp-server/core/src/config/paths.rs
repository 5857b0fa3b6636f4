//! The layout of the data directory.

pub use cmtp_server_store::paths::DOORS;
pub use cmtp_server_store::paths::INDEX;
pub use cmtp_server_store::paths::JOURNAL;

/// The directory of the transparency logs, relative to the data directory.
pub const LOG: &str = "log";
/// The directory of the console's summaries. If missing, they are rebuilt from the journal.
pub const SUMMARIES: &str = cmtp_journal::files::SUMMARIES;
/// The default policy directory, relative to the data directory.
pub(crate) const POLICIES: &str = "policies";
/// The directory of the miner's positions, relative to the data directory.
pub const MINED: &str = "mined";
/// The file in [`MINED`] that says that a restore has lost the positions.
pub const MINED_LOST: &str = "lost";
/// The directory of a cluster member's identity and Raft log.
pub const CLUSTER: &str = "cluster";
/// The directory of the certificates that the node has obtained or made.
pub const CERTIFICATES: &str = "certificates";
