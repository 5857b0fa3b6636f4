//! Rate limits and rejection counts for callers without an accepted token.

pub(crate) mod addresses;
pub mod refusals;

use crate::pipeline::unauthenticated::addresses::AddressLimits;
use crate::pipeline::unauthenticated::refusals::Refusals;

/// The node's state about unauthenticated callers.
#[derive(Debug, Default)]
pub struct Unauthenticated {
    pub(crate) addresses: AddressLimits,
    pub refusals: Refusals,
}
