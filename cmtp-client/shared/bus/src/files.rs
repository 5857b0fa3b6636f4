//! The files that a URL names. Each connection reads them again, so replacing one needs no restart.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use cmtp_base::pem::{self, CertificateError};
use cmtp_base::text::{self, BadPath, TextError};
use zeroize::Zeroizing;

use crate::url::ParsedUrl;

impl ParsedUrl {
    /// Checks the credential and TLS files before connecting, so that an error can name the file.
    pub(super) fn check_files(&self) -> Result<(), FileError> {
        self.credentials(&[])?;
        self.trusted()?;
        self.client_key()?;
        Ok(())
    }
}

/// Expands a leading `~` in the path of `option`, which no shell does inside a URL.
pub(super) fn expand(option: &'static str, path: &Path) -> Result<PathBuf, FileError> {
    text::path(path).map_err(|error| FileError::Path { option, error })
}

/// Reads a text file. A pipe has its content only once, so that is stored until the process exits.
pub(super) fn read(path: &Path, max: u64) -> Result<String, TextError> {
    static PIPES: Mutex<BTreeMap<PathBuf, Zeroizing<String>>> = Mutex::new(BTreeMap::new());
    if path.is_file() {
        return pem::read(path, max);
    }
    let mut pipes = PIPES.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(text) = pipes.get(path) {
        return Ok(String::clone(text));
    }
    let text = text::read(path, max)?;
    pipes.insert(path.to_owned(), Zeroizing::new(text.clone()));
    Ok(text)
}

/// An unusable credential or TLS file.
#[derive(Debug, thiserror::Error)]
pub(super) enum FileError {
    #[error("option {option}: {error}")]
    Path { option: &'static str, error: BadPath },
    #[error("option {option}: {error}")]
    Read { option: &'static str, error: TextError },
    #[error("option {option}: {error}")]
    Pem { option: &'static str, error: CertificateError },
    #[error("creds={} has no user JWT; use the file from nsc or from the NATS operator", path.display())]
    NoJwt { path: PathBuf },
    #[error(
        "creds={} has no valid user seed (SU…), and its JWT is not a bearer token; use the complete file from nsc",
        path.display()
    )]
    NoCredsSeed { path: PathBuf },
    #[error("nkey={} has no valid user seed (SU…); check the file for typos", path.display())]
    NoSeed { path: PathBuf },
}
