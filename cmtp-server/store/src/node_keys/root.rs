//! The root key, stored in the data directory or exported to an offline file.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use age::secrecy::SecretString;
use aws_lc_rs::hmac;
use cmtp_base::files::{Existing, write_whole};
use cmtp_client_core::{Identity, sealed};
use cmtp_codec::{PublicKey, SignatureError, SigningKey};
use data_encoding::HEXLOWER_PERMISSIVE;

use crate::node_keys::Seed;
use crate::node_keys::error::RootKeyError;

/// The key that identifies a node. It signs key lists and the operator's requests to the node.
#[derive(Debug)]
pub struct RootKey {
    seed: Seed,
    key: SigningKey,
}

/// A passphrase as it was typed.
pub type Passphrase = SecretString;

impl RootKey {
    pub(super) fn from_seed(seed: [u8; 32]) -> Result<Self, SignatureError> {
        Ok(Self { key: SigningKey::from_seed(&seed)?, seed: Seed(seed) })
    }

    /// Loads the root key from the data directory `data`.
    ///
    /// # Errors
    /// [`RootKeyError::Offline`] if the key was exported. The error names the destination.
    pub fn in_data(data: &Path) -> Result<Self, RootKeyError> {
        let path = data.join(FILE);
        match read(&path) {
            Ok(text) => Self::parse(&text, &path),
            Err(RootKeyError::Missing { path }) => {
                let note = fs::read_to_string(data.join(NOTE)).unwrap_or_default();
                let text = note.trim_end().strip_prefix(NOTE_HEADER);
                Err(match text.and_then(|text| text.split_once(' ')) {
                    Some((node, file)) => {
                        RootKeyError::Offline { node: node.to_owned(), file: file.to_owned() }
                    }
                    None => RootKeyError::Missing { path },
                })
            }
            Err(error) => Err(error),
        }
    }

    /// Loads the root key from a file. Calls `ask` for the passphrase if the file is encrypted.
    ///
    /// # Errors
    /// [`RootKeyError`] names the file.
    pub fn in_file(
        path: &Path,
        ask: impl FnOnce() -> io::Result<Passphrase>,
    ) -> Result<Self, RootKeyError> {
        let text = read(path)?;
        if !sealed::is_sealed(text.as_bytes()) {
            return Self::parse(&text, path);
        }
        let passphrase = ask().map_err(RootKeyError::NoPassphrase)?;
        let opened = sealed::open(text.as_bytes(), &passphrase, WORK_MAX);
        let opened = opened.map_err(|error| RootKeyError::Locked {
            path: path.to_owned(),
            reason: error.to_string(),
        })?;
        Self::parse(&String::from_utf8_lossy(&opened), path)
    }

    /// Creates the root key in a data directory. If another process was faster, loads its key
    /// instead.
    pub(super) fn create(data: &Path) -> Result<Self, RootKeyError> {
        let mut seed = [0; 32];
        aws_lc_rs::rand::fill(&mut seed).map_err(|_no_entropy| RootKeyError::NoEntropy)?;
        let (path, created) = (data.join(FILE), Self::from_seed(seed)?);
        let saved = fs::create_dir_all(data)
            .and_then(|()| write_whole(&path, created.to_text().as_bytes(), Existing::Keep));
        match saved {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            saved => saved.map_err(|source| RootKeyError::Io { path, source })?,
        }
        Self::in_data(data)
    }

    /// Moves the root key from the data directory `data` to the new file `to`, encrypted if a
    /// passphrase is given.
    ///
    /// The original is removed only after the new file has been written and read back. The node
    /// runs without the root key.
    ///
    /// # Errors
    /// [`RootKeyError`]. The key is still in the data directory, unless the error came from
    /// removing it.
    pub fn export(
        data: &Path,
        to: &Path,
        passphrase: Option<&Passphrase>,
    ) -> Result<Self, RootKeyError> {
        let root = Self::in_data(data)?;
        root.write_to(to, passphrase)?;
        root.remove_from(data, to).map(|()| root)
    }

    /// The first step of [`RootKey::export`]: writes the key to a new file, and reads it back.
    ///
    /// # Errors
    /// As [`RootKey::export`].
    pub fn write_to(&self, to: &Path, passphrase: Option<&Passphrase>) -> Result<(), RootKeyError> {
        let plain = self.to_text();
        let bytes = match passphrase {
            None => plain.into_bytes(),
            Some(passphrase) => sealed::seal(&plain, passphrase, None).map_err(|error| {
                RootKeyError::Locked { path: to.to_owned(), reason: error.to_string() }
            })?,
        };
        write_whole(to, &bytes, Existing::Keep)
            .map_err(|source| RootKeyError::Io { path: to.to_owned(), source })?;
        let again = Self::in_file(to, || passphrase.cloned().ok_or(io::ErrorKind::NotFound.into()));
        match again.is_ok_and(|again| again.seed.0 == self.seed.0) {
            true => Ok(()),
            false => Err(RootKeyError::NotReadBack { path: to.to_owned() }),
        }
    }

    /// The second step of [`RootKey::export`]: replaces the key in `data` with a note that it is in
    /// the file `exported`.
    ///
    /// # Errors
    /// As [`RootKey::export`].
    pub fn remove_from(&self, data: &Path, exported: &Path) -> Result<(), RootKeyError> {
        let io = |path: &Path, source| RootKeyError::Io { path: path.to_owned(), source };
        let (path, note) = (data.join(FILE), data.join(NOTE));
        let file = std::path::absolute(exported).unwrap_or_else(|_nowhere| exported.to_owned());
        let note_text = format!("{NOTE_HEADER}{} {}\n", self.public(), file.display());
        // Write the note first, so that a crash between the two steps leaves the key in place.
        write_whole(&note, note_text.as_bytes(), Existing::Replace)
            .map_err(|source| io(&note, source))?;
        let removed =
            fs::remove_file(&path).and_then(|()| File::open(data)).and_then(|it| it.sync_all());
        removed.map_err(|source| io(&path, source))
    }

    /// Returns the public key, which is the node's identity.
    pub const fn public(&self) -> PublicKey {
        self.key.public()
    }

    /// Returns the node's identity as a caller, for requests that only its operator may make.
    ///
    /// # Errors
    /// [`RootKeyError::Crypto`].
    pub fn identity(&self) -> Result<Identity, RootKeyError> {
        // For an identity that is not stored, only the seed can be invalid.
        Identity::from_seed(&self.seed.0).map_err(|_rejected| SignatureError::Mismatch.into())
    }

    pub(super) const fn seed(&self) -> [u8; 32] {
        self.seed.0
    }

    pub(super) const fn key(&self) -> &SigningKey {
        &self.key
    }

    /// Derives a secret from the root key, as nodes did before online keys existed.
    pub(super) fn derived(&self, purpose: &str) -> [u8; 32] {
        super::derive(&hmac::Key::new(hmac::HMAC_SHA256, &self.seed.0), purpose)
    }

    fn to_text(&self) -> String {
        format!("{HEADER}{}\n", HEXLOWER_PERMISSIVE.encode(&self.seed.0))
    }

    fn parse(text: &str, path: &Path) -> Result<Self, RootKeyError> {
        let seed = || {
            let hex = text.trim_end().strip_prefix(HEADER)?;
            HEXLOWER_PERMISSIVE.decode(hex.as_bytes()).ok()?.try_into().ok()
        };
        let seed = seed().ok_or_else(|| RootKeyError::Malformed { path: path.to_owned() })?;
        Ok(Self::from_seed(seed)?)
    }
}

fn read(path: &Path) -> Result<String, RootKeyError> {
    fs::read_to_string(path).map_err(|source| match source.kind() {
        io::ErrorKind::NotFound => RootKeyError::Missing { path: path.to_owned() },
        io::ErrorKind::InvalidData => RootKeyError::Malformed { path: path.to_owned() },
        _ => RootKeyError::Io { path: path.to_owned(), source },
    })
}

pub(super) const FILE: &str = "node.key";
/// Name of the file that records where the root key was exported to.
const NOTE: &str = "node.key.offline";
const HEADER: &str = "cmtp-node-key-v0 ";
const NOTE_HEADER: &str = "cmtp-node-key-offline-v0 ";
/// log2 of scrypt's N: 4 GiB and about a minute.
const WORK_MAX: u8 = 22;
