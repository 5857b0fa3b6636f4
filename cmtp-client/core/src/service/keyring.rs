//! Fetching and caching of route keys.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use async_nats::service::{NATS_SERVICE_ERROR, NATS_SERVICE_ERROR_CODE};
use async_nats::{Client, Request};
use cmtp_base::clock;
use cmtp_bus::{SealError, SealingKey};
use cmtp_codec::{
    Ask, Envelope, KeyId, KeyList, KeysError, MacKey, PublicKey, SealedKeys, SigningKey, Verified,
};
use cmtp_spec::{binding, limits};
use parking_lot::RwLock;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// The keys of one route, for one session of its node.
#[derive(Clone, Debug)]
pub(crate) struct RouteKeys {
    pub(crate) list: Arc<Verified<KeyList>>,
    pub(crate) request_key: MacKey,
    pub(crate) answer_key: MacKey,
}

/// An instance's cache of route keys.
#[derive(Debug)]
pub(crate) struct Keyring {
    client: Client,
    key: Arc<SigningKey>,
    instance: KeyId,
    /// Per-node state. Its lock allows only one key request to a node at a time.
    fetch_state: HashMap<PublicKey, Mutex<FetchState>>,
    cache: RwLock<KeyCache>,
}

#[derive(Debug)]
struct FetchState {
    /// Earliest time for the next key request.
    next: Instant,
    /// The highest key list number seen from the node.
    seen: u64,
    /// Time of the last failed request for each key id.
    failed: HashMap<KeyId, Instant>,
}

#[derive(Debug, Default)]
struct KeyCache {
    keys: HashMap<(PublicKey, KeyId), Arc<RouteKeys>>,
    /// Insertion order, for eviction.
    order: VecDeque<(PublicKey, KeyId)>,
}

impl Keyring {
    pub(crate) fn new(
        client: Client,
        key: Arc<SigningKey>,
        instance: KeyId,
        nodes: &[PublicKey],
    ) -> Self {
        let fetch_state =
            || Mutex::new(FetchState { next: Instant::now(), seen: 0, failed: HashMap::new() });
        let fetch_state = nodes.iter().map(|node| (*node, fetch_state())).collect();
        Self { client, key, instance, fetch_state, cache: RwLock::default() }
    }

    /// Returns the cached keys with this id.
    pub(crate) fn find(&self, node: PublicKey, id: KeyId) -> Option<Arc<RouteKeys>> {
        let cache = self.cache.read();
        cache.keys.get(&(node, id)).cloned()
    }

    /// Returns the keys with this id, fetching them from the node if needed. Returns `None` if that
    /// fails.
    ///
    /// Cancel safe.
    pub(crate) async fn obtain(&self, node: PublicKey, id: KeyId) -> Option<Arc<RouteKeys>> {
        let started = Instant::now();
        // [NAT-22] At most one key request to a node is in flight.
        let mut fetch_state = self.fetch_state.get(&node)?.lock().await;
        if let Some(keys) = self.find(node, id) {
            return Some(keys);
        }
        // A request for the same id failed while we waited for the lock.
        if fetch_state.failed.get(&id).is_some_and(|at| *at >= started) {
            return None;
        }
        // [NAT-22] The rate of key requests MUST NOT exceed `service-asks-max`.
        tokio::time::sleep_until(fetch_state.next).await;
        fetch_state.next = Instant::now() + FETCH_INTERVAL;
        match self.fetch(node, id, fetch_state.seen).await {
            Ok(keys) => {
                fetch_state.seen = keys.list.number;
                let keys = Arc::new(keys);
                self.store(node, id, keys.clone());
                Some(keys)
            }
            Err(error) => {
                tracing::warn!(node = %node, key_id = %id, %error, "can't fetch route keys");
                if fetch_state.failed.len() >= KEYS_MAX {
                    fetch_state.failed.clear();
                }
                fetch_state.failed.insert(id, Instant::now());
                None
            }
        }
    }

    async fn fetch(&self, node: PublicKey, id: KeyId, seen: u64) -> Result<RouteKeys, FetchError> {
        let sealing_key = SealingKey::generate()?;
        let ask = Ask {
            node,
            instance: self.instance,
            sealing_key: sealing_key.public(),
            time: clock::now(),
        };
        let ask = ask.sign(id, &self.key);
        let subject = node_subject(node, binding::BUS_KEYS_SUFFIX);
        let request = Request::new().payload(ask.to_bytes()).timeout(Some(FETCH_TIMEOUT));
        let reply = self.client.send_request(subject, request).await?;
        let headers = reply.headers.unwrap_or_default();
        if let Some(code) = headers.get(NATS_SERVICE_ERROR_CODE) {
            let text = headers.get(NATS_SERVICE_ERROR).map(ToString::to_string);
            return Err(FetchError::Rejected {
                code: code.to_string(),
                text: text.unwrap_or_default(),
            });
        }
        let envelope = Envelope::decode(reply.payload, 0).map_err(KeysError::Malformed)?;
        let keys = SealedKeys::verify(envelope, &ask, node, clock::now())?;
        // [RCP-2] A receiver MUST reject a list whose number is lower than one that it has seen.
        if keys.list.number < seen {
            return Err(FetchError::OlderList);
        }
        let opened = sealing_key.open(&keys)?;
        Ok(RouteKeys {
            list: Arc::new(keys.into_inner().list),
            request_key: MacKey::new(opened.request_key),
            answer_key: MacKey::new(opened.answer_key),
        })
    }

    fn store(&self, node: PublicKey, id: KeyId, keys: Arc<RouteKeys>) {
        let mut cache = self.cache.write();
        cache.store(node, id, keys);
    }
}

impl KeyCache {
    fn store(&mut self, node: PublicKey, id: KeyId, keys: Arc<RouteKeys>) {
        // [NKY-10] A service that gets a newer list MUST use it for requests under every key id.
        for ((of, _), older) in &mut self.keys {
            if *of == node && older.list.number < keys.list.number {
                let list = Arc::clone(&keys.list);
                *older = Arc::new(RouteKeys { list, ..RouteKeys::clone(older) });
            }
        }
        if self.keys.insert((node, id), keys).is_none() {
            self.order.push_back((node, id));
        }
        if self.order.len() > KEYS_MAX
            && let Some(first) = self.order.pop_front()
        {
            self.keys.remove(&first);
        }
    }
}

/// Returns one of the node's own NATS subjects.
pub(crate) fn node_subject(node: PublicKey, suffix: &str) -> String {
    format!("{}{}{suffix}", binding::BUS_SUBJECT_PREFIX, node.multibase())
}

/// A failed key request. It is only logged.
#[derive(Debug, thiserror::Error)]
enum FetchError {
    #[error(
        "the node rejected the key request: {code} {text}; check that the route pins this service's DID"
    )]
    Rejected { code: String, text: String },
    #[error(
        "can't reach the node: {0}; check that it uses this NATS server and has routes with actors"
    )]
    Bus(#[from] async_nats::RequestError),
    #[error("invalid key response: {0}")]
    Keys(#[from] KeysError),
    #[error("the response has an older key list than one seen before")]
    OlderList,
    #[error(transparent)]
    Seal(#[from] SealError),
}

const FETCH_INTERVAL: Duration = Duration::from_millis(1_000 / limits::SERVICE_ASKS_MAX);
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
const KEYS_MAX: usize = limits::SERVICE_KEYS_MAX as usize;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use cmtp_codec::ListedKey;
    use cmtp_spec::KeyUse;

    use super::*;
    use crate::testing::signing_key;

    const NOW: u64 = 1_000;

    #[test]
    fn a_newer_list_applies_to_all_keys_of_its_node() {
        // [NKY-10]
        let (root, other) = (signing_key(1), signing_key(2));
        let sender = signing_key(3).public();
        let keys = |root: &cmtp_codec::SigningKey, number, not_after| {
            let listed =
                ListedKey { key_use: KeyUse::LAYER, key: sender, not_before: 0, not_after };
            let list = KeyList::sign(root, number, vec![listed]).verify().unwrap();
            let key = || MacKey::new([1; 32]);
            Arc::new(RouteKeys { list: Arc::new(list), request_key: key(), answer_key: key() })
        };
        let (first, second) = (KeyId([1; 16]), KeyId([2; 16]));
        let mut cache = KeyCache::default();
        cache.store(root.public(), first, keys(&root, 1, KeyList::NO_END));
        cache.store(other.public(), first, keys(&other, 1, KeyList::NO_END));
        let allows = |cache: &KeyCache, node: &cmtp_codec::SigningKey| {
            let keys = &cache.keys[&(node.public(), first)];
            keys.list.allows(KeyUse::LAYER, &sender, NOW)
        };
        assert!(allows(&cache, &root) && allows(&cache, &other));
        cache.store(root.public(), second, keys(&root, 2, NOW));
        assert!(!allows(&cache, &root) && allows(&cache, &other));
    }
}
