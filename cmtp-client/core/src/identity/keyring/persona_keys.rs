//! The signing keys of a user's personas, without the root.

use std::fmt;

use aws_lc_rs::aead::{AES_256_GCM, Aad, NONCE_LEN, Nonce, RandomizedNonceKey};
use aws_lc_rs::error::Unspecified;
use aws_lc_rs::hmac;
use cmtp_base::entropy::NoEntropy;
use cmtp_codec::{Digest, RecoveryCommitment, SigningKey};
use data_encoding::HEXLOWER;
use zeroize::Zeroizing;

use crate::home::Home;
use crate::identity::Identity;
use crate::identity::keyring::error::KeyringError;
use crate::identity::keyring::form::{self, Imported, Source};
use crate::identity::keyring::{FILE, Persona, file, index_of};

/// The signing keys of a [`Keyring`](crate::Keyring)'s personas. They can't recover the root,
/// revoke a persona or be saved as a keyring.
///
/// A program can cache them in memory in encrypted form, to avoid a passphrase prompt for each
/// call.
///
/// ```
/// # mod cmtp_client { pub use {cmtp_base::files::Existing, cmtp_client_core::*}; }
/// use cmtp_client::{Existing, Home, Keyring, Passphrase, PersonaKeys};
///
/// # let directory = tempfile::tempdir()?;
/// let home = Home::new(directory.path());
/// let keyring = Keyring::create(&home, Passphrase::new("open sesame".into()), Existing::Keep)?;
/// let sealed = keyring.persona_keys()?.seal()?.ok_or("the file is not encrypted")?;
///
/// let keys = PersonaKeys::open(&home, &sealed)?.ok_or("the file was changed since")?;
/// assert_eq!(keys.identity(None)?.did(), keyring.identity(None)?.did());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct PersonaKeys {
    pub(crate) personas: Vec<Persona>,
    /// In the same order as `personas`.
    pub(crate) seeds: Vec<Zeroizing<[u8; 32]>>,
    pub(crate) default: usize,
    pub(crate) seals_files: bool,
    /// Digest of the keyring file, or `None` if the keyring was never stored.
    pub(crate) file: Option<Digest>,
}

impl PersonaKeys {
    /// Returns the personas in the order in which they were added.
    pub fn personas(&self) -> &[Persona] {
        &self.personas
    }

    /// Returns the named persona, or the default persona for `None`.
    ///
    /// # Errors
    /// [`KeyringError::NoSuchPersona`].
    pub fn persona(&self, name: Option<&str>) -> Result<&Persona, KeyringError> {
        Ok(&self.personas[self.index_of(name)?])
    }

    /// Returns whether `persona` is the default.
    pub fn is_default(&self, persona: &Persona) -> bool {
        self.personas[self.default].name == persona.name
    }

    /// Returns the [`Identity`] of the named persona, or of the default persona for `None`.
    ///
    /// # Errors
    /// [`KeyringError::NoSuchPersona`], [`KeyringError::Identity`].
    pub fn identity(&self, name: Option<&str>) -> Result<Identity, KeyringError> {
        let index = self.index_of(name)?;
        let identity = Identity::from_seed(&self.seeds[index])?.sealing_files(self.seals_files);
        let persona = &self.personas[index];
        // Only the device with the root sends the commitment, so an imported persona has none.
        Ok(match persona.commitment.filter(|_| persona.number().is_some()) {
            Some(commitment) => identity.committed(commitment),
            None => identity,
        })
    }

    /// Encrypts the keys so that only the current, unmodified keyring file can decrypt them.
    ///
    /// Returns `None` if that file is not encrypted, because it then needs no passphrase.
    ///
    /// # Errors
    /// [`KeyringError::NoEntropy`].
    pub fn seal(&self) -> Result<Option<Vec<u8>>, KeyringError> {
        let Some(file) = self.file.filter(|_| self.seals_files) else { return Ok(None) };
        let mut bytes = Zeroizing::new(Vec::with_capacity(self.buffer_size()));
        bytes.extend_from_slice(self.to_text().as_bytes());
        let sealed = sealing_key(&file)
            .and_then(|key| key.seal_in_place_append_tag(Aad::empty(), &mut *bytes));
        let nonce = sealed.map_err(|Unspecified| NoEntropy)?;
        bytes.extend_from_slice(nonce.as_ref());
        Ok(Some(std::mem::take(&mut *bytes)))
    }

    /// Decrypts the output of [`PersonaKeys::seal`]. Returns `None` if the keyring file was
    /// removed, replaced or modified.
    ///
    /// # Errors
    /// [`KeyringError::Exposed`] if other users can read the file. [`KeyringError::Io`] if it can't
    /// be read.
    pub fn open(home: &Home, sealed: &[u8]) -> Result<Option<Self>, KeyringError> {
        let Some(bytes) = file::read(&home.file(FILE))? else { return Ok(None) };
        Ok(Self::unseal(Digest::of(&bytes), sealed))
    }

    fn unseal(file: Digest, sealed: &[u8]) -> Option<Self> {
        let (sealed, nonce) = sealed.split_last_chunk::<NONCE_LEN>()?;
        let mut bytes = Zeroizing::new(sealed.to_vec());
        let key = sealing_key(&file).ok()?;
        let text =
            key.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::empty(), &mut bytes);
        Self::parse(file, std::str::from_utf8(text.ok()?).ok()?)
    }

    /// Formats one line `NUMBER SEED COMMITMENT NAME` per persona, with `-` for a missing value.
    /// The last line is the default persona's name.
    fn to_text(&self) -> Zeroizing<String> {
        let mut text = Zeroizing::new(String::with_capacity(self.buffer_size()));
        for (persona, seed) in self.personas.iter().zip(&self.seeds) {
            let or_none = |word: Option<String>| word.unwrap_or_else(|| "-".to_owned());
            let number = or_none(persona.number().map(|number| number.to_string()));
            let seed = Zeroizing::new(HEXLOWER.encode(&**seed));
            let commitment = or_none(persona.commitment.map(|it| HEXLOWER.encode(&it.0)));
            form::push(&mut text, &[&number, &seed, &commitment, persona.name.as_str()]);
        }
        text.push_str(self.personas[self.default].name.as_str());
        text
    }

    fn parse(file: Digest, text: &str) -> Option<Self> {
        let (lines, default) = text.rsplit_once('\n')?;
        let (mut personas, mut seeds) = (Vec::new(), Vec::new());
        for line in lines.lines() {
            let mut words = line.split(' ');
            let mut word = || words.next();
            let (number, seed) = (word()?, form::hex(word()?)?);
            let commitment = match word()? {
                "-" => None,
                word => Some(RecoveryCommitment(*form::hex(word)?)),
            };
            let source = match number {
                "-" => Source::Imported(Imported { seed: seed.clone(), commitment }),
                number => Source::Derived(number.parse().ok()?),
            };
            let did = SigningKey::from_seed(&seed).ok()?.public();
            personas.push(Persona { name: word()?.parse().ok()?, did, commitment, source });
            seeds.push(seed);
        }
        let default = index_of(&personas, default).ok()?;
        Some(Self { personas, seeds, default, seals_files: true, file: Some(file) })
    }

    /// Returns a buffer size that avoids reallocation, which would leave a copy of the secrets in
    /// memory.
    fn buffer_size(&self) -> usize {
        LINE_MAX * (self.personas.len() + 1) + AES_256_GCM.tag_len() + NONCE_LEN
    }

    fn index_of(&self, name: Option<&str>) -> Result<usize, KeyringError> {
        name.map_or(Ok(self.default), |name| index_of(&self.personas, name))
    }
}

impl fmt::Debug for PersonaKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PersonaKeys").field("personas", &self.personas).finish_non_exhaustive()
    }
}

/// Derives the key from the file's digest. Every encrypted file is unique, so the key is too.
fn sealing_key(file: &Digest) -> Result<RandomizedNonceKey, Unspecified> {
    let file = hmac::Key::new(hmac::HMAC_SHA256, &file.0);
    RandomizedNonceKey::new(&AES_256_GCM, hmac::sign(&file, SEALING).as_ref())
}

/// Maximum line length: ten digits, a seed, a commitment, a 64-character name, spaces and a
/// newline.
const LINE_MAX: usize = 10 + 3 * 65 + 1;
/// Domain separator for the sealing key.
const SEALING: &[u8] = b"cmtp/0 persona keys";
