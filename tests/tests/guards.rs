//! What guards a node, a witness and their evidence: each test does what somebody would do who wants to get past it.

mod admission;
mod client;
mod doors;
mod fields;
mod listings;
mod memory;
mod notes;
mod rights;
mod room;
mod scene;
mod strangers;
mod theft;
