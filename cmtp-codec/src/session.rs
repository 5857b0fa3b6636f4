//! The messages and transcript of the session handshake (`cmtp-spec/spec/22-sessions.md`).
//!
//! The transcript hashes the exact bytes of each message, not its parsed value. A sender must
//! therefore store the bytes that it sent.

mod call;
mod login_text;
mod messages;

use cmtp_spec::{binding, limits, tags, uses};

use crate::field::{Field, Name};
use crate::hash::{Digest, LONG, Preimage};
use crate::key::{PublicKey, Signature, SignatureError, SigningKey};
use crate::layer::Layer;

pub use call::{Ask, Call, DeviceFlow, IrmaSession};
pub use login_text::LoginText;
#[cfg(not(target_arch = "wasm32"))]
pub(crate) use messages::did;
pub use messages::{
    Answer, Confirm, Consent, GrantName, Granted, Hello, Issued, Message, MessageError, NotAGrant,
    Random, Renew, ScopeError, ScopeTexts,
};

/// The running hash th_i over the first i handshake messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Transcript {
    step: u8,
    hash: Digest,
}

impl Transcript {
    /// The empty transcript, th_0.
    pub const START: Self = Self { step: 0, hash: Digest::ZERO };

    /// Restores a transcript from its step and hash.
    pub const fn resumed(step: u8, hash: Digest) -> Self {
        Self { step, hash }
    }

    /// Returns th_6, the transcript of a renewal, which covers only that message.
    pub fn of_renewal(message: &[u8]) -> Self {
        Self { step: RENEWAL - 1, hash: Digest::ZERO }.then(message)
    }

    /// Appends the next message, exactly as it was sent.
    #[must_use]
    pub fn then(self, message: &[u8]) -> Self {
        let step = self.step.saturating_add(1);
        let mut image = Preimage::<LONG>::new(tags::TRANSCRIPT);
        image.bytes(&[step]);
        image.bytes(&self.hash.0);
        image.bytes(message);
        Self { step, hash: image.digest() }
    }

    /// Returns the step i.
    pub const fn step(&self) -> u8 {
        self.step
    }

    /// Returns the hash th_i.
    pub const fn hash(&self) -> Digest {
        self.hash
    }

    /// Returns the signature use for this step. A hello is not signed.
    pub const fn signature_use(&self) -> &'static str {
        match self.step {
            2 => uses::SESSION_CALL,
            3 => uses::SESSION_ANSWER,
            4 => uses::SESSION_CONFIRM,
            5 => uses::SESSION_CONSENT,
            _ => uses::SESSION_RENEW,
        }
    }
}

/// The connection and parties that handshake signatures are bound to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Parties {
    /// E_s, the connection's exporter value for sessions.
    pub exporter: [u8; 32],
    /// The node's root key.
    pub node: PublicKey,
    /// The persona that requests the session.
    pub persona: PublicKey,
}

impl Parties {
    /// Signs the transcript.
    pub fn sign(&self, transcript: Transcript, key: &SigningKey) -> Signature {
        key.sign(transcript.signature_use(), &self.payload(transcript))
    }

    /// Verifies a signature over the transcript. Each side MUST do so before it uses the message
    /// (`[SES-9]`).
    ///
    /// # Errors
    /// See [`SignatureError`].
    pub fn verify(
        &self,
        transcript: Transcript,
        key: &PublicKey,
        signature: &Signature,
    ) -> Result<(), SignatureError> {
        key.verify(transcript.signature_use(), &self.payload(transcript), signature)
    }

    /// Returns what [`Parties::sign`] signs, for [`Transcript::signature_use`].
    pub fn payload(&self, transcript: Transcript) -> Vec<u8> {
        [self.exporter, self.node.0, self.persona.0, transcript.hash.0].concat()
    }
}

/// The five targets that need no token, named after their last element.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionTarget {
    /// `0xI:session:hello`
    Hello,
    /// `0xI:session:answer`
    Answer,
    /// `0xIW:session:consent`
    Consent,
    /// `0xIW:session:renew`
    Renew,
    /// `0xIW:session:revoke`
    Revoke,
}

impl SessionTarget {
    /// Returns the session target with this text, if there is one.
    pub fn of(target: &str) -> Option<Self> {
        match target {
            binding::SESSION_HELLO => Some(Self::Hello),
            binding::SESSION_ANSWER => Some(Self::Answer),
            binding::SESSION_CONSENT => Some(Self::Consent),
            binding::SESSION_RENEW => Some(Self::Renew),
            binding::SESSION_REVOKE => Some(Self::Revoke),
            _ => None,
        }
    }

    /// Returns whether a successful request has an effect, and is therefore journalled.
    pub const fn has_effect(self) -> bool {
        matches!(self, Self::Consent | Self::Renew | Self::Revoke)
    }
}

/// Returns the field that carries a handshake signature.
pub fn signature_field(signature: &Signature) -> Field {
    literal(binding::SESSION_SIGNATURE, signature.0.to_vec())
}

/// Returns the field that carries the cookie, which only the node can read.
pub fn cookie_field(cookie: Vec<u8>) -> Field {
    literal(binding::SESSION_COOKIE, cookie)
}

/// Returns the field that describes the grant in the response to a consent.
pub fn granted_field(granted: &Granted) -> Field {
    literal(binding::SESSION_GRANT, granted.to_bytes())
}

/// Returns the grant described in the response to a consent.
pub fn granted_of(layer: &Layer) -> Option<Granted> {
    Granted::from_bytes(unique_private_field(layer, binding::SESSION_GRANT)?).ok()
}

/// Returns a layer's handshake signature, which must be private and appear exactly once.
pub fn signature_of(layer: &Layer) -> Option<Signature> {
    Some(Signature(unique_private_field(layer, binding::SESSION_SIGNATURE)?.try_into().ok()?))
}

/// Returns the cookie that a layer carries.
pub fn cookie_of(layer: &Layer) -> Option<&[u8]> {
    let cookie = unique_private_field(layer, binding::SESSION_COOKIE)?;
    (1..=limits::SESSION_COOKIE_MAX).contains(&(cookie.len() as u64)).then_some(cookie)
}

fn unique_private_field<'a>(layer: &'a Layer, name: &str) -> Option<&'a [u8]> {
    let mut named = layer.fields().filter(|field| field.name.as_str() == name);
    let field = named.next().filter(|_| named.next().is_none())?;
    let is_public = layer.public.iter().any(|it| it.name.as_str() == name);
    (!is_public).then_some(field.value.as_ref())
}

fn literal(name: &'static str, value: Vec<u8>) -> Field {
    Field { name: Name::literal(name), value: value.into() }
}

/// The step of a renewal's only message.
const RENEWAL: u8 = 6;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn transcript_binds_order_bytes_and_step() {
        let first = Transcript::START.then(b"a").then(b"b");
        assert_ne!(first, Transcript::START.then(b"b").then(b"a"));
        assert_ne!(first.hash(), Transcript::START.then(b"ab").hash());
        assert_ne!(Transcript::START.then(b"a").hash(), Transcript::of_renewal(b"a").hash());
        let resumed = Transcript::resumed(1, Transcript::START.then(b"a").hash());
        assert_eq!(resumed.then(b"b"), first);
    }

    #[test]
    fn signature_binds_connection_parties_and_step() {
        // [SES-9]
        let (node, persona) =
            (SigningKey::from_seed(&[1; 32]).unwrap(), SigningKey::from_seed(&[2; 32]).unwrap());
        let parties = Parties { exporter: [3; 32], node: node.public(), persona: persona.public() };
        let call = Transcript::START.then(b"hello").then(b"call");
        let signature = parties.sign(call, &node);
        assert_eq!(parties.verify(call, &node.public(), &signature), Ok(()));
        let others = [
            Parties { exporter: [4; 32], ..parties },
            Parties { node: persona.public(), ..parties },
            Parties { persona: node.public(), ..parties },
        ];
        for other in others {
            assert!(other.verify(call, &node.public(), &signature).is_err());
        }
        let answer = Transcript { step: 3, ..call };
        assert!(parties.verify(answer, &node.public(), &signature).is_err());
    }
}
