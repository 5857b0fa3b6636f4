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
    #[error("{} already holds an identity; --force replaces it permanently", path.display())]
    Exists {
        /// The file.
        path: PathBuf,
    },
    /// The file's permissions give other users access.
    #[error("{0} is accessible to other users; run: chmod 600 {0} (for a mounted secret, set defaultMode 0400)", path.display())]
    Exposed {
        /// The file.
        path: PathBuf,
    },
    /// The file is not a valid keyring or exported persona.
    #[error("{} is not a valid identity file: {what}; restore it from a backup or from its recovery words: cmtp id restore --force", path.display())]
    Malformed {
        /// The file.
        path: PathBuf,
        /// A description of the problem.
        what: String,
    },
    /// `CMTP_IDENTITY` is not an exported persona.
    #[error(
        "CMTP_IDENTITY is not an exported persona; set it to the content of a file from `cmtp id export`, or to @FILE"
    )]
    ServiceAccount,
    /// The file is encrypted and no passphrase is available.
    #[error("{} is encrypted and there is no terminal to prompt for its passphrase; set CMTP_PASSPHRASE", path.display())]
    NoPassphrase {
        /// The file.
        path: PathBuf,
    },
    /// The passphrase variable can't be decoded.
    #[error(transparent)]
    Variable(#[from] BadVariable),
    /// The passphrase is wrong.
    #[error("wrong passphrase for {}; check CMTP_PASSPHRASE or type it again", path.display())]
    WrongPassphrase {
        /// The file.
        path: PathBuf,
    },
    /// Decrypting the file would take minutes and gigabytes of memory.
    #[error(
        "{} was encrypted with work factor {factor}, which takes minutes to decrypt; decrypt it with `age -d`, then \
         encrypt it again with `cmtp id passphrase`", path.display()
    )]
    TooMuchWork {
        /// The file.
        path: PathBuf,
        /// The binary logarithm of scrypt's N.
        factor: u8,
    },
    /// Another process changed the file since it was read.
    #[error("{} was changed by another process; try again", path.display())]
    Changed {
        /// The file.
        path: PathBuf,
    },
    /// The file can't be read or written.
    #[error("identity {}: {source}; set CMTP_HOME to use another directory", path.display())]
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
    #[error("no persona named {name}; list the personas: cmtp id list")]
    NoSuchPersona {
        /// The name.
        name: String,
    },
    /// Another persona has the name.
    #[error(
        "a persona named {name} already exists; choose another name (for an import: --as NAME)"
    )]
    NameTaken {
        /// The name.
        name: PersonaName,
    },
    /// The imported persona is already in the keyring.
    #[error("this persona already exists under the name {name}")]
    Known {
        /// Its name in the keyring.
        name: PersonaName,
    },
    /// The keyring is full.
    #[error("an identity file can hold at most {most} personas")]
    TooMany {
        /// The maximum number of personas.
        most: u32,
    },
    /// There is no root to derive from.
    #[error(
        "the identity file has only imported personas and no root; to add one, run cmtp id export, cmtp id new --force, then \
         cmtp id import"
    )]
    NoRoot,
    /// The persona was imported, so its recovery key is on the device that has the root.
    #[error("{name} was imported and has no recovery key here; use the device that has its root")]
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
    #[error("failed to create a key: {0}")]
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
