//! The `--root` flag, and the passphrase of an exported root key.

use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};

use clap::Args;
use cmtp_server::{Passphrase, RootKey, RootKeyError};

use crate::owner;

/// The location of the node's root key.
#[derive(Args)]
pub(crate) struct Root {
    /// Root key file from `cmtpd keys export-root` [default: the key in the data directory]
    #[arg(long = "root", value_name = "FILE")]
    file: Option<PathBuf>,
}

impl Root {
    /// Loads the root key from `--root`, or else from the data directory `data`.
    pub(crate) fn key(&self, data: &Path) -> Result<RootKey, RootKeyError> {
        match &self.file {
            Some(file) => owner::as_operator(|| {
                RootKey::in_file(file, || passphrase(&file.display().to_string()))
            }),
            None => RootKey::in_data(data),
        }
    }
}

/// Reads the passphrase of a file from `CMTP_PASSPHRASE`, or else prompts for it.
pub(crate) fn passphrase(file_name: &str) -> io::Result<Passphrase> {
    if let Some(value) = from_environment()? {
        return Ok(value);
    }
    if !io::stdin().is_terminal() {
        return Err(io::Error::other(NO_TERMINAL));
    }
    Ok(rpassword::prompt_password(format!("Passphrase for {file_name}: "))?.into())
}

/// Reads a new passphrase from `CMTP_PASSPHRASE`, or else prompts for it twice.
pub(crate) fn new_passphrase(file_name: &str) -> io::Result<Passphrase> {
    if let Some(value) = from_environment()? {
        return Ok(value);
    }
    if !io::stdin().is_terminal() {
        return Err(io::Error::other(NO_TERMINAL));
    }
    let typed = rpassword::prompt_password(format!("New passphrase for {file_name}: "))?;
    if typed.is_empty() || rpassword::prompt_password("Repeat the passphrase: ")? != typed {
        return Err(io::Error::other("the passphrase is empty, or the two entries differ"));
    }
    Ok(typed.into())
}

fn from_environment() -> io::Result<Option<Passphrase>> {
    let value = cmtp_client::text::variable("CMTP_PASSPHRASE").map_err(io::Error::other)?;
    Ok(value.map(Into::into))
}

const NO_TERMINAL: &str = "can't prompt without a terminal";
