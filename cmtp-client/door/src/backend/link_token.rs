//! The secret in the link to an anonymous call's proof. See `cmtp-spec/spec/37-fleet.md`.

use std::fmt;

use cmtp_base::entropy::{self, NoEntropy};
use cmtp_codec::Salt;
use cmtp_codec::inline::link_salt;

/// [FLT-10] A random value whose hash is the public salt of a call's origin.
///
/// Any node that has the message can check it, and no copy of the message reveals it.
#[derive(Clone, Copy)]
pub struct LinkToken(pub [u8; 16]);

impl LinkToken {
    pub(crate) fn generate() -> Result<Self, NoEntropy> {
        let mut token = [0; 16];
        entropy::fill(&mut token).map(|()| Self(token))
    }

    /// Returns the public salt of its call's origin.
    pub fn salt(&self) -> Salt {
        link_salt(&self.0)
    }
}

impl fmt::Debug for LinkToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LinkToken").finish_non_exhaustive()
    }
}
