//! Stub for systems without an expiring keyring. It stores nothing.

use std::convert::Infallible;

use crate::unlocked::{CacheError, CachedSecret};

pub(crate) const fn store(_name: &str, _secret: &[u8], _seconds: u32) -> Result<(), CacheError> {
    Err(CacheError::Unavailable)
}

pub(crate) const fn find(_name: &str) -> Option<CachedSecret> {
    None
}

pub(crate) const fn forget(_name: &str) -> Result<(), Infallible> {
    Ok(())
}
