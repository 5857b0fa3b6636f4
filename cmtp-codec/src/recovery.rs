//! Commitments to recovery keys (`cmtp-spec/spec/21-identities.md`).

use cmtp_spec::tags;

use crate::hash::{LONG, Preimage};
use crate::key::PublicKey;

/// A hash commitment by which a persona registers its recovery key without revealing it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RecoveryCommitment(pub [u8; 32]);

impl RecoveryCommitment {
    /// Computes the commitment to a recovery key.
    pub fn to(recovery: &PublicKey) -> Self {
        // [IDY-4] A persona's recovery commitment MUST be H("cmtp0/rk" ‖ recovery public key).
        let mut image = Preimage::<LONG>::new(tags::RECOVERY_KEY);
        image.bytes(&recovery.0);
        Self(image.digest().0)
    }
}
