//! Where the system has no keyring that forgets by itself: nothing is kept.

use std::convert::Infallible;

use crate::unlocked::{Kept, NotKept};

pub(crate) const fn keep(_name: &str, _secret: &[u8], _seconds: u32) -> Result<(), NotKept> {
    Err(NotKept::Unavailable)
}

pub(crate) const fn find(_name: &str) -> Option<Kept> {
    None
}

pub(crate) const fn forget(_name: &str) -> Result<(), Infallible> {
    Ok(())
}
