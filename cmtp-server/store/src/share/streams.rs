//! [LIM-13] The request streams that the connections of one address share.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use crate::share::pool::Account;

/// One connection's share of its address's request streams.
///
/// Idle connections, and those of killed clients, do not reduce the share of a busy one. QUIC cannot take back a
/// stream that it has allowed, so a connection stays busy until it ends.
#[derive(Debug)]
pub struct StreamShare {
    account: Arc<Account>,
    _counted: Arc<()>,
    busy: OnceLock<Arc<()>>,
    /// The streams that were opened in the current period.
    opened: AtomicU64,
}

impl StreamShare {
    /// Counts a connection of `account`, until the result is dropped.
    pub fn new(account: &Arc<Account>) -> Self {
        Self {
            account: Arc::clone(account),
            _counted: Arc::clone(&account.connections),
            busy: OnceLock::new(),
            opened: AtomicU64::new(0),
        }
    }

    /// Returns the number of streams that may be open, of the `max` of a single connection. Waiting requests are extra.
    pub fn limit(&self, max: u64, waiting: u64) -> u64 {
        let sharers = match self.busy.get() {
            Some(busy) => busy,
            None => &self.account.connections,
        };
        // The account has one of the references.
        let connections = Arc::strong_count(sharers) as u64 - 1;
        let shares = if self.account.is_alone() { connections } else { 2 * connections };
        ((max / shares).max(1) + waiting).min(max)
    }

    /// Counts a new stream. Returns whether that makes the connection busy, which may raise its limit.
    pub fn count(&self, max: u64) -> bool {
        self.busy.get().is_none()
            && self.opened.fetch_add(1, Ordering::Relaxed) + 1 >= self.limit(max, 0)
            && self.busy.set(Arc::clone(&self.account.busy_connections)).is_ok()
    }

    /// Starts the next period, in which a connection has to open its whole share to become busy.
    pub fn start_period(&self) {
        self.opened.store(0, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shares(count: usize) -> Vec<StreamShare> {
        let account = Arc::new(Account::new([192, 0, 2, 1].into(), Arc::default()));
        (0..count).map(|_| StreamShare::new(&account)).collect()
    }

    #[test]
    fn connections_of_an_address_share_its_streams() {
        // [LIM-13]
        for (connections, waiting, streams) in
            [(1, 0, 256), (2, 0, 128), (512, 0, 1), (512, 3, 4), (2, 200, 256)]
        {
            assert_eq!(shares(connections)[0].limit(256, waiting), streams, "{connections}");
        }
    }

    #[test]
    fn a_busy_connection_shares_only_with_busy_ones() {
        // [LIM-13]
        let mut shares = shares(16);
        let open = |share: &StreamShare, count| (0..count).filter(|_| share.count(256)).count();
        for _ in 0..3 {
            shares[0].start_period();
            assert_eq!((open(&shares[0], 15), shares[0].limit(256, 0)), (0, 16));
        }
        assert_eq!((open(&shares[1], 100), shares[1].limit(256, 0)), (1, 256));
        open(&shares[2], 16);
        shares[1].start_period();
        assert_eq!([0, 1, 2].map(|it| shares[it].limit(256, 0)), [16, 128, 128]);
        shares.truncate(2);
        assert_eq!(shares[1].limit(256, 0), 256);
    }
}
