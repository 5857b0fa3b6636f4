//! Identities whose passphrase was typed a while ago, and is not asked for again.
//!
//! What is kept is no passphrase and no root: the personas' keys, sealed so that they open beside the very file that they stand
//! in. It lies in the kernel's memory, never on a disk.

#[cfg_attr(not(target_os = "linux"), path = "unlocked/kernel_keyring_disabled.rs")]
mod kernel_keyring;

use std::fs;

use anyhow::{Context, anyhow};
use cmtp_client::{Home, Keyring, KeyringError, Passphrase, PersonaKeys, text};

use zeroize::Zeroizing;

use crate::passphrase;
use crate::terminal::say;

/// What the kernel holds for a home.
pub(crate) struct CachedSecret {
    pub(crate) secret: Zeroizing<Vec<u8>>,
    /// How long it stays after each use.
    pub(crate) seconds: u32,
}

/// The personas that `home` keeps, for calls; their passphrase is asked for only where it was not for a while.
pub(crate) fn persona_keys(home: &Home) -> anyhow::Result<Option<PersonaKeys>> {
    if let Some(keys) = cached(home)? {
        return Ok(Some(keys));
    }
    let Some(keyring) = load(home)? else { return Ok(None) };
    cache_if_prompted(home, &keyring);
    Ok(Some(keyring.persona_keys()?))
}

/// What is kept of this home; `None` where a passphrase is needed.
pub(crate) fn cached(home: &Home) -> anyhow::Result<Option<PersonaKeys>> {
    // Who says a passphrase in the environment means that one.
    if Passphrase::in_env()?.is_some() {
        return Ok(None);
    }
    let Some(cached) = kernel_keyring::find(&name(home)) else { return Ok(None) };
    Ok(PersonaKeys::open(home, &cached.secret)?)
}

/// Keeps what a file holds that was just opened or written, where somebody typed its passphrase for that.
pub(crate) fn cache_if_prompted(home: &Home, keyring: &Keyring) {
    if !keyring.is_protected() || !passphrase::is_typed() {
        return;
    }
    let cache = || {
        let chosen = timeout_from_env()?;
        let timeout = chosen.unwrap_or_else(|| current_timeout(home));
        if timeout == 0 {
            return Ok(());
        }
        match self::cache(home, &keyring.persona_keys()?, timeout) {
            // Nobody asked for it, and the passphrase is asked for as ever.
            Err(_) if chosen.is_none() => Ok(()),
            cached => cached.map(|_| say!("cmtp: {}", unlocked_message(timeout))),
        }
    };
    // What the passphrase was typed for is done all the same.
    cache().unwrap_or_else(|error: anyhow::Error| say!("cmtp: {error:#}"));
}

/// Keeps them until they were not used for so many seconds. Whether there is a passphrase that is not asked for now.
pub(crate) fn cache(home: &Home, keys: &PersonaKeys, seconds: u32) -> anyhow::Result<bool> {
    let Some(sealed) = keys.seal()? else { return Ok(false) };
    kernel_keyring::store(&name(home), &sealed, seconds)?;
    Ok(true)
}

/// Has the passphrase asked for again, from now on.
pub(crate) fn forget(home: &Home) -> anyhow::Result<()> {
    kernel_keyring::forget(&name(home)).context("the kernel's keyring")
}

/// For how many seconds `CMTP_UNLOCKED_FOR` says; `None` where it says nothing.
pub(crate) fn timeout_from_env() -> anyhow::Result<Option<u32>> {
    match text::variable(TIMEOUT_VARIABLE)?.as_deref() {
        None => Ok(None),
        Some("0") => Ok(Some(0)),
        Some(text) => parse_timeout(text)
            .map(Some)
            .map_err(|error| anyhow!("{TIMEOUT_VARIABLE}={text}: {error}")),
    }
}

/// Reads a time for which an identity may stay unlocked.
pub(crate) fn parse_timeout(text: &str) -> Result<u32, String> {
    let seconds = text::seconds(text, TIMEOUT_MAX).map_err(|error| error.to_string())?;
    u32::try_from(seconds).map_err(|error| error.to_string())
}

/// The time for which it was unlocked before, by a file that may have changed since; else the usual one.
pub(crate) fn current_timeout(home: &Home) -> u32 {
    kernel_keyring::find(&name(home)).map_or(DEFAULT_TIMEOUT, |cached| cached.seconds)
}

/// What a person is told of a time.
pub(crate) fn unlocked_message(seconds: u32) -> String {
    let timeout = match seconds {
        _ if seconds.is_multiple_of(3600) => format!("{} h", seconds / 3600),
        _ if seconds.is_multiple_of(60) => format!("{} min", seconds / 60),
        _ => format!("{seconds} s"),
    };
    format!("unlocked; it locks after {timeout} without use, or at once: cmtp id lock")
}

/// Why a passphrase is asked for each time.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CacheError {
    #[error(
        "it can't stay unlocked here: that takes the keyring of a Linux kernel, which many containers forbid. The passphrase \
         is asked for each time; where nobody can be asked, set CMTP_PASSPHRASE"
    )]
    Unavailable,
    #[cfg_attr(
        not(target_os = "linux"),
        expect(dead_code, reason = "only the kernel's keyring can be full")
    )]
    #[error(
        "it can't stay unlocked: your keyring of the kernel has no room for so many personas (keyctl show lists what it \
         holds). The passphrase is asked for each time"
    )]
    Full,
}

fn load(home: &Home) -> anyhow::Result<Option<Keyring>> {
    Keyring::load(home, passphrase::of_file).map_err(|error| match error {
        KeyringError::NoPassphrase { .. } => {
            anyhow!("{error}, or unlock it on a terminal before: cmtp id unlock")
        }
        error => error.into(),
    })
}

/// What the keys of this home are called in the keyring, where `keyctl show` lists them.
fn name(home: &Home) -> String {
    let directory = home.file("");
    let directory = fs::canonicalize(&directory).unwrap_or(directory);
    format!("cmtp:{}", directory.display())
}

const TIMEOUT_VARIABLE: &str = "CMTP_UNLOCKED_FOR";
/// 15 minutes, in seconds: as long as a token lives.
const DEFAULT_TIMEOUT: u32 = 15 * 60;
/// 30 days, in seconds, as long as a session.
const TIMEOUT_MAX: u64 = 30 * 24 * 3600;
