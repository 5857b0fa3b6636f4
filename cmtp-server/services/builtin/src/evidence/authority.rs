//! The node's one queue for its timestamp authority.

use std::sync::Arc;

use cmtp_client_core::evidence::{Tsa, TsaQueue};
use cmtp_server_core::config::TimestampSettings;
use parking_lot::Mutex;

/// The queue that checkpoints and exports share. It outlasts a reload, as the authority's rate limit does.
#[derive(Default)]
pub struct AuthorityQueue(Mutex<Option<Arc<TsaQueue>>>);

impl AuthorityQueue {
    /// [TSP-11] Returns the queue for `settings`, which is a new one only for another authority.
    pub(crate) fn under(&self, settings: &TimestampSettings) -> Arc<TsaQueue> {
        let tsa = Tsa::from(settings.tsa.clone());
        let mut current = self.0.lock();
        current.take_if(|queue| *queue.tsa() != tsa);
        let queue = current.get_or_insert_with(|| Arc::new(TsaQueue::new(tsa)));
        queue.set_gap(settings.gap);
        Arc::clone(queue)
    }
}
