//! What stands where in the data directory.

/// The journal's folder in the data directory.
pub const JOURNAL: &str = "journal";
/// The folder of the transparency logs in the data directory.
pub const LOG: &str = "log";
/// The file of the index in the data directory, which is made anew from the journal where it is missing.
pub(crate) const INDEX: &str = "index";
/// The folder of the policies in the data directory.
pub(crate) const POLICIES: &str = "policies";
/// The miner's positions, in the data directory.
pub const MINED: &str = "mined";
