//! A channel's connections to the nodes of a fleet. See `cmtp-spec/spec/37-fleet.md`.
//!
//! The channel's own connection leads to any node. A request that only one node can take gets a further connection,
//! with its own lock, so that the wait for that node delays no other call.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use cmtp_codec::PublicKey;
use cmtp_codec::fleet::Pin;

use crate::connection::Connection;
use crate::connection::channel::{Channel, ChannelInner};
use crate::session::Authenticator;
use crate::trust::Trust;

/// The nodes of its fleet that a channel has used.
#[derive(Debug, Default)]
pub(super) struct FleetNodes(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The node of the channel's own connection.
    latest: Option<PublicKey>,
    /// That connection, which is readable here while the channel dials.
    connection: Weak<Authenticator>,
    used: BTreeSet<PublicKey>,
    /// The further connections.
    dedicated: BTreeMap<PublicKey, Arc<ChannelInner>>,
}

impl FleetNodes {
    /// Records the channel's new connection.
    pub(super) fn note(&self, connection: &Connection) {
        let mut state = self.state();
        state.latest = Some(connection.node());
        state.connection = Arc::downgrade(&connection.authenticator);
        state.used.insert(connection.node());
    }

    pub(super) fn latest(&self) -> Option<PublicKey> {
        self.state().latest
    }

    /// Returns the first result of `find` for a node that the channel has used.
    pub(super) fn find_used<T>(&self, find: impl FnMut(&PublicKey) -> Option<T>) -> Option<T> {
        self.state().used.iter().find_map(find)
    }

    /// Returns the channel's own connection, if it is open and leads to `node`.
    fn connection_to(&self, node: PublicKey) -> Option<Connection> {
        let connection = Connection { authenticator: self.state().connection.upgrade()? };
        (connection.node() == node && connection.is_open()).then_some(connection)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Channel {
    /// Returns the key of the fleet, if the channel leads to one.
    pub fn fleet(&self) -> Option<PublicKey> {
        self.pin().and_then(Pin::fleet)
    }

    /// Returns a channel that uses only the node of the fleet with the root key `node`. It dials until the load
    /// balancer picks that node. For a channel that leads to no fleet, this returns a clone.
    #[must_use]
    pub fn at_node(&self, node: PublicKey) -> Self {
        Self { only: self.fleet().map(|_| node), ..self.clone() }
    }

    /// Returns the holder of the connection that this channel uses.
    pub(super) fn holder(&self) -> Arc<ChannelInner> {
        let inner = &self.inner;
        let Some((fleet, root)) = self.fleet().zip(self.only) else { return Arc::clone(inner) };
        if inner.nodes.connection_to(root).is_some() {
            return Arc::clone(inner);
        }
        self.dedicated(fleet, root)
    }

    /// Returns the channel's own connection, if it is open and this channel may use it.
    pub(crate) fn open_connection(&self) -> Option<Connection> {
        match self.only {
            Some(node) => self.inner.nodes.connection_to(node),
            None => self.inner.state.try_lock().ok()?.open(),
        }
    }

    /// Returns the holder of a further connection to the node `root`.
    pub(super) fn dedicated(&self, fleet: PublicKey, root: PublicKey) -> Arc<ChannelInner> {
        let ChannelInner { client, host, port, created, nodes, .. } = &*self.inner;
        let mut state = nodes.state();
        state.dedicated.retain(|node, it| *node == root || is_in_use(it));
        state.used.insert(root);
        let holder = state.dedicated.entry(root).or_insert_with(|| {
            let trust = Trust::FleetNode { fleet, root };
            let inner = ChannelInner::new(Arc::clone(client), host.clone(), *port, trust);
            Arc::new(ChannelInner { created: *created, ..inner })
        });
        Arc::clone(holder)
    }

    /// Makes the next request dial again. Calls in flight on `connection` continue.
    pub(super) fn leave(&self, connection: &Connection) {
        // If the lock is taken, another call is replacing the connection, or the next attempt does.
        if let Ok(mut state) = self.inner.state.try_lock() {
            state
                .current
                .take_if(|it| Arc::ptr_eq(&it.connection.authenticator, &connection.authenticator));
        }
    }
}

fn is_in_use(holder: &Arc<ChannelInner>) -> bool {
    Arc::strong_count(holder) > 1 || holder.state.try_lock().is_ok_and(|it| it.open().is_some())
}
