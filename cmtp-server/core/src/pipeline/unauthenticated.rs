//! Rate limits and rejection counts for callers without an accepted token.

pub(crate) mod addresses;
pub mod refusals;

use crate::pipeline::unauthenticated::addresses::AddressLimits;
use crate::pipeline::unauthenticated::refusals::{Reason, Refusals};

/// The node's state about unauthenticated callers.
#[derive(Debug, Default)]
pub struct Unauthenticated {
    pub(crate) addresses: AddressLimits,
    pub refusals: Refusals,
}

impl Unauthenticated {
    /// Counts a connection that a listener has lost before it could pass it on.
    pub fn count_failed_handshake(&self, reason: Reason) {
        self.refusals.count(reason);
    }
}
