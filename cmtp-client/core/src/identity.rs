//! Caller identities: Ed25519 keys, stored or ephemeral.

pub(crate) mod key;
#[cfg(feature = "keyring")]
pub(crate) mod keyring;
pub(crate) mod token;
pub(crate) mod token_source;

use std::fmt;
use std::sync::Arc;

use cmtp_base::entropy::NoEntropy;
#[cfg(not(target_arch = "wasm32"))]
use cmtp_codec::log::VerifierKeyError;
use cmtp_codec::{PublicKey, RecoveryCommitment, Signature, SignatureError, SigningKey};
use data_encoding::{BASE64URL_NOPAD, HEXLOWER};
use zeroize::Zeroizing;

use crate::identity::key::{Key, NotSigned};
use crate::system::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use crate::system::error::Unspecified;
use crate::system::hmac;
use crate::system::rand::{SecureRandom, SystemRandom};

/// A caller's Ed25519 key: one persona of a user.
///
/// The key signs requests, and tokens are granted to its DID. A `Keyring` stores all personas of a
/// user.
///
/// ```
/// # use cmtp_client_core as cmtp_client;
/// use cmtp_client::Identity;
///
/// let identity = Identity::ephemeral()?;
/// assert!(identity.did().to_string().starts_with("did:key:z6Mk"));
/// # Ok::<(), cmtp_client::IdentityError>(())
/// ```
pub struct Identity {
    did: PublicKey,
    key: Key,
    /// Derives file names and the file encryption key.
    names: hmac::Key,
    seals_files: bool,
    /// Whether it replaces a missing identity, so that the program's next run has another key.
    pub(crate) is_temporary: bool,
    recovery: Option<RecoveryCommitment>,
}

impl Identity {
    /// Generates a random identity that is not stored.
    ///
    /// # Errors
    /// [`IdentityError::Crypto`] if the system's random number generator fails.
    pub fn ephemeral() -> Result<Self, IdentityError> {
        let mut seed = Zeroizing::new([0; 32]);
        // The library's error has no details to preserve.
        let filled = SystemRandom::new().fill(&mut *seed);
        filled.map_err(|Unspecified| SignatureError::Mismatch)?;
        Self::from_seed(&seed)
    }

    /// Creates an identity from a 32-byte seed (RFC 8032 section 5.1.5).
    ///
    /// # Errors
    /// [`IdentityError::Crypto`] if the crypto library rejects the seed.
    pub fn from_seed(seed: &[u8; 32]) -> Result<Self, IdentityError> {
        let key = SigningKey::from_seed(seed)?;
        Ok(Self::new(key.public(), Key::Local(Arc::new(key)), seed))
    }

    fn new(did: PublicKey, key: Key, secret: &[u8; 32]) -> Self {
        let names = hmac::Key::new(hmac::HMAC_SHA256, secret);
        Self { did, key, names, seals_files: false, is_temporary: false, recovery: None }
    }

    /// Returns the public key, which displays as a DID.
    pub const fn did(&self) -> PublicKey {
        self.did
    }

    /// Derives a stable file name of 32 hexadecimal digits from this persona and `what`.
    ///
    /// Start `what` with a purpose label, so that two purposes never share a file.
    pub(crate) fn file_name(&self, what: &[&[u8]]) -> String {
        // [IDY-8] File names MUST NOT reveal the persona.
        HEXLOWER.encode(&self.derive(FILE_NAMES, what))
    }

    /// Derives 16 bytes from `purpose` and `parts`. Without the key they are indistinguishable from
    /// random bytes.
    pub(crate) fn derive(&self, purpose: &[u8], parts: &[&[u8]]) -> [u8; 16] {
        let mut derived = hmac::Context::with_key(&self.names);
        derived.update(purpose);
        for part in parts {
            derived.update(&(part.len() as u64).to_be_bytes());
            derived.update(part);
        }
        let tag = derived.sign();
        std::array::from_fn(|at| tag.as_ref()[at])
    }

    /// Sets whether this persona's files are encrypted. They are if the keyring has a passphrase.
    #[cfg(feature = "keyring")]
    pub(crate) fn sealing_files(self, seals_files: bool) -> Self {
        Self { seals_files, ..self }
    }

    /// Encrypts the content of the file `name`, if encryption is on, so that it does not reveal the
    /// persona without the keyring.
    ///
    /// # Errors
    /// [`NoEntropy`].
    pub(crate) fn seal_file(&self, name: &str, text: String) -> Result<String, NoEntropy> {
        if !self.seals_files {
            return Ok(text);
        }
        let mut bytes = text.into_bytes();
        let mut nonce = [0; NONCE_LEN];
        // Not from `entropy`, whose buffer a forked child shares.
        let sealed = SystemRandom::new().fill(&mut nonce).and_then(|()| {
            let nonce = Nonce::assume_unique_for_key(nonce);
            self.file_key()?.seal_in_place_append_tag(nonce, Aad::from(name), &mut bytes)
        });
        sealed.map_err(|Unspecified| NoEntropy)?;
        bytes.extend_from_slice(&nonce);
        Ok(format!("{SEALED}{}\n", BASE64URL_NOPAD.encode(&bytes)))
    }

    /// Reverses [`Identity::seal_file`]. Returns `None` if the file belongs to another persona or
    /// was modified.
    pub(crate) fn open_file(&self, name: &str, text: String) -> Option<String> {
        let Some(sealed) = text.strip_prefix(SEALED) else { return Some(text) };
        let mut bytes = BASE64URL_NOPAD.decode(sealed.trim_end().as_bytes()).ok()?;
        let (_, nonce) = bytes.split_last_chunk::<NONCE_LEN>()?;
        let nonce = Nonce::assume_unique_for_key(*nonce);
        bytes.truncate(bytes.len() - NONCE_LEN);
        let opened =
            self.file_key().ok()?.open_in_place(nonce, Aad::from(name), &mut bytes).ok()?;
        String::from_utf8(opened.to_vec()).ok()
    }

    fn file_key(&self) -> Result<LessSafeKey, Unspecified> {
        UnboundKey::new(&AES_256_GCM, hmac::sign(&self.names, FILE_KEY).as_ref())
            .map(LessSafeKey::new)
    }

    /// Signs `lines` as an audit report: a signed note under this identity's DID.
    ///
    /// # Errors
    /// [`VerifierKeyError`] if the key is invalid, which an identity's key never is.
    #[cfg(not(target_arch = "wasm32"))]
    pub fn sign_report(&self, lines: &str) -> Result<String, VerifierKeyError> {
        cmtp_codec::audit::sign_report(lines, self.key().ok_or(VerifierKeyError::Form)?)
    }

    /// Signs a claim about responses that this identity has received.
    pub fn sign_claim(&self, claim: &mut cmtp_codec::claim::Claim) {
        if let Some(key) = self.key() {
            claim.sign(key);
        }
    }

    /// Returns the commitment to this identity's recovery key, if any.
    pub const fn recovery(&self) -> Option<RecoveryCommitment> {
        self.recovery
    }

    /// Sets the commitment to this identity's recovery key.
    #[must_use]
    pub fn committed(self, recovery: RecoveryCommitment) -> Self {
        Self { recovery: Some(recovery), ..self }
    }

    /// Returns the private key, unless it is external.
    pub(crate) const fn key(&self) -> Option<&Arc<SigningKey>> {
        match &self.key {
            Key::Local(key) => Some(key),
            Key::External(_) => None,
        }
    }

    /// Signs `payload` for `usage`. Keep the result for retries: an external key may not give it again.
    pub(crate) fn sign<'a>(
        &'a self,
        usage: &'a str,
        payload: &'a [u8],
    ) -> impl Future<Output = Result<Signature, NotSigned>> + 'a {
        self.key.sign(usage, payload)
    }
}

/// Creates an identity whose private key is outside of this process, such as one of WebCrypto.
///
/// `sign` returns the Ed25519 signature of its argument, or `None` if it fails. `secret` is random, and is stored
/// with the key. It takes the seed's place in deriving file names and salts.
///
/// The identity logs in and makes calls. It can't sign where nothing is awaited: in
/// [`Request::prepare`](crate::Request::prepare), reports, claims, services and duplex input.
pub fn external_identity<F>(
    public: PublicKey,
    secret: &[u8; 32],
    sign: impl Fn(Vec<u8>) -> F + Send + Sync + 'static,
) -> Identity
where
    F: Future<Output = Option<Signature>> + Send + 'static,
{
    Identity::new(public, Key::External(Box::new(move |message| Box::pin(sign(message)))), secret)
}

/// Returns the private key of `identity`, with which a door signs the input of a duplex call.
/// Returns `None` if the key is external.
pub fn signing_key(identity: &Identity) -> Option<&SigningKey> {
    identity.key().map(Arc::as_ref)
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Identity").field("did", &self.did).finish()
    }
}

/// An error from creating an [`Identity`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum IdentityError {
    /// Random number generation or key generation failed.
    #[error("failed to create a key: {0}")]
    Crypto(#[from] SignatureError),
}

/// Domain separator for file names.
const FILE_NAMES: &[u8] = b"cmtp/0 file names";
/// Domain separator for the salts of repeatable requests.
pub(crate) const REPEATED: &[u8] = b"cmtp/0 repeated request";
const FILE_KEY: &[u8] = b"cmtp/0 file key";
/// Prefix of an encrypted file.
const SEALED: &str = "cmtp-sealed-v1 ";

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn file_names_differ_by_persona_and_purpose() {
        // [IDY-8]
        let (one, other) = ([1; 32], [2; 32]);
        let name = |seed, what: &[&[u8]]| Identity::from_seed(seed).unwrap().file_name(what);
        let first = name(&one, &[b"log", b"node"]);
        assert_eq!(first, name(&one, &[b"log", b"node"]));
        assert_eq!((first.len(), first.to_ascii_lowercase()), (32, first.clone()));
        assert_ne!(first, name(&other, &[b"log", b"node"]));
        assert_ne!(first, name(&one, &[b"logn", b"ode"]));
        assert_ne!(first, name(&one, &[b"log"]));
        assert!(!format!("{:?}", Identity::from_seed(&one).unwrap()).contains("names"));
    }

    #[test]
    fn a_sealed_file_is_read_by_its_persona_under_its_own_name() {
        // [IDY-8]
        let persona = |seed| Identity::from_seed(&[seed; 32]).unwrap();
        let text = "did:key:z6Mk".to_owned();
        let plain = persona(1).seal_file("a", text.clone()).unwrap();
        assert_eq!(plain, text);
        let sealed = persona(1).sealing_files(true).seal_file("a", text.clone()).unwrap();
        assert!(!sealed.contains("did:"), "{sealed}");
        // Decryption works whether or not the keyring still has a passphrase.
        assert_eq!(persona(1).open_file("a", sealed.clone()), Some(text.clone()));
        assert_eq!(persona(1).open_file("a", plain), Some(text));
        assert_eq!(persona(2).open_file("a", sealed.clone()), None);
        assert_eq!(persona(1).open_file("b", sealed.clone()), None);
        for length in SEALED.len()..sealed.len() - 1 {
            assert_eq!(persona(1).open_file("a", sealed[..length].to_owned()), None, "{length}");
        }
    }
}
