//! Revocation statements (`cmtp-spec/spec/21-identities.md`).

use data_encoding::BASE64URL_NOPAD;
use serde::{Deserialize, Serialize};

use cmtp_spec::{limits, uses};

use crate::key::{DidError, PublicKey, Signature, SignatureError, SigningKey};
use crate::recovery::RecoveryCommitment;
use crate::trust::Verified;

/// A statement that revokes everything granted to a persona before a given time.
///
/// Do not trust it until [`Revocation::verify`] has accepted it.
///
/// ```
/// use cmtp_codec::{RecoveryCommitment, Revocation, Root};
///
/// let root = Root::new([7; 32]);
/// let (persona, recovery) = (root.persona(0)?.public(), root.recovery(0)?);
/// let text = Revocation::sign(persona, 1_760_000_000_000_000, &recovery)?.to_json();
///
/// let committed = RecoveryCommitment::to(&recovery.public());
/// let verified = Revocation::from_json(&text)?.verify(&committed)?;
/// assert_eq!(verified.persona, persona);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Revocation {
    /// The persona whose grants are revoked.
    pub persona: PublicKey,
    /// Grants made before this time are revoked. In microseconds since 1970.
    pub not_before: u64,
    /// The persona's recovery key.
    pub recovery: PublicKey,
    /// The recovery key's signature.
    pub signature: Signature,
}

impl Revocation {
    /// Signs a statement.
    ///
    /// # Errors
    /// Returns [`RevocationError::Time`] if `not_before` is 2^53 or more.
    pub fn sign(
        persona: PublicKey,
        not_before: u64,
        recovery: &SigningKey,
    ) -> Result<Self, RevocationError> {
        check_time(not_before)?;
        let signature = Signature([0; 64]);
        let mut statement = Self { persona, not_before, recovery: recovery.public(), signature };
        statement.signature = recovery.sign(uses::REVOKE, &statement.payload());
        Ok(statement)
    }

    /// Verifies that the statement is signed by the recovery key that the persona committed to.
    ///
    /// # Errors
    /// Returns [`RevocationError::OtherKey`] or [`RevocationError::Signature`].
    pub fn verify(self, committed: &RecoveryCommitment) -> Result<Verified<Self>, RevocationError> {
        // [IDY-5] A receiver MUST reject a statement unless its key matches the commitment …
        if RecoveryCommitment::to(&self.recovery) != *committed {
            return Err(RevocationError::OtherKey);
        }
        // [IDY-5] … and the signature verifies under that key.
        self.recovery.verify(uses::REVOKE, &self.payload(), &self.signature)?;
        Ok(Verified::new(self))
    }

    /// Encodes the statement as one line of JSON, without a newline.
    pub fn to_json(&self) -> String {
        let text = Text {
            did: self.persona.to_string(),
            not_before: self.not_before,
            recovery_key: self.recovery.to_string(),
            signature: BASE64URL_NOPAD.encode(&self.signature.0),
        };
        // Serializing strings and a number cannot fail.
        serde_json::to_string(&text).unwrap_or_default()
    }

    /// Parses the output of [`Revocation::to_json`] without verifying the signature.
    ///
    /// # Errors
    /// Returns [`RevocationError`] if the text is malformed or has extra members.
    pub fn from_json(text: &str) -> Result<Self, RevocationError> {
        // [IDY-6] A parser MUST reject any other text, and any longer than `revocation-max`.
        if text.len() as u64 > limits::REVOCATION_MAX {
            return Err(RevocationError::TooLong);
        }
        let text: Text =
            serde_json::from_str(text).map_err(|error| RevocationError::Text(error.to_string()))?;
        check_time(text.not_before)?;
        let signature = BASE64URL_NOPAD.decode(text.signature.as_bytes());
        let signature = signature.ok().and_then(|bytes| bytes.try_into().ok());
        Ok(Self {
            persona: text.did.parse().map_err(RevocationError::Did)?,
            not_before: text.not_before,
            recovery: text.recovery_key.parse().map_err(RevocationError::RecoveryKey)?,
            signature: signature.map(Signature).ok_or(RevocationError::Encoding)?,
        })
    }

    /// Returns the bytes that are signed.
    pub(crate) fn payload(&self) -> [u8; 40] {
        let mut payload = [0; 40];
        payload[..32].copy_from_slice(&self.persona.0);
        payload[32..].copy_from_slice(&self.not_before.to_be_bytes());
        payload
    }
}

/// An error from signing, parsing or verifying a [`Revocation`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RevocationError {
    /// The text exceeds `revocation-max` bytes.
    #[error("not a revocation statement: longer than {} bytes", limits::REVOCATION_MAX)]
    TooLong,
    /// The text is not the JSON of a statement.
    #[error("not a revocation statement: {0}")]
    Text(String),
    /// The time is too large for all JSON parsers to represent exactly.
    #[error("the time is 2^53 microseconds or more")]
    Time,
    /// The persona's DID is invalid.
    #[error("did: {0}")]
    Did(#[source] DidError),
    /// The recovery key's DID is invalid.
    #[error("recoveryKey: {0}")]
    RecoveryKey(#[source] DidError),
    /// The signature is not 64 bytes of base64url.
    #[error("the signature is not 64 bytes in base64url without padding")]
    Encoding,
    /// The persona committed to another recovery key.
    #[error("the statement's recovery key is not the one that the persona committed to")]
    OtherKey,
    /// The recovery key's signature is invalid.
    #[error("recovery key: {0}")]
    Signature(#[from] SignatureError),
}

/// The JSON form of a statement. Duplicate and unknown members are rejected.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct Text {
    did: String,
    not_before: u64,
    recovery_key: String,
    signature: String,
}

const fn check_time(time: u64) -> Result<(), RevocationError> {
    if time < TIME_END { Ok(()) } else { Err(RevocationError::Time) }
}

/// Integers below this bound are exact in every JSON parser.
const TIME_END: u64 = 1 << 53;
