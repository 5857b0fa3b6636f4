//! The user's Linux kernel keyring (keyrings(7)): memory that is never swapped and that expires.

use linux_keyutils::{KeyError, KeyRing, KeyRingIdentifier};
use zeroize::Zeroizing;

use crate::unlocked::{CacheError, CachedSecret};

/// Stores `secret` until it has been unused for `seconds`. Replaces any secret with this name.
pub(crate) fn store(name: &str, secret: &[u8], seconds: u32) -> Result<(), CacheError> {
    let mut payload = Zeroizing::new(Vec::with_capacity(TIMEOUT_LEN + secret.len()));
    payload.extend_from_slice(&seconds.to_be_bytes());
    payload.extend_from_slice(secret);
    let put = || {
        let user = user_keyring()?;
        // The process keyring dies with the process, so a kill before the timeout is set leaves no
        // key.
        let process = KeyRing::from_special_id(KeyRingIdentifier::Process, true)?;
        let key = process.add_key(name, &*payload)?;
        key.set_timeout(seconds as usize)?;
        user.link_key(key)
    };
    put().map_err(|error| match error {
        // A payload is at most 32,767 bytes, and a user's default quota is 20,000 bytes.
        KeyError::QuotaExceeded | KeyError::InvalidArguments => CacheError::Full,
        _ => CacheError::Unavailable,
    })
}

/// Returns the secret with this name, and restarts its timeout.
pub(crate) fn find(name: &str) -> Option<CachedSecret> {
    let find = || {
        let key = user_keyring()?.search(name)?;
        let mut payload = Zeroizing::new(vec![0; PAYLOAD_MAX]);
        let length = key.read(&mut **payload)?;
        payload.truncate(length);
        let (time, secret) = payload.split_first_chunk().ok_or(KeyError::InvalidArguments)?;
        let seconds = u32::from_be_bytes(*time);
        key.set_timeout(seconds as usize)?;
        Ok::<_, KeyError>(CachedSecret { secret: Zeroizing::new(secret.to_vec()), seconds })
    };
    // The key has expired or never existed, or there is no keyring. The caller prompts instead.
    find().ok()
}

/// Removes the secret with this name immediately.
pub(crate) fn forget(name: &str) -> Result<(), KeyError> {
    match user_keyring().and_then(|user| user.search(name)) {
        Ok(key) => key.invalidate(),
        // Without a key or a keyring there is nothing to remove.
        Err(_) => Ok(()),
    }
}

fn user_keyring() -> Result<KeyRing, KeyError> {
    // A process can read a key only through a keyring that it possesses, and some logins (ssh,
    // services) do not link the user's.
    let process = KeyRing::from_special_id(KeyRingIdentifier::Process, true)?;
    process.link_keyring_id(KeyRingIdentifier::User)?;
    KeyRing::from_special_id(KeyRingIdentifier::User, true)
}

/// Length of the timeout in seconds that precedes a secret.
const TIMEOUT_LEN: usize = size_of::<u32>();
/// The kernel's own limit for a key of the type `user`.
const PAYLOAD_MAX: usize = 32_767;
