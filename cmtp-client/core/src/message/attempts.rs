//! The attempts of a write that may have taken effect. See `cmtp-spec/spec/14-idempotency.md`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

/// A count that all clones of a request share. The default is for a request whose earlier attempts
/// are unknown.
#[derive(Clone, Debug, Default)]
pub(crate) struct Attempts(Option<Arc<AtomicU32>>);

impl Attempts {
    /// Returns the count of a write that was just built with a new id.
    pub(crate) fn none_yet() -> Self {
        Self(Some(Arc::default()))
    }

    /// [IDM-12] Counts an attempt, and returns whether no other one can have taken effect.
    pub(crate) fn begin(&self) -> bool {
        self.0.as_ref().is_some_and(|count| count.fetch_add(1, Ordering::Relaxed) == 0)
    }

    /// Takes back an attempt that is known to have had no effect.
    pub(crate) fn cancel(&self) {
        if let Some(count) = &self.0 {
            count.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

/// The count is not part of a request's value.
impl PartialEq for Attempts {
    fn eq(&self, _other: &Self) -> bool {
        true
    }
}

impl Eq for Attempts {}
