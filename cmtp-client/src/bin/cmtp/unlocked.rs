//! A cache of unlocked identities, so that calls do not prompt for the passphrase every time.
//!
//! The cache holds only the personas' keys, never the passphrase or the root. They are sealed so
//! that they open only together with their identity file, and live in kernel memory, never on disk.

#[cfg_attr(not(target_os = "linux"), path = "unlocked/kernel_keyring_disabled.rs")]
mod kernel_keyring;

use std::fs;
use std::time::Duration;

use anyhow::{Context, anyhow};
use cmtp_client::{Home, Keyring, KeyringError, Passphrase, PersonaKeys, text};

use zeroize::Zeroizing;

use crate::passphrase;
use crate::terminal::say;

/// The cache entry of one home directory.
pub(crate) struct CachedSecret {
    pub(crate) secret: Zeroizing<Vec<u8>>,
    /// Idle timeout.
    pub(crate) seconds: u32,
}

/// Returns the service account's key, or else the personas' keys. Prompts for the passphrase only
/// if those are not cached.
pub(crate) fn persona_keys(home: &Home) -> anyhow::Result<Option<PersonaKeys>> {
    if let Some(account) = Keyring::service_account()? {
        return Ok(Some(account.persona_keys()?));
    }
    if let Some(keys) = cached(home)? {
        return Ok(Some(keys));
    }
    let Some(keyring) = load(home)? else { return Ok(None) };
    cache_if_prompted(home, &keyring);
    Ok(Some(keyring.persona_keys()?))
}

/// Returns the cached keys, or `None` if a passphrase is needed.
pub(crate) fn cached(home: &Home) -> anyhow::Result<Option<PersonaKeys>> {
    // A passphrase in the environment overrides the cache.
    if Passphrase::in_env()?.is_some() {
        return Ok(None);
    }
    let Some(cached) = kernel_keyring::find(&name(home)) else { return Ok(None) };
    Ok(PersonaKeys::open(home, &cached.secret)?)
}

/// Caches the keys of a file that was just opened or written, if the user typed its passphrase.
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
            // The user did not ask for caching, so silently keep prompting.
            Err(_) if chosen.is_none() => Ok(()),
            cached => cached.map(|_| say!("cmtp: {}", unlocked_message(timeout))),
        }
    };
    // A caching error must not fail the command.
    cache().unwrap_or_else(|error: anyhow::Error| say!("cmtp: {error:#}"));
}

/// Caches the keys until they are unused for `seconds`. Returns `false` if they have no passphrase.
pub(crate) fn cache(home: &Home, keys: &PersonaKeys, seconds: u32) -> anyhow::Result<bool> {
    let Some(sealed) = keys.seal()? else { return Ok(false) };
    kernel_keyring::store(&name(home), &sealed, seconds)?;
    Ok(true)
}

/// Removes the cached keys.
pub(crate) fn forget(home: &Home) -> anyhow::Result<()> {
    kernel_keyring::forget(&name(home)).context("the kernel's keyring")
}

/// Returns `CMTP_UNLOCKED_FOR` in seconds, if it is set.
pub(crate) fn timeout_from_env() -> anyhow::Result<Option<u32>> {
    match text::variable(TIMEOUT_VARIABLE)?.as_deref() {
        None => Ok(None),
        Some("0") => Ok(Some(0)),
        Some(text) => parse_timeout(text)
            .map(Some)
            .map_err(|error| anyhow!("{TIMEOUT_VARIABLE}={text}: {error}")),
    }
}

/// Parses an idle timeout into seconds.
pub(crate) fn parse_timeout(text: &str) -> Result<u32, String> {
    let seconds = text::seconds(text, TIMEOUT_MAX).map_err(|error| error.to_string())?;
    u32::try_from(seconds).map_err(|error| error.to_string())
}

/// Returns the timeout of the current cache entry, even a stale one, or else the default.
pub(crate) fn current_timeout(home: &Home) -> u32 {
    kernel_keyring::find(&name(home)).map_or(DEFAULT_TIMEOUT, |cached| cached.seconds)
}

/// Returns the message that confirms an unlock.
pub(crate) fn unlocked_message(seconds: u32) -> String {
    let timeout = text::format_duration(Duration::from_secs(seconds.into()));
    format!("unlocked; it locks after {timeout} without use, or now with: cmtp id lock")
}

/// The reason that keys can't be cached.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CacheError {
    #[error(
        "the identity can't stay unlocked: that needs the Linux kernel keyring, which many \
         containers block. Enter the passphrase each time, or set CMTP_PASSPHRASE"
    )]
    Unavailable,
    #[cfg_attr(
        not(target_os = "linux"),
        expect(dead_code, reason = "only the kernel's keyring can be full")
    )]
    #[error(
        "the identity can't stay unlocked: your kernel keyring is too full for this many personas \
         (see `keyctl show`). Enter the passphrase each time"
    )]
    Full,
}

fn load(home: &Home) -> anyhow::Result<Option<Keyring>> {
    Keyring::load(home, passphrase::of_file).map_err(|error| match error {
        KeyringError::NoPassphrase { .. } => {
            anyhow!("{error}, or unlock it on a terminal first: cmtp id unlock")
        }
        error => error.into(),
    })
}

/// Returns the name of this home's keyring entry, as `keyctl show` lists it.
fn name(home: &Home) -> String {
    let directory = home.file("");
    let directory = fs::canonicalize(&directory).unwrap_or(directory);
    format!("cmtp:{}", directory.display())
}

const TIMEOUT_VARIABLE: &str = "CMTP_UNLOCKED_FOR";
/// 15 minutes in seconds: the lifetime of a token.
const DEFAULT_TIMEOUT: u32 = 15 * 60;
/// 30 days in seconds: the lifetime of a session.
const TIMEOUT_MAX: u64 = 30 * 24 * 3600;
