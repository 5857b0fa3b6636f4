//! What guards a node, a witness and their evidence: each test does what somebody would do who wants to get past it.

mod admission;
mod client;
mod doors;
mod fields;
mod notes;
mod room;
mod strangers;
mod theft;
