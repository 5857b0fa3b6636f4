//! The secrets of the HTTPS listener: `cmtp-spec/spec/33-shared-door.md`.

use cmtp_client_core::Identity;
use cmtp_codec::SignatureError;

use crate::node_keys::{NodeKeys, NodeKeysError};

#[doc(hidden)]
impl NodeKeys {
    /// [DOR-21] Returns the identity with which the listener signs its users' requests.
    pub fn listener_identity(&self) -> Result<Identity, NodeKeysError> {
        let identity = Identity::from_seed(&self.derived("https listener"));
        Ok(identity.map_err(|_rejected| SignatureError::Mismatch)?)
    }

    /// Returns the current secret behind the links to proofs. A routine rotation keeps it.
    pub fn link_secret(&self) -> [u8; 32] {
        self.derived(LINKS)
    }

    /// [DOR-24] Returns the secrets behind the links to proofs, the current one first. Each comes with
    /// the time of the last message that it is valid for, in microseconds since 1970.
    pub fn link_secrets(&self) -> impl Iterator<Item = ([u8; 32], u64)> {
        let old = self.secrets.stored.iter().filter_map(|(purpose, secret)| {
            Some((*secret, purpose.strip_prefix(OLD_LINKS)?.parse().ok()?))
        });
        [(self.link_secret(), u64::MAX)].into_iter().chain(old)
    }
}

pub(super) const LINKS: &str = "proof links";
/// The start of the purpose of a replaced secret. A time follows.
pub(super) const OLD_LINKS: &str = "proof links until ";
