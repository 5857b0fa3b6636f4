//! Callers who have no token yet: what they may still cost the node, and how many of them were refused.

pub(crate) mod addresses;
pub(crate) mod refusals;

use crate::pipeline::unauthenticated::addresses::Addresses;
use crate::pipeline::unauthenticated::refusals::Refusals;

/// What is known of those who have no token.
#[derive(Debug, Default)]
pub(crate) struct Strangers {
    pub(crate) addresses: Addresses,
    pub(crate) refusals: Refusals,
}
