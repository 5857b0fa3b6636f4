//! The services that run inside the node. A call to an API passes none of them.
//!
//! [`state`], [`names`], [`events`] and [`contracts`] store callers' data in the journal. [`evidence`]
//! serves proofs of the log, and erases messages. The others manage sessions and the team, or report
//! the node's status.
//!
//! This crate uses the server's core and store, and the client's core and audit. The node opens the
//! services and gives them their routes.
//!
//! Start from [`State`](state::State) and [`Registrar`](names::Registrar).

#![expect(missing_docs, reason = "many items are public only for the other inner crates")]

pub mod consensus;
pub mod contracts;
pub mod events;
pub mod evidence;
pub mod floors;
pub mod look_rule;
pub mod looks;
pub mod names;
pub mod operator;
pub mod samples;
pub mod sessions;
pub mod state;
pub mod team;
