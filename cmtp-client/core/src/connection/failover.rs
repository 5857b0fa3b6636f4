//! Detects that a member of a cluster or a node of a fleet has failed, and connects to another. See
//! `cmtp-spec/spec/31-cluster.md`.

use std::time::Duration;

use cmtp_base::runtime::{sleep, timeout};

use crate::connection::Connection;
use crate::connection::dial::{Address, Dialed, Dialer, HEAD_START, KEEP_ALIVE};
use crate::connection::fallback::HeadStart;

/// Monitors a connection to a node that has other addresses.
#[derive(Debug)]
pub(super) struct Failover {
    quic: quinn::Connection,
    address: Address,
    dialer: Dialer,
}

impl Failover {
    pub(super) fn new(dialed: &Dialed, dialer: Dialer) -> Self {
        let quic = dialed.connection.wire().quic.clone();
        let address = dialed.address.clone();
        let dialer = Dialer { silent: Some(address.clone()), ..dialer };
        Self { quic, address, dialer }
    }

    pub(super) fn monitors(&self, connection: &Connection) -> bool {
        connection.wire().quic.stable_id() == self.quic.stable_id()
    }

    /// Waits until the monitored address is silent while another works, and returns a connection
    /// to that one. Returns `None` once the monitored connection has closed.
    pub(super) async fn replacement(&self) -> Option<Dialed> {
        let searching = async {
            loop {
                let received = self.silence().await;
                let other = tokio::select! {
                    () = self.receives_more_than(received) => None,
                    other = self.dial_other() => other,
                };
                if let Some(other) = other.filter(|_| self.received() == received) {
                    return other;
                }
            }
        };
        tokio::select! {
            biased;
            _closed = self.quic.closed() => None,
            other = searching => Some(other),
        }
    }

    /// [CLU-45] Waits until a keep-alive is overdue, and returns the number of datagrams received.
    async fn silence(&self) -> u64 {
        let mut received = self.received();
        // Counted in checks, so that time in which this process did not run does not count.
        let mut silent = Duration::ZERO;
        while silent < KEEP_ALIVE + self.patience() {
            sleep(CHECK_INTERVAL).await;
            let before = std::mem::replace(&mut received, self.received());
            silent = if received == before { silent + CHECK_INTERVAL } else { Duration::ZERO };
        }
        received
    }

    async fn receives_more_than(&self, received: u64) {
        while self.received() == received {
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Connects to another address. Returns `None` if that fails, or if the monitored one works.
    async fn dial_other(&self) -> Option<Dialed> {
        let other = self.dialer.dial().await.ok()?;
        // One address leads to all nodes of a fleet, so only the monitored connection can show that its own is back.
        if self.dialer.trust.fleet().is_some() {
            sleep(self.patience()).await;
            return Some(other);
        }
        if other.address.is_same_member(&self.address) {
            return None;
        }
        // [CLU-46] An outage of all addresses may just have ended. QUIC has backed off by then, so
        // a new handshake shows that sooner than the monitored connection does.
        let again = self.dialer.clone().dial_address(self.address.clone(), HeadStart::none());
        let is_back = matches!(timeout(self.patience(), again).await, Ok(Ok(_)));
        (!is_back).then_some(other)
    }

    /// Returns the time in which a live member responds. It is never less than the delay after which
    /// a new client tries the next address.
    fn patience(&self) -> Duration {
        HEAD_START.max(self.quic.rtt() * ROUND_TRIPS)
    }

    fn received(&self) -> u64 {
        self.quic.stats().udp_rx.datagrams
    }
}

/// A handshake takes up to three round trips: Retry, TLS and the node's keys. One more allows for
/// jitter.
const ROUND_TRIPS: u32 = 4;
/// Adds at most a fifth to the 1.25 seconds that it takes to notice a silence.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
