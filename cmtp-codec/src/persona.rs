//! Identity roots and the personas derived from them (`cmtp-spec/spec/21-identities.md`).

use std::fmt;

use aws_lc_rs::hkdf::{HKDF_SHA256, Salt};
use bip39::{Language, Mnemonic};
use zeroize::{Zeroize, Zeroizing};

use cmtp_spec::binding;

use crate::key::{SignatureError, SigningKey};

/// A user's 32-byte master secret, from which all personas and recovery keys are derived.
///
/// ```
/// use cmtp_codec::Root;
///
/// let root = Root::new([7; 32]);
/// let again = Root::from_words(&root.to_words())?;
/// assert_eq!(again.persona(0)?.public(), root.persona(0)?.public());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct Root(Zeroizing<[u8; 32]>);

impl Root {
    /// Creates a root from `bytes`, which must be unpredictable.
    pub fn new(bytes: [u8; 32]) -> Self {
        Self(Zeroizing::new(bytes))
    }

    /// Returns the secret bytes, for storage.
    pub fn bytes(&self) -> &[u8; 32] {
        &self.0
    }

    /// Parses the 24 words produced by [`Root::to_words`].
    ///
    /// # Errors
    /// Returns [`WordsError`], which reports positions but never the secret words.
    pub fn from_words(text: &str) -> Result<Self, WordsError> {
        // [IDY-3] A parser MUST ignore ASCII case and accept any amount of whitespace.
        let words = || text.split(WHITE_SPACE).filter(|word| !word.is_empty());
        let count = words().count();
        if count != WORDS {
            return Err(WordsError::Count { count });
        }
        let mut joined = Zeroizing::new(String::with_capacity(text.len()));
        for (at, word) in words().enumerate() {
            // `bip39` may treat more characters as whitespace than the specification does.
            if !word.bytes().all(|byte| byte.is_ascii_alphabetic()) {
                return Err(WordsError::Unknown { number: at + 1 });
            }
            joined.push_str(if at == 0 { "" } else { " " });
            joined.extend(word.chars().map(|letter| letter.to_ascii_lowercase()));
        }
        // [IDY-3] A parser MUST reject an unknown word or a wrong checksum.
        let mnemonic = Mnemonic::parse_in_normalized(Language::English, &joined);
        let mut mnemonic = mnemonic.map_err(|error| match error {
            bip39::Error::UnknownWord(at) => WordsError::Unknown { number: at + 1 },
            _ => WordsError::Checksum,
        })?;
        let (mut entropy, _length) = mnemonic.to_entropy_array();
        let mut root = Self::new([0; 32]);
        root.0.copy_from_slice(&entropy[..32]);
        entropy.zeroize();
        mnemonic.zeroize();
        Ok(root)
    }

    /// Encodes the root for backup as 24 lower-case BIP-39 words, separated by single spaces.
    pub fn to_words(&self) -> Zeroizing<String> {
        let mut text = String::new();
        // This cannot fail, because 32 bytes is a valid BIP-39 entropy length.
        if let Ok(mut mnemonic) = Mnemonic::from_entropy_in(Language::English, &*self.0) {
            text = mnemonic.words().collect::<Vec<_>>().join(" ");
            mnemonic.zeroize();
        }
        Zeroizing::new(text)
    }

    /// Derives the seed of persona `number`, which can be moved to another device without the root.
    ///
    /// # Errors
    /// Fails like [`Root::persona`].
    pub fn persona_seed(&self, number: u32) -> Result<Zeroizing<[u8; 32]>, SignatureError> {
        self.derive(binding::PERSONA_INFO, number)
    }

    /// Derives the signing key of persona `number`.
    ///
    /// # Errors
    /// Returns [`SignatureError::Mismatch`] if the crypto library fails. No seed is known to cause
    /// this.
    pub fn persona(&self, number: u32) -> Result<SigningKey, SignatureError> {
        SigningKey::from_seed(&*self.persona_seed(number)?)
    }

    /// Derives the recovery key of persona `number`.
    ///
    /// # Errors
    /// Fails like [`Root::persona`].
    pub fn recovery(&self, number: u32) -> Result<SigningKey, SignatureError> {
        SigningKey::from_seed(&*self.recovery_seed(number)?)
    }

    pub(crate) fn recovery_seed(&self, number: u32) -> Result<Zeroizing<[u8; 32]>, SignatureError> {
        self.derive(binding::RECOVERY_INFO, number)
    }

    fn derive(&self, info: &str, number: u32) -> Result<Zeroizing<[u8; 32]>, SignatureError> {
        // [IDY-2] The seed MUST be 32 bytes of HKDF-SHA-256 with salt "cmtp/0 identity", the root,
        // and info ‖ u32 n.
        let key = Salt::new(HKDF_SHA256, binding::IDENTITY_SALT.as_bytes()).extract(&*self.0);
        let mut seed = Zeroizing::new([0; 32]);
        key.expand(&[info.as_bytes(), &number.to_be_bytes()], HKDF_SHA256)
            .and_then(|okm| okm.fill(&mut *seed))
            // The library's error has no detail, and 32 bytes is well within HKDF's limit.
            .map_err(|aws_lc_rs::error::Unspecified| SignatureError::Mismatch)?;
        Ok(seed)
    }
}

impl fmt::Debug for Root {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Root(…)")
    }
}

/// An error from parsing recovery words.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WordsError {
    /// The number of words is wrong.
    #[error("expected {WORDS} recovery words, found {count}")]
    Count {
        /// The number of words found.
        count: usize,
    },
    /// A word is not in the BIP-39 list.
    #[error("word {number} is not in the English BIP-39 word list; check its spelling")]
    Unknown {
        /// The word's position, starting at 1.
        number: usize,
    },
    /// The checksum is wrong.
    #[error("the recovery words have a wrong checksum; check for a wrong word or swapped words")]
    Checksum,
}

const WORDS: usize = 24;
const WHITE_SPACE: [char; 4] = [' ', '\t', '\n', '\r'];

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn debug_and_errors_reveal_no_secret() {
        let root = Root::new([7; 32]);
        assert_eq!(format!("{root:?}"), "Root(…)");
        let words = root.to_words();
        let mistyped = words.replacen(words.split(' ').next().unwrap(), "sesame", 1);
        let error = Root::from_words(&mistyped).unwrap_err();
        assert_eq!(error, WordsError::Unknown { number: 1 });
        assert!(!error.to_string().contains("sesame"));
    }
}
