//! Callers who have no token yet: what they may still cost the node, and how many of them were refused.

pub(crate) mod addresses;
pub(crate) mod refusals;

use crate::pipeline::unauthenticated::addresses::AddressLimits;
use crate::pipeline::unauthenticated::refusals::Refusals;

/// What is known of those who have no token.
#[derive(Debug, Default)]
pub(crate) struct Unauthenticated {
    pub(crate) addresses: AddressLimits,
    pub(crate) refusals: Refusals,
}
