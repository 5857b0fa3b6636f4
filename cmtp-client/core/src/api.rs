//! Typed clients for the services of a node: State, events, consumer groups, names and contracts.

#[cfg(feature = "keyring")]
pub(crate) mod caller;
#[cfg(feature = "contracts")]
pub mod contracts;
pub(crate) mod events;
pub(crate) mod group;
#[cfg(feature = "names")]
pub(crate) mod names;
pub(crate) mod peers;
pub(crate) mod publish;
pub(crate) mod state;
pub(crate) mod watch;
