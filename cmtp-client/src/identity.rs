//! Who calls: one Ed25519 key, of a persona that is kept or made for one process.

#[cfg(feature = "keyring")]
pub(crate) mod keyring;
pub(crate) mod token;

use std::fmt;

use aws_lc_rs::aead::{AES_256_GCM, Aad, NONCE_LEN, Nonce, RandomizedNonceKey};
use aws_lc_rs::error::Unspecified;
use aws_lc_rs::{hmac, rand};
use cmtp_base::entropy::NoEntropy;
use cmtp_codec::log::VerifierKeyError;
use cmtp_codec::{PublicKey, RecoveryCommitment, SignatureError, SigningKey};
use data_encoding::{BASE64URL_NOPAD, HEXLOWER};
use zeroize::Zeroizing;

/// Who calls: one persona. Origins are signed with its key, and tokens are for its DID. A `Keyring` has all of a person.
///
/// ```
/// use cmtp_client::Identity;
///
/// let identity = Identity::ephemeral()?;
/// assert!(identity.is_ephemeral());
/// assert!(identity.did().to_string().starts_with("did:key:z6Mk"));
/// # Ok::<(), cmtp_client::IdentityError>(())
/// ```
pub struct Identity {
    key: SigningKey,
    /// Names files, and seals them.
    names: hmac::Key,
    seals_files: bool,
    recovery: Option<RecoveryCommitment>,
    ephemeral: bool,
}

impl Identity {
    /// An identity that nobody keeps: it names a caller for as long as the process lives.
    ///
    /// # Errors
    /// [`IdentityError::Crypto`] where the system has no randomness.
    pub fn ephemeral() -> Result<Self, IdentityError> {
        let mut seed = Zeroizing::new([0; 32]);
        // The library has one error for everything; without randomness there is no key.
        let filled = rand::fill(&mut *seed);
        filled.map_err(|Unspecified| SignatureError::Mismatch)?;
        Ok(Self { ephemeral: true, ..Self::from_seed(&seed)? })
    }

    /// The identity with this 32-byte seed (RFC 8032 section 5.1.5).
    ///
    /// # Errors
    /// [`IdentityError::Crypto`] where the crypto library refuses the seed.
    pub fn from_seed(seed: &[u8; 32]) -> Result<Self, IdentityError> {
        let names = hmac::Key::new(hmac::HMAC_SHA256, seed);
        let key = SigningKey::from_seed(seed)?;
        let (recovery, seals_files, ephemeral) = (None, false, false);
        Ok(Self { key, names, seals_files, recovery, ephemeral })
    }

    /// Who it is.
    pub const fn did(&self) -> PublicKey {
        self.key.public()
    }

    /// Whether nobody keeps it.
    pub const fn is_ephemeral(&self) -> bool {
        self.ephemeral
    }

    /// A file name for what is kept of `what` for this persona: 32 hexadecimal digits, always the same.
    ///
    /// `what` begins with the purpose, so that two purposes never share a file.
    pub fn file_name(&self, what: &[&[u8]]) -> String {
        // [IDY-8] Files that it keeps for a persona MUST have names that tell nobody whose they are.
        HEXLOWER.encode(&self.derive(FILE_NAMES, what))
    }

    /// 16 bytes that are always the same for `purpose` and `parts`, and that nobody without the key can tell from random ones.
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

    /// The same, whose files are sealed: where the identity itself is kept under a passphrase.
    #[cfg(feature = "keyring")]
    pub(crate) fn sealing_files(self, seals_files: bool) -> Self {
        Self { seals_files, ..self }
    }

    /// What a file of this name is to hold, so that it tells whose it is to nobody without the file of identities.
    ///
    /// # Errors
    /// [`NoEntropy`].
    pub(crate) fn seal_file(&self, name: &str, text: String) -> Result<String, NoEntropy> {
        if !self.seals_files {
            return Ok(text);
        }
        let mut bytes = text.into_bytes();
        let sealed = self
            .file_key()
            .and_then(|key| key.seal_in_place_append_tag(Aad::from(name), &mut bytes));
        let nonce = sealed.map_err(|Unspecified| NoEntropy)?;
        bytes.extend_from_slice(nonce.as_ref());
        Ok(format!("{SEALED}{}\n", BASE64URL_NOPAD.encode(&bytes)))
    }

    /// What [`Identity::seal_file`] was given for the file of this name; `None` where it is another's, or was changed.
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

    fn file_key(&self) -> Result<RandomizedNonceKey, Unspecified> {
        RandomizedNonceKey::new(&AES_256_GCM, hmac::sign(&self.names, FILE_KEY).as_ref())
    }

    /// Signs a report of an audit: a note of `lines`, under this identity's DID.
    ///
    /// # Errors
    /// [`VerifierKeyError`]; an identity's key is a good one.
    pub fn sign_report(&self, lines: &str) -> Result<String, VerifierKeyError> {
        cmtp_codec::audit::sign_report(lines, &self.key)
    }

    /// Its commitment to a recovery key, where it has one.
    pub const fn recovery(&self) -> Option<RecoveryCommitment> {
        self.recovery
    }

    /// The same with a commitment to its recovery key.
    #[must_use]
    pub fn committed(self, recovery: RecoveryCommitment) -> Self {
        Self { recovery: Some(recovery), ..self }
    }

    pub(crate) const fn key(&self) -> &SigningKey {
        &self.key
    }
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { key, ephemeral, .. } = self;
        f.debug_struct("Identity").field("key", key).field("ephemeral", ephemeral).finish()
    }
}

/// Why there is no identity.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum IdentityError {
    /// No randomness, or no key.
    #[error("no key can be made: {0}")]
    Crypto(#[from] SignatureError),
}

/// What makes a seed name files and nothing else.
const FILE_NAMES: &[u8] = b"cmtp/0 file names";
/// What makes a seed salt requests that are made twice.
pub(crate) const REPEATED: &[u8] = b"cmtp/0 repeated request";
const FILE_KEY: &[u8] = b"cmtp/0 file key";
/// First word of a file that is sealed.
const SEALED: &str = "cmtp-sealed-v1 ";

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn a_file_name_is_one_persona_s_and_one_purpose_s() {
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
        assert!(!sealed.contains("did"), "{sealed}");
        // Whether the identity is under a passphrase now matters not.
        assert_eq!(persona(1).open_file("a", sealed.clone()), Some(text.clone()));
        assert_eq!(persona(1).open_file("a", plain), Some(text));
        assert_eq!(persona(2).open_file("a", sealed.clone()), None);
        assert_eq!(persona(1).open_file("b", sealed.clone()), None);
        for length in SEALED.len()..sealed.len() - 1 {
            assert_eq!(persona(1).open_file("a", sealed[..length].to_owned()), None, "{length}");
        }
    }
}
