//! The node's peers, their rights and their key lists: `cmtp-spec/spec/34-mesh.md`.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cmtp_client_core::NodeUrl;
use cmtp_codec::mesh::{PeerError, PeerList, PeerSettings};
use cmtp_codec::{KeyList, PublicKey, Scope, Verified};
use cmtp_policy::{Decider, Policies, Subject};
use cmtp_server_store::index::Index;
use cmtp_server_store::journal::Journal;
use cmtp_server_store::ledger::{Ledger, RebuildError};
use cmtp_spec::{EntryType, SECOND, limits};
use tokio::sync::{Mutex, watch};
use tokio_util::sync::CancellationToken;

pub mod rows;

/// The peers in force, and the newest journalled key list of each.
pub struct Peers {
    active: watch::Sender<Vec<Arc<Peer>>>,
    keys: watch::Sender<HashMap<PublicKey, Arc<Verified<KeyList>>>>,
    /// The times at which each peer's recent key lists were journalled. Locked while one is, so
    /// that the lists are in order.
    learned: Mutex<HashMap<PublicKey, Vec<Instant>>>,
    index: Arc<Index>,
}

/// One peer under one version of its settings.
#[derive(Debug)]
pub struct Peer {
    pub(crate) settings: PeerSettings,
    /// The inner targets that its callers may use.
    pub(crate) scope: Scope,
    pub(crate) policies: Decider,
    /// Cancelled when the peer is removed or its settings change.
    pub(crate) replaced: CancellationToken,
}

impl Peers {
    /// Loads the journal's newest list of peers, and their key lists.
    pub fn open(index: Arc<Index>, journal: &Journal) -> io::Result<Self> {
        let keys = rows::key_lists(&index)?.into_iter().map(|it| (it.root, Arc::new(it)));
        let mut active = Vec::new();
        if let Some(entry) = rows::newest_list(&index)? {
            let piece = journal.piece(entry)?;
            let note = piece.hidden.content(&piece.entry.seal).unwrap_or_default();
            let peers = PeerList::from_note(&note)
                .and_then(|list| list.peers().iter().map(Peer::new).collect());
            // The operator must be able to start the node and correct the list.
            active = peers.unwrap_or_else(|error| {
                tracing::error!(%error, "cannot use the journal's list of peers");
                Vec::new()
            });
        }
        let (active, keys) = (watch::Sender::new(active), watch::Sender::new(keys.collect()));
        Ok(Self { active, keys, learned: Mutex::default(), index })
    }

    /// Returns the peer with this root key.
    pub(crate) fn get(&self, did: &PublicKey) -> Option<Arc<Peer>> {
        self.active.borrow().iter().find(|peer| peer.settings.did == *did).cloned()
    }

    /// Returns all peers, in ascending order of their names.
    pub(crate) fn all(&self) -> Vec<Arc<Peer>> {
        self.active.borrow().clone()
    }

    /// Returns the settings of all peers.
    pub fn list(&self) -> PeerList {
        let settings = self.active.borrow().iter().map(|peer| peer.settings.clone()).collect();
        // They came from a valid list.
        PeerList::new(settings).unwrap_or_default()
    }

    /// Subscribes to changes of the peers.
    pub(crate) fn watch(&self) -> watch::Receiver<Vec<Arc<Peer>>> {
        self.active.subscribe()
    }

    /// Activates the result of [`check`]. Peers whose settings are the same are not disturbed.
    pub fn replace(&self, mut peers: Vec<Arc<Peer>>) {
        let mut replaced = self.all();
        for peer in &mut peers {
            if let Some(at) = replaced.iter().position(|old| old.settings == peer.settings) {
                *peer = replaced.swap_remove(at);
            }
        }
        self.active.send_replace(peers);
        replaced.iter().for_each(|peer| peer.replaced.cancel());
    }

    /// [MSH-4] Whether `did` is a peer, or was removed less than `id-window` before `now`.
    pub(crate) fn may_link(&self, did: &PublicKey, now: u64) -> bool {
        let is_recent = |removed: u64| now < removed.saturating_add(limits::ID_WINDOW * SECOND);
        self.get(did).is_some()
            || rows::removal_time(&self.index, did).ok().flatten().is_some_and(is_recent)
    }

    /// Returns the newest known key list of a present or former peer.
    pub(crate) fn keys(&self, did: &PublicKey) -> Option<Arc<Verified<KeyList>>> {
        self.keys.borrow().get(did).cloned()
    }

    /// Subscribes to newer key lists of any peer.
    pub(crate) fn watch_keys(&self) -> watch::Receiver<HashMap<PublicKey, Arc<Verified<KeyList>>>> {
        self.keys.subscribe()
    }

    /// Journals a list from a link if it is newer than the known one, and returns the newest of the
    /// two.
    pub(crate) async fn learn(
        &self,
        ledger: &Ledger,
        list: Arc<Verified<KeyList>>,
    ) -> Result<Arc<Verified<KeyList>>, KeyListError> {
        let known = || self.keys(&list.root).filter(|known| known.number >= list.number);
        // [MSH-3] The peer's seals would fail under the known list, although the link is up.
        let is_other =
            |known: &Arc<Verified<KeyList>>| known.number == list.number && *known != list;
        if let Some(known) = known() {
            return if is_other(&known) {
                Err(KeyListError::Conflict(list.number))
            } else {
                Ok(known)
            };
        }
        let mut learned = self.learned.lock().await;
        if let Some(known) = known() {
            return Ok(known);
        }
        // No quota covers these entries, and they may use the reserved disk space.
        let recent = learned.entry(list.root).or_default();
        recent.retain(|time| time.elapsed() < Duration::from_secs(3600));
        if recent.len() >= KEY_LISTS_PER_HOUR {
            return Err(KeyListError::TooMany);
        }
        self.record(ledger, &list).await?;
        recent.push(Instant::now());
        Ok(list)
    }

    /// Journals a list that the operator has delivered, if it is newer than the known one.
    pub async fn import(
        &self,
        ledger: &Ledger,
        list: Verified<KeyList>,
    ) -> Result<(), RebuildError> {
        let _in_order = self.learned.lock().await;
        if self.keys(&list.root).is_some_and(|known| known.number >= list.number) {
            return Ok(());
        }
        self.record(ledger, &Arc::new(list)).await
    }

    async fn record(
        &self,
        ledger: &Ledger,
        list: &Arc<Verified<KeyList>>,
    ) -> Result<(), RebuildError> {
        // [MSH-3] A node MUST journal a peer's key list before it relies on it.
        ledger.note(EntryType::PEER_KEYS, &list.to_bytes()).await?;
        self.keys.send_modify(|all| drop(all.insert(list.root, Arc::clone(list))));
        Ok(())
    }
}

impl Peer {
    /// [LIM-16] Returns the name of the peer's share of the node.
    pub(crate) fn route_name(&self) -> String {
        format!("the peer {}", self.settings.name)
    }

    fn new(settings: &PeerSettings) -> Result<Arc<Self>, PeerError> {
        let policies =
            Policies::of(&settings.policy_files()?).map_err(|it| invalid(settings, it))?;
        Ok(Arc::new(Self {
            scope: settings.scope()?,
            policies: Decider::new(policies),
            settings: settings.clone(),
            replaced: CancellationToken::new(),
        }))
    }

    /// [MSH-6] Whether `caller`, who has `subject`, may call this peer through the node.
    pub(crate) fn is_open_to(&self, caller: &PublicKey, subject: &Subject) -> bool {
        subject.may_call_peer(caller, &self.settings)
    }

    /// [MSH-7] Returns the part of `subject` that the node attests to this peer.
    pub(crate) fn vouched(&self, subject: &Subject) -> Subject {
        subject.vouched_to(&self.settings)
    }
}

/// Checks that the node `own` can use `list`, and prepares its peers.
pub fn check(list: &PeerList, own: &PublicKey) -> Result<Vec<Arc<Peer>>, PeerError> {
    let prepare = |settings: &PeerSettings| {
        if settings.did == *own {
            return Err(invalid(settings, "this is the node's own DID; use the other node's"));
        }
        if let Some(address) = &settings.address {
            let url = NodeUrl::of_node(address).ok();
            if url.is_none() || address.contains(['/', '@']) {
                return Err(invalid(settings, format!("expected host:port, not {address:?}")));
            }
        }
        let peer = Peer::new(settings)?;
        // A misspelled `forbid` would not apply.
        let checked = peer.policies.policies().check(&Policies::none());
        checked.map(|()| peer).map_err(|error| invalid(settings, error))
    };
    list.peers().iter().map(prepare).collect()
}

fn invalid(settings: &PeerSettings, cause: impl ToString) -> PeerError {
    PeerError::Invalid { name: settings.name.clone(), cause: cause.to_string() }
}

/// The reason why a key list from a link is not in force.
#[derive(Debug, thiserror::Error)]
pub(crate) enum KeyListError {
    #[error(
        "the peer has sent {KEY_LISTS_PER_HOUR} new key lists in an hour; wait, or import its list with cmtpd peer keys"
    )]
    TooMany,
    #[error(
        "the peer has signed two different key lists with the number {0}, as after a restore; its operator must run: cmtpd keys rotate"
    )]
    Conflict(u64),
    #[error("cannot journal the peer's key list: {0}")]
    Journal(#[from] RebuildError),
}

/// Far more rotations than an incident needs, and at most 100 KiB of entries.
const KEY_LISTS_PER_HOUR: usize = 16;
