//! The secrets of the HTTPS listener: `cmtp-spec/spec/33-shared-door.md`.

use cmtp_client_core::Identity;
use cmtp_codec::SignatureError;

use crate::node_keys::{NodeKeys, NodeKeysError};

/// [DOR-21] Returns the identity with which the listener signs its users' requests.
pub fn listener_identity(keys: &NodeKeys) -> Result<Identity, NodeKeysError> {
    let identity = Identity::from_seed(&keys.derived("https listener"));
    Ok(identity.map_err(|_rejected| SignatureError::Mismatch)?)
}

/// Returns the current secret behind the links to proofs. A routine rotation keeps it.
pub fn link_secret(keys: &NodeKeys) -> [u8; 32] {
    keys.derived(LINKS)
}

/// [DOR-24] Returns the secrets behind the links to proofs, the current one first. Each comes with
/// the time of the last message that it is valid for, in microseconds since 1970.
pub fn link_secrets(keys: &NodeKeys) -> impl Iterator<Item = ([u8; 32], u64)> {
    let old = keys.secrets.stored.iter().filter_map(|(purpose, secret)| {
        Some((*secret, purpose.strip_prefix(OLD_LINKS)?.parse().ok()?))
    });
    [(link_secret(keys), u64::MAX)].into_iter().chain(old)
}

pub(super) const LINKS: &str = "proof links";
/// The start of the purpose of a replaced secret. A time follows.
pub(super) const OLD_LINKS: &str = "proof links until ";
