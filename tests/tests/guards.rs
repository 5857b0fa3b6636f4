//! Protections of a node, a witness and their evidence. Each test attempts to bypass one.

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
