//! The connections that are closed when a program ends.

use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use cmtp_client::door::Gateway;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::node::Shared;

/// The connections of a process, or of one JavaScript thread. Clones share them.
///
/// It keeps none of them open.
#[derive(Clone, Debug, Default)]
pub struct Connections {
    pub(crate) nodes: WeakList<Shared>,
    /// A gateway outlives all handles while it completes a proof.
    pub(crate) gateways: WeakList<Gateway>,
}

#[derive(Debug)]
pub(crate) struct WeakList<T>(Arc<Mutex<Vec<Weak<T>>>>);

impl Connections {
    /// Closes each like [`Node::close`](crate::Node::close).
    pub async fn close(&self) {
        let nodes = self.nodes.alive();
        nodes.iter().for_each(|node| node.closed.cancel());
        drain(self.gateways.alive()).await;
        for node in nodes {
            node.local.disconnect().await;
        }
    }
}

/// Ends the streams of `gateways`, and waits until their proofs are stored.
pub(crate) async fn drain(gateways: Vec<Arc<Gateway>>) {
    let closing: JoinSet<()> =
        gateways.into_iter().map(|gateway| async move { gateway.close().await }).collect();
    // A proof that is not complete by then stays a `.part` file.
    let _elapsed = timeout(DRAIN_TIMEOUT, closing.join_all()).await;
}

impl<T> WeakList<T> {
    pub(crate) fn add(&self, item: &Arc<T>) {
        let mut items = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        items.retain(|item| item.strong_count() > 0);
        items.push(Arc::downgrade(item));
    }

    fn alive(&self) -> Vec<Arc<T>> {
        let items = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        items.iter().filter_map(Weak::upgrade).collect()
    }
}

impl<T> Clone for WeakList<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> Default for WeakList<T> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

/// Time for the API calls in flight to finish.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
