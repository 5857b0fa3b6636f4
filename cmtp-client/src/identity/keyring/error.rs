//! Keyring errors.

use std::io;
use std::path::PathBuf;

use cmtp_base::entropy::NoEntropy;
use cmtp_base::text::BadVariable;
use cmtp_codec::{RevocationError, SignatureError, WordsError};

use crate::identity::IdentityError;
use crate::identity::keyring::name::PersonaName;

/// An error from a [`Keyring`](crate::Keyring) operation.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum KeyringError {
    /// A keyring already exists.
    #[error("{} holds an identity already; --force replaces it, and it is lost for good", path.display())]
    Exists {
        /// The file.
        path: PathBuf,
    },
    /// The file's permissions give other users access.
    #[error("others may read {0}; run: chmod 600 {0} (a secret that is mounted: defaultMode 0400)", path.display())]
    Exposed {
        /// The file.
        path: PathBuf,
    },
    /// The file is not a valid keyring or exported persona.
    #[error("{} holds no identity: {what}; restore it from a copy, or from its words: cmtp id restore --force", path.display())]
    Malformed {
        /// The file.
        path: PathBuf,
        /// A description of the problem.
        what: String,
    },
    /// The file is encrypted and no passphrase is available.
    #[error("{} is encrypted, and there is no terminal to ask for its passphrase; set CMTP_PASSPHRASE", path.display())]
    NoPassphrase {
        /// The file.
        path: PathBuf,
    },
    /// The passphrase variable can't be decoded.
    #[error(transparent)]
    Variable(#[from] BadVariable),
    /// The passphrase is wrong.
    #[error("that passphrase does not open {}; look at CMTP_PASSPHRASE, or type it again", path.display())]
    WrongPassphrase {
        /// The file.
        path: PathBuf,
    },
    /// Decrypting the file would take minutes and gigabytes of memory.
    #[error(
        "{} was encrypted with work factor {factor}, which takes minutes to open; decrypt it with `age -d`, and let \
         `cmtp id passphrase` encrypt it again", path.display()
    )]
    TooMuchWork {
        /// The file.
        path: PathBuf,
        /// The binary logarithm of scrypt's N.
        factor: u8,
    },
    /// Another process changed the file since it was read.
    #[error("{} was changed meanwhile; do it again", path.display())]
    Changed {
        /// The file.
        path: PathBuf,
    },
    /// The file can't be read or written.
    #[error("identity {}: {source}; CMTP_HOME may name another directory", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// Another file, such as one to import, can't be read.
    #[error("{}: {source}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// No persona has this name.
    #[error("no persona is called {name}; `cmtp id list` shows them")]
    NoSuchPersona {
        /// The name.
        name: String,
    },
    /// Another persona has the name.
    #[error("a persona is called {name} already; choose another name (to import: --as NAME)")]
    NameTaken {
        /// The name.
        name: PersonaName,
    },
    /// The imported persona is already in the keyring.
    #[error("that persona is here already, and called {name}")]
    Known {
        /// Its name in the keyring.
        name: PersonaName,
    },
    /// The keyring is full.
    #[error("a file of identities holds {most} personas at most")]
    TooMany {
        /// The maximum number of personas.
        most: u32,
    },
    /// There is no root to derive from.
    #[error(
        "there is no root here, only what was imported; to have one: cmtp id export, cmtp id new --force, and \
         cmtp id import"
    )]
    NoRoot,
    /// The persona was imported, so its recovery key is on the device that has the root.
    #[error("{name} was imported: its recovery key is derived where its root is; do it there")]
    NoRecovery {
        /// The persona.
        name: PersonaName,
    },
    /// The recovery words are invalid.
    #[error(transparent)]
    Words(#[from] WordsError),
    /// The revocation could not be created.
    #[error(transparent)]
    Revocation(#[from] RevocationError),
    /// Key derivation failed.
    #[error("no key can be made: {0}")]
    Crypto(#[from] SignatureError),
    /// The persona's identity could not be created.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The random number generator failed.
    #[error(transparent)]
    NoEntropy(#[from] NoEntropy),
}

impl KeyringError {
    /// Returns whether a later attempt may succeed: after an I/O error or a concurrent change.
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::Io { .. } | Self::File { .. } | Self::Changed { .. })
    }
}
