//! The passphrase of an encrypted keyring.

use std::fmt;
use std::path::Path;

use age::secrecy::SecretString;
use cmtp_base::text::{self, BadVariable};

use crate::identity::keyring::error::KeyringError;

/// A passphrase that is wiped from memory on drop.
///
/// The text is normalized: `é` may be one code point or two, and a trailing newline is ignored.
#[derive(Clone)]
pub struct Passphrase(SecretString);

impl Passphrase {
    /// Creates a passphrase. Returns `None` if `text` is empty.
    pub fn new(text: String) -> Option<Self> {
        // A lone newline also counts as empty.
        let is_empty = text::spellings(&text)[0].is_empty();
        (!is_empty).then(|| Self(SecretString::from(text)))
    }

    /// Reads `CMTP_PASSPHRASE`. Returns `None` if it is unset or empty.
    ///
    /// # Errors
    /// [`BadVariable`] if the variable is not UTF-8.
    pub fn in_env() -> Result<Option<Self>, BadVariable> {
        Ok(text::variable(VARIABLE)?.and_then(Self::new))
    }

    /// Reads `CMTP_PASSPHRASE` for the file at `path`. Pass this to
    /// [`Keyring::load`](crate::Keyring::load) in a program that does not prompt.
    ///
    /// # Errors
    /// [`KeyringError::NoPassphrase`] if the variable is unset or empty. [`KeyringError::Variable`]
    /// if it is not UTF-8.
    pub fn from_env(path: &Path) -> Result<Self, KeyringError> {
        Self::in_env()?.ok_or_else(|| KeyringError::NoPassphrase { path: path.to_owned() })
    }

    /// Returns the text as it was typed.
    pub(crate) const fn secret(&self) -> &SecretString {
        &self.0
    }
}

impl fmt::Debug for Passphrase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Passphrase(…)")
    }
}

const VARIABLE: &str = "CMTP_PASSPHRASE";
