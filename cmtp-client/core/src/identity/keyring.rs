//! A user's personas and the root secret that derives them. See `cmtp-spec/spec/21-identities.md`.

mod error;
mod file;
mod form;
mod name;
mod passphrase;
mod persona_keys;
pub mod sealed;
mod service_account;

use std::io;
use std::path::Path;

use cmtp_base::entropy::NoEntropy;
use cmtp_base::files::{Existing, write_whole};
use cmtp_codec::{Digest, PublicKey, RecoveryCommitment, Revocation, Root, SigningKey};
pub use error::KeyringError;
use form::{Imported, KeyringFile, Source};
pub use name::{PersonaName, PersonaNameError};
pub use passphrase::Passphrase;
pub use persona_keys::PersonaKeys;
use zeroize::Zeroizing;

use crate::home::Home;
use crate::identity::Identity;

/// All personas of a user, stored in the `identity` file of a home directory with an optional
/// passphrase.
///
/// Changes are written only by [`Keyring::save`].
///
/// ```
/// # mod cmtp_client { pub use {cmtp_base::files::Existing, cmtp_client_core::*}; }
/// use cmtp_client::{Existing, Home, Keyring, Passphrase};
///
/// # let directory = tempfile::tempdir()?;
/// let home = Home::new(directory.path());
/// let mut keyring = Keyring::create(&home, None, Existing::Keep)?;
/// keyring.add("work".parse()?)?;
/// keyring.save(&home)?;
///
/// let keyring = Keyring::load(&home, Passphrase::from_env)?.ok_or("no identity")?;
/// let work = keyring.identity(Some("work"))?;
/// assert_ne!(work.did(), keyring.identity(None)?.did());
/// // The recovery words restore the same personas on any device.
/// let again = Keyring::restore(&keyring.words()?, 2)?;
/// assert_eq!(again.personas()[1].did(), work.did());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct Keyring {
    root: Option<Root>,
    /// Never empty.
    personas: Vec<Persona>,
    default: usize,
    passphrase: Option<Passphrase>,
    /// Digest of the file when it was last read or written.
    seen: Option<Digest>,
}

/// One persona of a [`Keyring`].
#[derive(Clone, Debug)]
pub struct Persona {
    name: PersonaName,
    did: PublicKey,
    commitment: Option<RecoveryCommitment>,
    source: Source,
}

impl Persona {
    /// Returns the persona's local name.
    pub const fn name(&self) -> &PersonaName {
        &self.name
    }

    /// Returns the persona's public identity.
    pub const fn did(&self) -> PublicKey {
        self.did
    }

    /// Returns the persona's derivation number under the root, or `None` if it was imported.
    pub const fn number(&self) -> Option<u32> {
        match self.source {
            Source::Derived(number) => Some(number),
            Source::Imported(_) => None,
        }
    }

    /// Returns the commitment to the persona's recovery key, if it is known.
    pub const fn commitment(&self) -> Option<RecoveryCommitment> {
        self.commitment
    }
}

impl Identity {
    /// Loads the default persona from `home`. Returns `None` if there is no keyring.
    ///
    /// An encrypted file is opened with `CMTP_PASSPHRASE`.
    ///
    /// # Errors
    /// As [`Keyring::load`].
    pub fn load(home: &Home) -> Result<Option<Self>, KeyringError> {
        let loaded = Keyring::load(home, Passphrase::from_env)?;
        loaded.map(|keyring| keyring.identity(None)).transpose()
    }
}

impl Keyring {
    /// Generates a new root and its first persona, `main`, without storing them.
    ///
    /// # Errors
    /// [`KeyringError::NoEntropy`], [`KeyringError::Crypto`].
    pub fn generate() -> Result<Self, KeyringError> {
        let mut bytes = Zeroizing::new([0; 32]);
        // [IDY-1] A root MUST be 32 unpredictable bytes from a cryptographic generator.
        aws_lc_rs::rand::fill(&mut *bytes).map_err(|aws_lc_rs::error::Unspecified| NoEntropy)?;
        Self::of_root(Root::new(*bytes), 1)
    }

    /// Restores a root from its 24 words, without storing it.
    ///
    /// Derives the first `count` personas, and at least one: `main`, `persona-1` and so on.
    ///
    /// # Errors
    /// [`KeyringError::Words`], [`KeyringError::TooMany`].
    pub fn restore(words: &str, count: u32) -> Result<Self, KeyringError> {
        Self::of_root(Root::from_words(words)?, count)
    }

    /// Generates a keyring and stores it in `home`. [`Existing::Replace`] destroys any existing
    /// keyring.
    ///
    /// # Errors
    /// As [`Keyring::keep`].
    pub fn create(
        home: &Home,
        passphrase: Option<Passphrase>,
        existing: Existing,
    ) -> Result<Self, KeyringError> {
        let mut keyring = Self::generate()?;
        keyring.protect(passphrase);
        keyring.keep(home, existing)?;
        Ok(keyring)
    }

    /// Loads the keyring from `home`. Returns `None` if there is none.
    ///
    /// `passphrase` is called with the file's path, and only if the file is encrypted.
    ///
    /// # Errors
    /// [`KeyringError::Exposed`] if other users can read the file,
    /// [`KeyringError::WrongPassphrase`], [`KeyringError::TooMuchWork`],
    /// [`KeyringError::Malformed`], [`KeyringError::Io`], or the error from `passphrase`.
    pub fn load(
        home: &Home,
        passphrase: impl FnOnce(&Path) -> Result<Passphrase, KeyringError>,
    ) -> Result<Option<Self>, KeyringError> {
        let path = home.file(FILE);
        let Some(bytes) = file::read(&path)? else { return Ok(None) };
        let seen = Some(Digest::of(&bytes));
        let (text, passphrase) = file::open(&path, bytes, passphrase)?;
        let malformed = |what| KeyringError::Malformed { path: path.clone(), what };
        let KeyringFile { root, personas, default } =
            KeyringFile::parse(&text).map_err(malformed)?;
        let mut read = Self { root, personas: Vec::new(), default: 0, passphrase, seen };
        for (name, source) in personas {
            match read.push(name, source) {
                Err(
                    error @ (KeyringError::NameTaken { .. }
                    | KeyringError::Known { .. }
                    | KeyringError::TooMany { .. }),
                ) => return Err(malformed(error.to_string())),
                pushed => pushed?,
            };
        }
        let index = read.personas.iter().position(|persona| persona.name == default);
        let missing = || malformed(format!("the default persona {default} is not in the file"));
        read.default = index.ok_or_else(missing)?;
        Ok(Some(read))
    }

    /// Stores the keyring in `home`. [`Existing::Replace`] destroys any existing keyring.
    ///
    /// # Errors
    /// [`KeyringError::Exists`] if there is a keyring and `existing` is [`Existing::Keep`], or
    /// [`KeyringError::Io`].
    pub fn keep(&mut self, home: &Home, existing: Existing) -> Result<(), KeyringError> {
        let path = home.file(FILE);
        let bytes = file::seal(&path, &self.to_form().to_text(), self.passphrase.as_ref())?;
        let io = |source| KeyringError::Io { path: path.clone(), source };
        // Done separately, because a home path that is a file also fails with `AlreadyExists`.
        home.create().map_err(io)?;
        // Without the lock, a concurrent `save` could overwrite the new keyring with the old one.
        let _lock = home.lock().map_err(io)?;
        home.sweep().map_err(io)?;
        match write_whole(&path, &bytes, existing) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                Err(KeyringError::Exists { path })
            }
            written => {
                written.map_err(io)?;
                self.seen = Some(Digest::of(&bytes));
                Ok(())
            }
        }
    }

    /// Writes the changes made since [`Keyring::load`] or [`Keyring::keep`].
    ///
    /// # Errors
    /// [`KeyringError::Changed`] if another process modified the file in the meantime, or
    /// [`KeyringError::Io`].
    pub fn save(&mut self, home: &Home) -> Result<(), KeyringError> {
        let path = home.file(FILE);
        let bytes = file::seal(&path, &self.to_form().to_text(), self.passphrase.as_ref())?;
        let io = |source| KeyringError::Io { path: path.clone(), source };
        let _lock = home.lock().map_err(io)?;
        if file::read(&path)?.map(|bytes| Digest::of(&bytes)) != self.seen {
            return Err(KeyringError::Changed { path });
        }
        home.sweep().map_err(io)?;
        write_whole(&path, &bytes, Existing::Replace).map_err(io)?;
        self.seen = Some(Digest::of(&bytes));
        Ok(())
    }

    /// Sets the passphrase for the next write of the file. `None` turns encryption off.
    pub fn protect(&mut self, passphrase: Option<Passphrase>) {
        self.passphrase = passphrase;
    }

    /// Returns whether the file is written encrypted.
    pub const fn is_protected(&self) -> bool {
        self.passphrase.is_some()
    }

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

    /// Makes the named persona the default.
    ///
    /// # Errors
    /// [`KeyringError::NoSuchPersona`].
    pub fn set_default(&mut self, name: &str) -> Result<(), KeyringError> {
        self.default = self.index_of(Some(name))?;
        Ok(())
    }

    /// Derives the next persona.
    ///
    /// # Errors
    /// [`KeyringError::NoRoot`], [`KeyringError::NameTaken`], [`KeyringError::TooMany`].
    pub fn add(&mut self, name: PersonaName) -> Result<&Persona, KeyringError> {
        let last = self.personas.iter().filter_map(Persona::number).max();
        let next = last.map_or(0, |last| last.saturating_add(1));
        if self.root.is_none() {
            return Err(KeyringError::NoRoot);
        }
        self.push(name, Source::Derived(next))
    }

    /// Exports one persona's secret key for another device. Returns the file content, encrypted if
    /// `passphrase` is set.
    ///
    /// # Errors
    /// [`KeyringError::NoSuchPersona`], [`KeyringError::Crypto`].
    pub fn export(
        &self,
        name: &str,
        passphrase: Option<&Passphrase>,
    ) -> Result<Zeroizing<Vec<u8>>, KeyringError> {
        let persona = self.persona(Some(name))?;
        let commitment = persona.commitment;
        let imported = Imported { seed: self.seed(&persona.source)?, commitment };
        file::seal(Path::new(name), &form::exported(&persona.name, &imported), passphrase)
    }

    /// Imports a persona from a file made by [`Keyring::export`]. `name` overrides its stored name.
    ///
    /// # Errors
    /// The errors of [`Keyring::load`] for that file, [`KeyringError::NameTaken`],
    /// [`KeyringError::Known`] or [`KeyringError::TooMany`].
    pub fn import(
        &mut self,
        path: &Path,
        name: Option<PersonaName>,
        passphrase: impl FnOnce(&Path) -> Result<Passphrase, KeyringError>,
    ) -> Result<&Persona, KeyringError> {
        let (own_name, imported) = read_exported(path, passphrase)?;
        self.push(name.unwrap_or(own_name), Source::Imported(imported))
    }

    /// Creates a keyring with only an imported persona, without storing it. See
    /// [`Keyring::import`].
    ///
    /// # Errors
    /// As [`Keyring::import`].
    pub fn from_exported(
        path: &Path,
        name: Option<PersonaName>,
        passphrase: impl FnOnce(&Path) -> Result<Passphrase, KeyringError>,
    ) -> Result<Self, KeyringError> {
        let mut keyring = Self::empty(None);
        keyring.import(path, name, passphrase)?;
        Ok(keyring)
    }

    /// Returns the [`Identity`] of the named persona, or of the default persona for `None`.
    ///
    /// # Errors
    /// [`KeyringError::NoSuchPersona`], [`KeyringError::Crypto`].
    pub fn identity(&self, name: Option<&str>) -> Result<Identity, KeyringError> {
        let persona = self.persona(name)?;
        let identity = Identity::from_seed(&*self.seed(&persona.source)?)?;
        let identity = identity.sealing_files(self.is_protected());
        match (&self.root, persona.number()) {
            (Some(root), Some(number)) => {
                let recovery = root.recovery(number)?.public();
                Ok(identity.committed(RecoveryCommitment::to(&recovery)))
            }
            _ => Ok(identity),
        }
    }

    /// Returns the personas' signing keys without the root.
    ///
    /// # Errors
    /// [`KeyringError::Crypto`].
    pub fn persona_keys(&self) -> Result<PersonaKeys, KeyringError> {
        let seeds = self.personas.iter().map(|persona| self.seed(&persona.source));
        Ok(PersonaKeys {
            seeds: seeds.collect::<Result<_, _>>()?,
            personas: self.personas.clone(),
            default: self.default,
            seals_files: self.is_protected(),
            file: self.seen,
        })
    }

    /// Returns the recovery key of a persona.
    ///
    /// # Errors
    /// [`KeyringError::NoSuchPersona`], or [`KeyringError::NoRecovery`] if the persona was
    /// imported.
    pub fn recovery(&self, name: &str) -> Result<SigningKey, KeyringError> {
        let persona = self.persona(Some(name))?;
        match (&self.root, persona.number()) {
            (Some(root), Some(number)) => Ok(root.recovery(number)?),
            _ => Err(KeyringError::NoRecovery { name: persona.name.clone() }),
        }
    }

    /// Signs a revocation of everything granted to a persona before `not_before`, in microseconds
    /// since 1970.
    ///
    /// # Errors
    /// As [`Keyring::recovery`].
    pub fn revoke(&self, name: &str, not_before: u64) -> Result<Revocation, KeyringError> {
        let persona = self.persona(Some(name))?.did;
        Ok(Revocation::sign(persona, not_before, &self.recovery(name)?)?)
    }

    /// Returns the root as 24 recovery words. Anyone who has them controls every current and future
    /// persona of this root.
    ///
    /// # Errors
    /// [`KeyringError::NoRoot`].
    pub fn words(&self) -> Result<Zeroizing<String>, KeyringError> {
        self.root.as_ref().map(Root::to_words).ok_or(KeyringError::NoRoot)
    }

    fn of_root(root: Root, count: u32) -> Result<Self, KeyringError> {
        let mut keyring = Self::empty(Some(root));
        for number in 0..count.max(1) {
            keyring.push(PersonaName::restored(number), Source::Derived(number))?;
        }
        Ok(keyring)
    }

    const fn empty(root: Option<Root>) -> Self {
        Self { root, personas: Vec::new(), default: 0, passphrase: None, seen: None }
    }

    /// Adds a persona. Names and keys must be unique.
    fn push(&mut self, name: PersonaName, source: Source) -> Result<&Persona, KeyringError> {
        if self.personas.len() >= PERSONAS_MAX as usize {
            return Err(KeyringError::TooMany { most: PERSONAS_MAX });
        }
        if self.personas.iter().any(|persona| persona.name == name) {
            return Err(KeyringError::NameTaken { name });
        }
        let did = SigningKey::from_seed(&*self.seed(&source)?)?.public();
        if let Some(known) = self.personas.iter().find(|persona| persona.did == did) {
            return Err(KeyringError::Known { name: known.name.clone() });
        }
        let commitment = match (&source, &self.root) {
            (Source::Derived(number), Some(root)) => {
                Some(RecoveryCommitment::to(&root.recovery(*number)?.public()))
            }
            (Source::Derived(_), None) => return Err(KeyringError::NoRoot),
            (Source::Imported(imported), _) => imported.commitment,
        };
        self.personas.push(Persona { name, did, commitment, source });
        Ok(&self.personas[self.personas.len() - 1])
    }

    fn seed(&self, source: &Source) -> Result<Zeroizing<[u8; 32]>, KeyringError> {
        match (source, &self.root) {
            (Source::Derived(number), Some(root)) => Ok(root.persona_seed(*number)?),
            (Source::Derived(_), None) => Err(KeyringError::NoRoot),
            (Source::Imported(imported), _) => Ok(imported.seed.clone()),
        }
    }

    fn index_of(&self, name: Option<&str>) -> Result<usize, KeyringError> {
        name.map_or(Ok(self.default), |name| index_of(&self.personas, name))
    }

    fn to_form(&self) -> KeyringFile {
        let root = self.root.as_ref().map(|root| Root::new(*root.bytes()));
        let entry = |persona: &Persona| (persona.name.clone(), persona.source.clone());
        let default = self.personas[self.default].name.clone();
        KeyringFile { root, personas: self.personas.iter().map(entry).collect(), default }
    }
}

fn index_of(personas: &[Persona], name: &str) -> Result<usize, KeyringError> {
    let index = personas.iter().position(|persona| persona.name.as_str() == name);
    index.ok_or_else(|| KeyringError::NoSuchPersona { name: name.to_owned() })
}

fn read_exported(
    path: &Path,
    passphrase: impl FnOnce(&Path) -> Result<Passphrase, KeyringError>,
) -> Result<(PersonaName, Imported), KeyringError> {
    let file = |source| KeyringError::File { path: path.to_owned(), source };
    let bytes = match file::read(path) {
        Err(KeyringError::Io { source, .. }) => return Err(file(source)),
        read => {
            read?.ok_or_else(|| file(io::Error::new(io::ErrorKind::NotFound, "no such file")))?
        }
    };
    let (text, _) = file::open(path, bytes, passphrase)?;
    let malformed = |what| KeyringError::Malformed { path: path.to_owned(), what };
    form::parse_exported(&text).map_err(malformed)
}

const FILE: &str = "identity";
/// Maximum number of personas, so that the file stays small enough to read at once.
const PERSONAS_MAX: u32 = 1000;

#[cfg(test)]
mod tests;
