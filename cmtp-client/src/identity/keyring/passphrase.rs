//! What opens an encrypted file of identities.

use std::fmt;
use std::path::Path;

use age::secrecy::{ExposeSecret, SecretString};
use cmtp_base::text::{self, BadVariable};

use crate::identity::keyring::error::KeyringError;

/// A passphrase, wiped from memory once it is not needed any more.
///
/// Its letters count, and not how a keyboard or a file spells them: `é` may be one character or two, and a line feed at the end
/// is none of it.
#[derive(Clone)]
pub struct Passphrase(SecretString);

impl Passphrase {
    /// A passphrase; `None` where the text is empty, which protects nothing.
    pub fn new(text: String) -> Option<Self> {
        // A line end alone is none, either.
        let is_empty = text::spellings(&text)[0].is_empty();
        (!is_empty).then(|| Self(SecretString::from(text)))
    }

    /// The one in the environment variable `CMTP_PASSPHRASE`; an empty one is none.
    ///
    /// # Errors
    /// [`BadVariable`] where it is set, and is no UTF-8.
    pub fn in_env() -> Result<Option<Self>, BadVariable> {
        Ok(text::variable(VARIABLE)?.and_then(Self::new))
    }

    /// The same for the file at `path`, where nobody can be asked.
    ///
    /// # Errors
    /// [`KeyringError::NoPassphrase`] names the file and the variable, [`KeyringError::Variable`] one that nobody can read.
    pub fn from_env(path: &Path) -> Result<Self, KeyringError> {
        Self::in_env()?.ok_or_else(|| KeyringError::NoPassphrase { path: path.to_owned() })
    }

    /// What may have encrypted a file; the first is what encrypts a new one.
    pub(crate) fn secrets(&self) -> impl Iterator<Item = SecretString> {
        let spellings = text::spellings(self.0.expose_secret());
        spellings.into_iter().map(|spelling| SecretString::from(spelling.as_str()))
    }
}

impl fmt::Debug for Passphrase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Passphrase(…)")
    }
}

const VARIABLE: &str = "CMTP_PASSPHRASE";
