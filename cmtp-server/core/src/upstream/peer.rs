//! The node's links to the peers that it calls: `cmtp-spec/spec/34-mesh.md`.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cmtp_client_core::PeerLink;
use cmtp_codec::PublicKey;
use cmtp_server_store::ledger::Ledger;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::access::Iam;
use crate::access::peers::{Peer, Peers};
use crate::upstream::peer::connector::Connector;
use crate::upstream::peer::logs::PeerLogs;

mod connector;
pub mod logs;

/// One link to each peer that has an address.
pub struct Links {
    slots: Mutex<HashMap<PublicKey, Arc<LinkSlot>>>,
    logs: PeerLogs,
}

/// The link to one peer, and the writes that depend on it.
#[derive(Default)]
pub(crate) struct LinkSlot {
    state: watch::Sender<LinkState>,
    /// The number of this node's newest key list that the peer has accepted.
    announced: Mutex<Option<u64>>,
    open_writes: AtomicU64,
}

#[derive(Clone, Default)]
enum LinkState {
    /// No attempt has failed since the link was last up.
    #[default]
    Connecting,
    Up(Arc<PeerLink>),
    /// The last attempt failed, for this reason.
    Down(String),
    /// The peer's log conflicts with the known one, as described.
    Forked(String),
}

/// A write that counts as open until this is dropped.
pub(crate) struct OpenWrite<'a>(&'a LinkSlot);

/// The state of one peer, for the operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PeerStatus {
    /// The peer's local name.
    pub name: String,
    /// The peer's DID.
    pub did: String,
    /// The state of this node's link to the peer.
    pub link: LinkStatus,
    /// The reason why the link is down or forked.
    pub trouble: Option<String>,
    /// The number of the peer's newest known key list.
    pub key_list: Option<u64>,
    /// The number of this node's newest key list that the peer has accepted on a link.
    pub announced_key_list: Option<u64>,
    /// The number of writes to the peer that have no outcome yet.
    pub open_forwards: u64,
}

/// The state of a link to a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum LinkStatus {
    /// The peer has no address, so this node does not call it.
    None,
    /// The node is connecting.
    Connecting,
    /// The node can forward requests.
    Up,
    /// The peer is unreachable, or rejects the link.
    Down,
    /// The peer's log conflicts with the known one, and the operator has not accepted it.
    Forked,
}

impl Links {
    /// Creates the links of the node in the data directory `data`. [`Links::keep`] connects them.
    pub fn new(data: &Path) -> Self {
        Self { slots: Mutex::default(), logs: PeerLogs::new(data) }
    }

    pub(crate) fn slot(&self, peer: &PublicKey) -> Arc<LinkSlot> {
        Arc::clone(self.slots.lock().entry(*peer).or_default())
    }

    /// Maintains a link to each peer that has an address. Never returns.
    pub async fn keep(&self, iam: &Iam, ledger: &Ledger) {
        let (mut peers, mut running) = (iam.peers.watch(), FuturesUnordered::new());
        let mut started: Vec<Arc<Peer>> = Vec::new();
        loop {
            let current = peers.borrow_and_update().clone();
            let is_in = |all: &[Arc<Peer>], peer| all.iter().any(|it| Arc::ptr_eq(it, peer));
            for old in started.iter().filter(|old| !is_in(&current, old)) {
                self.slot(&old.settings.did).state.send_replace(LinkState::Connecting);
            }
            for peer in current.iter().filter(|peer| !is_in(&started, peer)) {
                let (slot, peer) = (self.slot(&peer.settings.did), Arc::clone(peer));
                running.push(Connector { iam, ledger, logs: &self.logs, peer, slot }.run());
            }
            started = current;
            loop {
                tokio::select! {
                    // `iam` owns the sender, so the channel cannot close.
                    _never_closed = peers.changed() => break,
                    Some(()) = running.next() => {}
                }
            }
        }
    }

    /// Returns the state of each peer.
    pub fn status(&self, peers: &Peers) -> Vec<PeerStatus> {
        let status = |peer: Arc<Peer>| {
            let (did, slot) = (peer.settings.did, self.slot(&peer.settings.did));
            let (link, trouble) = match slot.state.borrow().clone() {
                _ if peer.settings.address.is_none() => (LinkStatus::None, None),
                LinkState::Connecting => (LinkStatus::Connecting, None),
                LinkState::Up(_) => (LinkStatus::Up, None),
                LinkState::Down(why) => (LinkStatus::Down, Some(why)),
                LinkState::Forked(why) => (LinkStatus::Forked, Some(why)),
            };
            PeerStatus {
                name: peer.settings.name.clone(),
                did: did.to_string(),
                link,
                trouble,
                key_list: peers.keys(&did).map(|keys| keys.number),
                announced_key_list: *slot.announced.lock(),
                open_forwards: slot.open_writes(),
            }
        };
        peers.all().into_iter().map(status).collect()
    }
}

impl LinkSlot {
    /// Returns a link on which the peer knows this node's key list number `list`.
    ///
    /// Waits up to `timeout` while the node connects, but not if the link is down.
    pub(crate) async fn link(&self, list: u64, timeout: Duration) -> Option<Arc<PeerLink>> {
        let is_settled = |state: &LinkState| match state {
            LinkState::Connecting => false,
            LinkState::Up(link) => link.is_open() && *self.announced.lock() >= Some(list),
            LinkState::Down(_) | LinkState::Forked(_) => true,
        };
        let mut state = self.state.subscribe();
        match &*tokio::time::timeout(timeout, state.wait_for(is_settled)).await.ok()?.ok()? {
            LinkState::Up(link) => Some(Arc::clone(link)),
            _ => None,
        }
    }

    pub(crate) fn open_writes(&self) -> u64 {
        self.open_writes.load(Ordering::Relaxed)
    }

    /// Counts a write as open.
    pub(crate) fn open_write(&self) -> OpenWrite<'_> {
        self.open_writes.fetch_add(1, Ordering::Relaxed);
        OpenWrite(self)
    }
}

impl Drop for OpenWrite<'_> {
    fn drop(&mut self) {
        self.0.open_writes.fetch_sub(1, Ordering::Relaxed);
    }
}
