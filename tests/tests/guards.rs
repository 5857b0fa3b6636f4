//! Protections of a node, a witness and their evidence. Each test attempts to bypass one.

mod admission;
mod client;
mod crowds;
mod doors;
mod fields;
mod listings;
mod memory;
mod notes;
mod people;
mod rights;
mod room;
mod root;
mod scene;
mod strangers;
mod theft;
