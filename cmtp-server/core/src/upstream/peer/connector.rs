//! The task that connects to one peer, and watches its keys and its log.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use cmtp_client_core::{LinkConfig, LogSeen, PeerLink};
use cmtp_codec::log::GrowthError;
use cmtp_server_store::ledger::Ledger;
use cmtp_server_store::node_keys::NodeKeys;
use cmtp_spec::limits;
use tokio::time::{Instant, sleep, sleep_until};

use crate::access::Iam;
use crate::access::peers::Peer;
use crate::upstream::peer::logs::PeerLogs;
use crate::upstream::peer::{LinkSlot, LinkState};

/// Maintains the link to one peer.
pub(super) struct Connector<'a> {
    pub(super) iam: &'a Iam,
    pub(super) ledger: &'a Ledger,
    pub(super) logs: &'a PeerLogs,
    pub(super) peer: Arc<Peer>,
    pub(super) slot: Arc<LinkSlot>,
}

impl Connector<'_> {
    /// Runs until the peer is removed or its settings change.
    pub(super) async fn run(self) {
        let Some(address) = &self.peer.settings.address else { return };
        tokio::select! {
            biased;
            () = self.peer.replaced.cancelled() => {}
            never = self.reconnect(address) => match never {},
        }
    }

    async fn reconnect(&self, address: &str) -> Infallible {
        let mut own_keys = self.iam.keys.watch();
        loop {
            let (started, own) = (Instant::now(), Arc::clone(&own_keys.borrow_and_update()));
            let next = match self.connect(address, &own).await {
                Ok(link) => {
                    let link = Arc::new(link);
                    *self.slot.announced.lock() = Some(own.list().number);
                    self.set(LinkState::Up(Arc::clone(&link)));
                    tokio::select! {
                        // A new link brings the new list to the peer.
                        _never_closed = own_keys.changed() => LinkState::Connecting,
                        () = link.ended() => LinkState::Connecting,
                        state = self.follow_keys(&link) => state,
                        state = self.follow_log(address, &own) => state,
                    }
                }
                Err(state) => state,
            };
            self.set(next);
            sleep_until(started + RETRY_INTERVAL).await;
        }
    }

    /// Opens a link. An error is the state that the failure leaves.
    async fn connect(&self, address: &str, own: &NodeKeys) -> Result<PeerLink, LinkState> {
        let (name, peer) = (&self.peer.settings.name, self.peer.settings.did);
        // [MSH-5] After a conflict, a node MUST NOT forward until its operator accepts the log.
        if let Some(conflict) = self.logs.conflict(&peer).map_err(down)? {
            return Err(LinkState::Forked(conflict));
        }
        let config = LinkConfig {
            address,
            peer,
            // [MSH-3] A list with a lower number MUST be rejected.
            known_list: self.iam.peers.keys(&peer).map_or(0, |keys| keys.number),
            logs: self.logs.known(&peer).map_err(down)?,
            own_keys: own.key_list(),
            tls_key: own.tls_signer(),
        };
        let (link, seen) = PeerLink::connect(config).await.map_err(down)?;
        match seen {
            // An unverified checkpoint proves no conflict, and can result from a key rotation.
            LogSeen::Broken(broken) if matches!(broken.fault, GrowthError::Checkpoint(_)) => {
                return Err(down(broken));
            }
            LogSeen::Broken(broken) => {
                let conflict = format!("{broken}; to forward again, run: cmtpd peer accept {name}");
                self.logs.record_conflict(&peer, &conflict).map_err(down)?;
                return Err(LinkState::Forked(conflict));
            }
            LogSeen::Unknown(error) => return Err(down(error)),
            LogSeen::Followed { .. } => {
                tracing::warn!(peer = %name, "the peer was restored from a backup and has a new log");
            }
            _ => {}
        }
        self.iam.peers.learn(self.ledger, link.keys()).await.map_err(down)?;
        Ok(link)
    }

    /// Journals each key list that the peer announces. Returns if the link is no longer trusted.
    async fn follow_keys(&self, link: &PeerLink) -> LinkState {
        let mut known = self.iam.peers.watch_keys();
        loop {
            let keys = link.keys();
            match self.iam.peers.learn(self.ledger, Arc::clone(&keys)).await {
                // The other end lacks the newest list, so it may hold stolen keys.
                Ok(newest) if newest.number > keys.number => return LinkState::Connecting,
                Ok(_) => tokio::select! {
                    _newer = link.newer_keys(keys.number) => {}
                    // `iam` owns the sender, so the channel cannot close.
                    _never_closed = known.changed() => {}
                },
                Err(error) => return down(error),
            }
        }
    }

    /// [MSH-5] Checks the peer's log at intervals. Returns if it conflicts with the known one.
    async fn follow_log(&self, address: &str, own: &NodeKeys) -> LinkState {
        loop {
            sleep(Duration::from_secs(limits::PEER_LOG_INTERVAL)).await;
            // A node sends its checkpoint only at the start of a connection.
            if let Err(forked @ LinkState::Forked(_)) = self.connect(address, own).await {
                return forked;
            }
        }
    }

    /// Publishes the link's state, and logs a change.
    fn set(&self, state: LinkState) {
        let peer = &self.peer.settings.name;
        match (self.slot.state.send_replace(state.clone()), state) {
            (LinkState::Down(before), LinkState::Down(now)) if before == now => {}
            (LinkState::Forked(_), LinkState::Forked(_)) | (_, LinkState::Connecting) => {}
            (_, LinkState::Up(_)) => tracing::info!(%peer, "linked to the peer"),
            (_, LinkState::Down(error)) => tracing::warn!(%peer, %error, "cannot link to the peer"),
            (_, LinkState::Forked(error)) => {
                tracing::error!(%peer, %error, "the peer's log forked")
            }
        }
    }
}

fn down(cause: impl ToString) -> LinkState {
    LinkState::Down(cause.to_string())
}

/// Minimum time between two attempts to connect.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
