//! The services that run inside the node. A call to an API passes none of them.
//!
//! [`state`], [`names`], [`events`] and [`contracts`] store callers' data in the journal. [`evidence`]
//! serves proofs of the log, and erases messages. The others manage sessions and the team, or report
//! the node's status.

pub(crate) mod consensus;
pub(crate) mod contracts;
pub(crate) mod events;
pub(crate) mod evidence;
pub(crate) mod floors;
pub(crate) mod looks;
pub(crate) mod names;
pub(crate) mod operator;
pub(crate) mod samples;
pub(crate) mod sessions;
pub(crate) mod state;
pub(crate) mod team;
