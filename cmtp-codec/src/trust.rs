//! Wrappers that track verification in the type system.
//!
//! Code that acts on a value requires it to be [`Verified`], and only this crate's verification
//! functions can construct that.

use std::ops::Deref;

/// A value that has passed verification.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verified<T>(T);

impl<T> Verified<T> {
    /// Wraps a value. Call this only after all checks have passed.
    pub(crate) const fn new(value: T) -> Self {
        Self(value)
    }

    /// Unwraps the value, discarding the proof of verification.
    pub fn into_inner(self) -> T {
        self.0
    }
}

impl<T> Deref for Verified<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

/// An untrusted value that has not been verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unverified<T>(T);

impl<T> Unverified<T> {
    /// Marks `value` as unverified.
    pub const fn new(value: T) -> Self {
        Self(value)
    }

    /// Borrows the unverified value. Use it for display and diagnostics, never to act on.
    pub const fn untrusted(&self) -> &T {
        &self.0
    }

    /// Unwraps the value without verifying it.
    pub fn into_untrusted(self) -> T {
        self.0
    }
}
