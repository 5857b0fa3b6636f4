//! The secret of an invitation.

use std::fmt;
use std::str::FromStr;

use cmtp_spec::uses;
use data_encoding::BASE64URL_NOPAD;

use crate::key::{PublicKey, SigningKey};
use crate::team::Join;

/// A secret that lets one persona join a team. The node learns only its public key.
pub struct Invitation {
    seed: zeroize::Zeroizing<[u8; 32]>,
    key: SigningKey,
}

impl Invitation {
    /// Creates an invitation from 32 random bytes.
    ///
    /// # Errors
    /// [`NotAnInvitation`] if the crypto library rejects the seed. No such seed is known.
    pub fn from_seed(seed: [u8; 32]) -> Result<Self, NotAnInvitation> {
        let key = SigningKey::from_seed(&seed).map_err(|_rejected| NotAnInvitation)?;
        Ok(Self { seed: seed.into(), key })
    }

    /// Returns the key under which the node knows the invitation.
    pub fn public(&self) -> PublicKey {
        self.key.public()
    }

    /// Returns the text to give to the invited person.
    pub fn secret(&self) -> String {
        format!("{PREFIX}{}", BASE64URL_NOPAD.encode(&*self.seed))
    }

    /// Returns the request with which `persona` joins the team of `node`.
    pub fn accept(&self, node: &PublicKey, persona: &PublicKey) -> Join {
        let signature = self.key.sign(uses::INVITATION, &Join::payload(node, persona));
        Join { invitation: self.public(), signature: BASE64URL_NOPAD.encode(&signature.0) }
    }
}

impl FromStr for Invitation {
    type Err = NotAnInvitation;

    fn from_str(text: &str) -> Result<Self, NotAnInvitation> {
        let encoded = text.strip_prefix(PREFIX).ok_or(NotAnInvitation)?;
        let seed =
            BASE64URL_NOPAD.decode(encoded.as_bytes()).ok().and_then(|it| it.try_into().ok());
        Self::from_seed(seed.ok_or(NotAnInvitation)?)
    }
}

impl fmt::Debug for Invitation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Invitation").field(&self.public()).finish()
    }
}

/// The error for an invalid [`Invitation`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected {PREFIX} and 43 more characters, as printed by `cmtpd member invite`")]
pub struct NotAnInvitation;

const PREFIX: &str = "cmtp-invite-";
