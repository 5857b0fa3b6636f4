//! Durable storage. The [`journal`] stores each exchange, and signs the receipt in its proof.
//!
//! The [`index`], the transparency [`log`], the summaries and the archive in S3 are derived from the journal.
//! [`cluster`] replicates it with Raft.

pub(crate) mod archive;
pub(crate) mod cluster;
pub(crate) mod files;
pub(crate) mod index;
pub(crate) mod journal;
pub(crate) mod keys;
pub(crate) mod ledger;
pub(crate) mod log;
pub(crate) mod paths;
pub(crate) mod quota;
pub(crate) mod summaries;
pub(crate) mod task_creators;
pub(crate) mod withheld_secrets;
pub(crate) mod writes;
