//! [ARC-13] The form of the objects that a node signs for its own restore.

use cmtp_codec::{KeyList, PublicKey, Signature};
use cmtp_server_store::node_keys::NodeKeys;
use cmtp_spec::{KeyUse, uses};
use data_encoding::BASE64;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The content of an object whose signature was verified.
#[derive(Clone, Debug)]
pub struct Signed<T> {
    pub content: T,
    /// The number of the key list that the node had.
    pub(crate) key_list: u64,
    /// The layer key. A later list may have marked it.
    pub signer: PublicKey,
}

impl<T: Serialize + DeserializeOwned> Signed<T> {
    /// Returns the bytes of the object `name`.
    pub(super) fn encode(name: &str, content: &T, keys: &NodeKeys) -> Vec<u8> {
        let text = serde_json::to_string(content).unwrap_or_default();
        let signature = keys.layer_key().sign(uses::NODE_STATE, &payload(name, &text));
        let list = BASE64.encode(&keys.list().to_bytes());
        format!("{list}\n{}\n{text}", BASE64.encode(&signature.0)).into_bytes()
    }

    /// Returns `None` unless `node` has signed these bytes as the object `name`.
    pub(super) fn verify(name: &str, bytes: &[u8], node: &PublicKey) -> Option<Self> {
        let mut lines = str::from_utf8(bytes).ok()?.splitn(3, '\n');
        let mut decode = || BASE64.decode(lines.next()?.as_bytes()).ok();
        let list = KeyList::from_bytes(decode()?).ok()?.verify().ok();
        let list = list.filter(|list| list.root == *node)?;
        let signature = Signature(decode()?.try_into().ok()?);
        let text = lines.next()?;
        let payload = payload(name, text);
        // The signature does not cover the list, so a replaced key could otherwise claim a later one.
        let layer_keys = list.keys.iter().filter(|it| it.key_use == KeyUse::LAYER);
        let end = layer_keys.clone().map(|it| it.not_after).max()?;
        let mut keys = layer_keys.filter(|it| it.not_after == end && !list.is_marked(&it.key));
        let signer =
            keys.find(|it| it.key.verify(uses::NODE_STATE, &payload, &signature).is_ok())?;
        let content = serde_json::from_str(text).ok()?;
        Some(Self { content, key_list: list.number, signer: signer.key })
    }
}

fn payload(name: &str, text: &str) -> Vec<u8> {
    format!("{name}\n{text}").into_bytes()
}
