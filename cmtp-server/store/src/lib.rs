//! The node's durable storage. The [`journal`] stores each exchange, and signs the receipt in its proof.
//!
//! The [`index`] and the transparency [`log`] are derived from the journal, and [`cluster`] replicates it
//! with Raft. [`node_keys`] has the keys that sign it, and [`api_keys`] has the hashes of the users' keys.
//!
//! This crate uses the codec, the shared crates, and the client's core for `Identity`. It reads no
//! configuration file and serves no request.
//!
//! Start from [`Ledger`](ledger::Ledger), the pipeline's interface to storage, and from
//! [`Journal`](journal::Journal).

#![expect(missing_docs, reason = "many items are public only for the other inner crates")]

pub mod api_keys;
pub mod clock;
pub mod cluster;
pub mod descriptors;
pub mod files;
pub mod index;
pub mod journal;
pub mod keys;
pub mod ledger;
pub mod log;
pub mod node_keys;
pub mod paths;
pub mod pool;
pub mod proxy;
pub mod quota;
pub mod refusal;
pub mod setbacks;
pub mod settings;
pub mod share;
pub mod task_creators;
pub mod test_hooks;
pub mod weak_map;
pub mod withheld_secrets;
pub mod writes;
