//! A shared handle to the node's current keys, with notification of rotations.

use std::sync::Arc;

use cmtp_codec::{PublicKey, SigningKey};
use tokio::sync::watch;

use crate::node_keys::{NodeKeys, OWN_PERSONA};

/// The node's current keys. Clones share them.
#[derive(Clone, Debug)]
pub struct CurrentKeys {
    did: PublicKey,
    keys: watch::Sender<Arc<NodeKeys>>,
}

impl CurrentKeys {
    pub fn new(keys: Arc<NodeKeys>) -> Self {
        Self { did: keys.public(), keys: watch::Sender::new(keys) }
    }

    /// Returns the node's identity: its root key, which is never replaced.
    pub const fn did(&self) -> PublicKey {
        self.did
    }

    /// Returns whether `caller` is the node's operator: either the root key, or the persona derived
    /// from the secret stored with the online keys.
    pub fn is_operator(&self, caller: &PublicKey) -> bool {
        let own = || self.with(|keys| SigningKey::from_seed(&keys.derived(OWN_PERSONA)));
        *caller == self.did || own().is_ok_and(|own| own.public() == *caller)
    }

    pub fn get(&self) -> Arc<NodeKeys> {
        Arc::clone(&self.keys.borrow())
    }

    /// Borrows the keys briefly, without cloning them.
    pub fn with<T>(&self, read: impl FnOnce(&NodeKeys) -> T) -> T {
        read(&self.keys.borrow())
    }

    /// Subscribes to key rotations.
    pub fn watch(&self) -> watch::Receiver<Arc<NodeKeys>> {
        self.keys.subscribe()
    }

    pub fn replace(&self, newer: Arc<NodeKeys>) {
        self.keys.send_replace(newer);
    }
}
