//! The operation of nodes: clusters, fleets, restores, erasures and the witness.
//!
//! [`cluster`] runs one node on several machines, and has backup and restore. [`fleet`] maintains nodes
//! that share an archive. [`erasure`] has the steps of `cmtpd erase`, and [`witness`] cosigns logs.
//!
//! This crate uses the node and the crates below it. Only `cmtp-server` uses this crate.
//!
//! Start from [`Member`](cluster::Member), [`Fleet`](fleet::Fleet) and [`Witness`](witness::Witness).

pub mod cluster;
pub mod erasure;
pub mod fleet;
mod quic;
pub mod witness;
