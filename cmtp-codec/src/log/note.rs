//! Keys for signed notes (C2SP signed-note and tlog-cosignature).

use std::fmt;
use std::str::FromStr;

use data_encoding::BASE64;
use signed_note::{is_key_name_valid, key_id};

use crate::key::{PublicKey, Signature, SignatureError, SigningKey};
use crate::log::checkpoint::{Checkpoint, SignedCheckpoint};

/// The signature type of a note key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[non_exhaustive]
pub enum NoteKind {
    /// A log's own signature over the note's text (type 0x01).
    Ed25519,
    /// A witness's cosignature/v1 over the text and a timestamp (type 0x04).
    Cosignature,
}

impl NoteKind {
    const fn octet(self) -> u8 {
        match self {
            Self::Ed25519 => 1,
            Self::Cosignature => 4,
        }
    }
}

/// A named public key, with the text form `name+id+key`.
///
/// ```
/// use cmtp_codec::log::{NoteKind, VerifierKey};
/// use cmtp_codec::SigningKey;
///
/// let key = SigningKey::from_seed(&[7; 32])?.public();
/// let witness = VerifierKey::new("witness.example", NoteKind::Cosignature, key)?;
/// assert_eq!(witness.to_string().parse(), Ok(witness));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct VerifierKey {
    name: String,
    kind: NoteKind,
    key: PublicKey,
}

impl VerifierKey {
    /// Creates a named key.
    ///
    /// # Errors
    /// Returns [`VerifierKeyError::Name`] if the name is empty, too long, or contains whitespace or
    /// `+`. Returns [`VerifierKeyError::Key`] if the key is unusable.
    pub fn new(
        name: impl Into<String>,
        kind: NoteKind,
        key: PublicKey,
    ) -> Result<Self, VerifierKeyError> {
        let name = name.into();
        if name.len() > NAME_MAX || !is_key_name_valid(&name) {
            return Err(VerifierKeyError::Name);
        }
        key.check()?;
        Ok(Self { name, kind, key })
    }

    /// Returns the name. A log key's name is the log's origin.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the signature type.
    pub const fn kind(&self) -> NoteKind {
        self.kind
    }

    /// Returns the public key.
    pub const fn key(&self) -> PublicKey {
        self.key
    }

    /// Returns the key ID, which identifies the key in a note together with the name.
    pub fn id(&self) -> u32 {
        key_id(&self.name, &self.encoded())
    }

    fn encoded(&self) -> [u8; 33] {
        let mut encoded = [self.kind.octet(); 33];
        encoded[1..].copy_from_slice(&self.key.0);
        encoded
    }

    /// Verifies a signature and returns its timestamp in seconds since 1970, or 0 for a log's own
    /// signature.
    pub(super) fn check(&self, text: &str, signature: &[u8]) -> Result<u64, SignatureError> {
        let (time, signature) = match self.kind {
            NoteKind::Ed25519 => (None, signature),
            NoteKind::Cosignature => {
                let (time, rest) = signature.split_first_chunk().ok_or(SignatureError::Mismatch)?;
                (Some(u64::from_be_bytes(*time)), rest)
            }
        };
        let signature = signature.try_into().map_err(|_length| SignatureError::Mismatch)?;
        self.key.verify_bytes(signed_text(text, time).as_bytes(), &Signature(signature))?;
        Ok(time.unwrap_or(0))
    }
}

impl fmt::Display for VerifierKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}+{:08x}+{}", self.name, self.id(), BASE64.encode(&self.encoded()))
    }
}

impl FromStr for VerifierKey {
    type Err = VerifierKeyError;

    fn from_str(text: &str) -> Result<Self, VerifierKeyError> {
        let parts = || {
            let (name, rest) = text.split_once('+')?;
            let (id, key) = rest.split_once('+')?;
            let key = BASE64.decode(key.as_bytes()).ok()?;
            Some((name, id, key))
        };
        let (name, id, key) = parts().ok_or(VerifierKeyError::Form)?;
        let (kind, key) = key.split_first().ok_or(VerifierKeyError::Form)?;
        let kind = match kind {
            1 => NoteKind::Ed25519,
            4 => NoteKind::Cosignature,
            &other => return Err(VerifierKeyError::Kind(other)),
        };
        let key = PublicKey(key.try_into().map_err(|_length| VerifierKeyError::Form)?);
        let key = Self::new(name, kind, key)?;
        if format!("{:08x}", key.id()) == id { Ok(key) } else { Err(VerifierKeyError::Id) }
    }
}

/// A named signing key for checkpoints.
///
/// Its signatures cannot be confused with those of chapter 5, even if one key makes both. Chapter 5
/// signs messages that start with `cmtp/0` and a space. A message signed here starts with
/// `cosignature/v1` or with a line that is the signer's name. Names contain no spaces, so the
/// seventh byte is never a space.
#[derive(Debug)]
pub struct NoteSigner {
    public: VerifierKey,
    key: SigningKey,
}

impl NoteSigner {
    /// Creates a signer. It takes ownership of the key to prevent accidental use elsewhere.
    ///
    /// # Errors
    /// Fails like [`VerifierKey::new`].
    pub fn new(
        name: impl Into<String>,
        kind: NoteKind,
        key: SigningKey,
    ) -> Result<Self, VerifierKeyError> {
        Ok(Self { public: VerifierKey::new(name, kind, key.public())?, key })
    }

    /// Returns the verifier key.
    pub const fn public(&self) -> &VerifierKey {
        &self.public
    }

    /// Returns the signature line for a checkpoint. `time` is a cosignature's timestamp, in seconds
    /// since 1970.
    ///
    /// A log signs only its own checkpoints, so a [`NoteKind::Ed25519`] signer always uses its name
    /// as the origin.
    pub fn sign(&self, checkpoint: &Checkpoint, time: u64) -> String {
        let text = match self.public.kind {
            NoteKind::Ed25519 => {
                let origin = self.public.name.clone();
                Checkpoint { origin, ..checkpoint.clone() }.text()
            }
            NoteKind::Cosignature => checkpoint.text(),
        };
        self.line(&text, time)
    }

    /// Returns a witness's signature line over the full text that the log signed, including
    /// extension lines.
    pub fn cosign(&self, checkpoint: &SignedCheckpoint, time: u64) -> String {
        match self.public.kind {
            NoteKind::Ed25519 => self.sign(checkpoint.untrusted(), time),
            NoteKind::Cosignature => self.line(checkpoint.text(), time),
        }
    }

    fn line(&self, text: &str, time: u64) -> String {
        let time = (self.public.kind == NoteKind::Cosignature).then_some(time);
        let signed = signed_text(text, time);
        let mut bytes = self.public.id().to_be_bytes().to_vec();
        bytes.extend(time.into_iter().flat_map(u64::to_be_bytes));
        bytes.extend(self.key.sign_bytes(signed.as_bytes()).0);
        format!("\u{2014} {} {}\n", self.public.name, BASE64.encode(&bytes))
    }
}

fn signed_text(text: &str, time: Option<u64>) -> String {
    match time {
        None => text.to_owned(),
        Some(time) => format!("cosignature/v1\ntime {time}\n{text}"),
    }
}

/// An error from creating or parsing a [`VerifierKey`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum VerifierKeyError {
    /// The text is not of the form `name+id+key`.
    #[error("not a verifier key (expected NAME+8 hexadecimal digits+base64)")]
    Form,
    /// The name is invalid.
    #[error("invalid key name; expected 1 to {NAME_MAX} bytes without spaces or plus signs")]
    Name,
    /// The signature type is unsupported.
    #[error("unsupported key type {0:#04x}; expected 0x01 (Ed25519) or 0x04 (cosignature/v1)")]
    Kind(u8),
    /// The ID does not match the name and key.
    #[error("the key ID does not match the name and key; a digit may be missing")]
    Id,
    /// The key fails [`PublicKey::check`].
    #[error(transparent)]
    Key(#[from] SignatureError),
}

/// Maximum length of a name in bytes, the same as for a log origin.
const NAME_MAX: usize = cmtp_spec::limits::LOG_ORIGIN_MAX as usize;
