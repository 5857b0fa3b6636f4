//! The key lists that responses have brought, in memory and in the home directory.

use std::collections::BTreeSet;
use std::sync::Arc;

use cmtp_codec::inline::{self, BadProof};
use cmtp_codec::{KeyList, PublicKey, Seal, Verified};
use parking_lot::RwLock;

use crate::trust::known_keys::KnownKeys;

#[derive(Debug)]
pub(super) struct KeyLists {
    stored: Option<KnownKeys>,
    lists: RwLock<Vec<Arc<Verified<KeyList>>>>,
    notify: Option<fn(&str)>,
    /// The nodes that the pinned fleet is known to have revoked.
    pub(super) revoked: RwLock<BTreeSet<PublicKey>>,
    /// The list of the latest response, if that was sealed with a key that another list has replaced.
    pub(super) outdated: RwLock<Option<Arc<Verified<KeyList>>>>,
}

impl KeyLists {
    pub(super) fn new(
        stored: Option<KnownKeys>,
        revoked: Vec<PublicKey>,
        notify: Option<fn(&str)>,
    ) -> Self {
        let lists = stored.as_ref().and_then(|it| it.all().ok()).unwrap_or_default();
        let revoked = RwLock::new(BTreeSet::from_iter(revoked));
        Self { stored, lists: RwLock::new(lists), notify, revoked, outdated: RwLock::default() }
    }

    /// Verifies a list that has arrived, and returns the newest list of its node.
    pub(super) fn newest_after(&self, received: KeyList) -> Option<Arc<Verified<KeyList>>> {
        let own = self.verified(received)?;
        Some(self.newer_than(&own).unwrap_or(own))
    }

    /// [INL-6] Returns the objection of another list to a seal that `own` allows.
    pub(super) fn objection(&self, seal: &Seal, own: &KeyList) -> Option<BadProof> {
        // [FLT-6] A new call is never under the tree that the roster lists.
        if self.revoked.read().contains(&own.root) {
            return Some(BadProof::RevokedNode);
        }
        if self.lists.read().iter().any(|it| it.root == own.root && it.is_marked(&seal.key)) {
            return Some(BadProof::StolenKey);
        }
        // [NKY-7] An older list must not bring a replaced key back.
        self.newer_than(own).filter(|it| !it.allows_seal(seal)).map(|_| BadProof::ReplacedKey)
    }

    fn newer_than(&self, own: &KeyList) -> Option<Arc<Verified<KeyList>>> {
        let lists = self.lists.read();
        let newer = lists.iter().filter(|it| it.root == own.root && it.number > own.number);
        newer.max_by_key(|it| it.number).cloned()
    }

    fn verified(&self, received: KeyList) -> Option<Arc<Verified<KeyList>>> {
        let known = self.lists.read().iter().find(|it| ****it == received).cloned();
        known.or_else(|| self.add(received))
    }

    fn add(&self, received: KeyList) -> Option<Arc<Verified<KeyList>>> {
        let list = Arc::new(received.verify().ok()?);
        // A home directory may be read-only, and each proof has its list anyway.
        let _optional = self.stored.as_ref().map(|it| it.keep(&list));
        let mut lists = self.lists.write();
        let earlier = || lists.iter().filter(|it| it.root == list.root);
        let is_new = |mark| !earlier().any(|it| it.marks().any(|known| known == mark));
        if earlier().next().is_some() && list.marks().any(is_new) {
            self.notify.inspect(|notify| notify(NEW_MARK));
        }
        if lists.len() >= LISTS_MAX {
            let unmarked = lists.iter().position(|it| it.marks().next().is_none());
            lists.remove(unmarked.unwrap_or(0));
        }
        lists.push(Arc::clone(&list));
        Some(list)
    }
}

/// [RCP-17] No other list makes a proof invalid, so a response is verified under its own list. The reader
/// then asks for an [objection](KeyLists::objection).
impl inline::KeyLists for KeyLists {
    fn newest(&self, received: KeyList) -> Option<Arc<Verified<KeyList>>> {
        self.verified(received)
    }

    fn is_marked(&self, _root: &PublicKey, _key: &PublicKey) -> bool {
        false
    }
}

const NEW_MARK: &str = "warning: the node has declared a signing key stolen, so its earlier proofs are no longer \
                        authentic; run `cmtp prove` for those that you need";
/// More than the nodes of a fleet that run at once.
const LISTS_MAX: usize = 1024;
