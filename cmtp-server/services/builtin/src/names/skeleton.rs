//! The index keys of name skeletons (UTS 39, section 4).

use cmtp_server_core::service::configured_names::skeleton;

pub(super) fn key(name: &str) -> Vec<u8> {
    [&prefix(name), name.as_bytes()].concat()
}

pub(super) fn prefix(name: &str) -> Vec<u8> {
    [&[SKELETONS], skeleton(name).as_bytes(), &[0]].concat()
}

/// Key prefix of the skeleton rows in the index.
pub(super) const SKELETONS: u8 = b'L';
