//! Typed clients for the services of a node: State, events and consumer groups.

#[cfg(feature = "keyring")]
pub(crate) mod caller;
pub(crate) mod events;
pub(crate) mod group;
pub(crate) mod peers;
pub(crate) mod state;
pub(crate) mod unrouted;
pub(crate) mod watch;
