//! Rate limits and rejection counts for callers without an accepted token.

pub(crate) mod addresses;
pub(crate) mod refusals;

use crate::pipeline::unauthenticated::addresses::AddressLimits;
use crate::pipeline::unauthenticated::refusals::Refusals;

/// The node's state about unauthenticated callers.
#[derive(Debug, Default)]
pub(crate) struct Unauthenticated {
    pub(crate) addresses: AddressLimits,
    pub(crate) refusals: Refusals,
}
