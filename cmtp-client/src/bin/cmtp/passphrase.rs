//! Passphrase input, from `CMTP_PASSPHRASE` or else a terminal prompt.

use std::io::{self, IsTerminal};
use std::path::Path;

use anyhow::{Context, bail};
use cmtp_client::{KeyringError, Passphrase, text};

/// Returns the passphrase of the existing file at `path`.
pub(crate) fn of_file(path: &Path) -> Result<Passphrase, KeyringError> {
    if !has_terminal() || Passphrase::in_env()?.is_some() {
        return Passphrase::from_env(path);
    }
    let io = |source| KeyringError::File { path: path.to_owned(), source };
    let typed = rpassword::prompt_password(format!("Passphrase of {}: ", path.display()));
    let none = || KeyringError::NoPassphrase { path: path.to_owned() };
    Passphrase::new(typed.map_err(io)?).ok_or_else(none)
}

/// Returns the passphrase for a new file, or `None` if the user wants none or there is no terminal.
pub(crate) fn for_new_file(no_passphrase: bool) -> anyhow::Result<Option<Passphrase>> {
    if no_passphrase {
        return Ok(None);
    }
    match Passphrase::in_env()? {
        Some(passphrase) => Ok(Some(passphrase)),
        None => prompt_twice(),
    }
}

/// Returns the new passphrase for a file, from `CMTP_NEW_PASSPHRASE` or else a prompt.
pub(crate) fn replacement(no_passphrase: bool) -> anyhow::Result<Option<Passphrase>> {
    if no_passphrase {
        return Ok(None);
    }
    match text::variable("CMTP_NEW_PASSPHRASE")?.and_then(Passphrase::new) {
        Some(passphrase) => Ok(Some(passphrase)),
        None if has_terminal() => prompt_twice(),
        None => bail!(
            "no terminal to prompt for the new passphrase; set CMTP_NEW_PASSPHRASE, or pass \
             --no-passphrase"
        ),
    }
}

/// Prompts twice, so that a typo does not lock the user out.
fn prompt_twice() -> anyhow::Result<Option<Passphrase>> {
    if !has_terminal() {
        return Ok(None);
    }
    let read = |prompt: &str| rpassword::prompt_password(prompt).context("the passphrase");
    let first = read("Passphrase for the file (Enter: none): ")?;
    if first != read("Repeat the passphrase: ")? {
        bail!("the passphrases do not match; nothing was written");
    }
    Ok(Passphrase::new(first))
}

/// Whether the passphrase comes from a prompt rather than the environment.
pub(crate) fn is_typed() -> bool {
    has_terminal() && matches!(Passphrase::in_env(), Ok(None))
}

/// Whether a prompt is possible.
fn has_terminal() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}
