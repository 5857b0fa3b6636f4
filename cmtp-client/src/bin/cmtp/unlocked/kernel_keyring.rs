//! The Linux kernel's keyring of a user (keyrings(7)): memory that is never swapped, and given up after a time by itself.

use linux_keyutils::{KeyError, KeyRing, KeyRingIdentifier};
use zeroize::Zeroizing;

use crate::unlocked::{CacheError, CachedSecret};

/// Keeps `secret` until nobody has asked for it for so many seconds, in place of what had this name.
pub(crate) fn store(name: &str, secret: &[u8], seconds: u32) -> Result<(), CacheError> {
    let mut payload = Zeroizing::new(Vec::with_capacity(TIMEOUT_LEN + secret.len()));
    payload.extend_from_slice(&seconds.to_be_bytes());
    payload.extend_from_slice(secret);
    let put = || {
        let user = user_keyring()?;
        // Whoever is killed before the time is set leaves nothing: this keyring ends with the process.
        let process = KeyRing::from_special_id(KeyRingIdentifier::Process, true)?;
        let key = process.add_key(name, &*payload)?;
        key.set_timeout(seconds as usize)?;
        user.link_key(key)
    };
    put().map_err(|error| match error {
        // A payload is 32,767 bytes at most, and all of a user's 20,000 where nobody raised that.
        KeyError::QuotaExceeded | KeyError::InvalidArguments => CacheError::Full,
        _ => CacheError::Unavailable,
    })
}

/// What is kept under this name; its time begins anew.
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
    // Expired, never there, or no keyring: whoever asks has another way.
    find().ok()
}

/// Gives up what is kept under this name, at once.
pub(crate) fn forget(name: &str) -> Result<(), KeyError> {
    match user_keyring().and_then(|user| user.search(name)) {
        Ok(key) => key.invalidate(),
        // Where nothing can be kept there is nothing.
        Err(_) => Ok(()),
    }
}

fn user_keyring() -> Result<KeyRing, KeyError> {
    // A key can be read only from a keyring that the process has, and not every login (ssh, a service) comes with the user's.
    let process = KeyRing::from_special_id(KeyRingIdentifier::Process, true)?;
    process.link_keyring_id(KeyRingIdentifier::User)?;
    KeyRing::from_special_id(KeyRingIdentifier::User, true)
}

/// The seconds in front of a secret, as a u32.
const TIMEOUT_LEN: usize = size_of::<u32>();
/// The kernel's own limit for a key of the type `user`.
const PAYLOAD_MAX: usize = 32_767;
