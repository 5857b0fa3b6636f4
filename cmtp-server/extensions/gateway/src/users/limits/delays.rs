//! The warning that a limit delays requests. Without it, the node would only seem slow.

use std::sync::atomic::{AtomicBool, Ordering};

use cmtp_codec::http::ApiName;

/// A limit for which requests wait.
#[derive(Clone, Copy, Debug)]
pub(super) enum Limit {
    Rate,
    Concurrency,
}

/// The limits of one API that have been reported.
#[derive(Debug)]
pub(super) struct DelayLog {
    api: String,
    /// Indexed by [`Limit`].
    is_reported: [AtomicBool; 2],
}

impl DelayLog {
    pub(super) fn new(api: Option<&ApiName>) -> Self {
        Self {
            api: api.map(ApiName::to_string).unwrap_or_default(),
            is_reported: Default::default(),
        }
    }

    /// Logs a warning, unless there has been one for `limit` since the last [`Self::reset`].
    pub(super) fn report(&self, limit: Limit, value: u32) {
        let name = match limit {
            Limit::Rate => "rate",
            Limit::Concurrency => "concurrency",
        };
        if !self.is_reported[limit as usize].swap(true, Ordering::Relaxed) {
            tracing::warn!(
                api = self.api,
                "a user's requests wait because of {name} = {value}; raise that limit if they should not. This is logged once"
            );
        }
    }

    pub(super) fn reset(&self) {
        self.is_reported.iter().for_each(|it| it.store(false, Ordering::Relaxed));
    }
}
