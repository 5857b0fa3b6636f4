//! Fleets: nodes that one key has certified (`cmtp-spec/spec/37-fleet.md`).

mod certificate;
mod erased;
mod pin;
mod roster;
mod signed;

pub use crate::fleet::certificate::Certificate;
pub use crate::fleet::erased::ErasedEntries;
pub use crate::fleet::pin::Pin;
pub use crate::fleet::roster::{NodeState, Roster, RosterChange, RosterNode};
pub use crate::fleet::signed::FleetError;
