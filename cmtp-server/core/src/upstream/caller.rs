//! Headers that describe a request and its caller to an upstream service.

use std::borrow::Cow;
use std::fmt::Write;
use std::sync::{Arc, LazyLock};

use cmtp_codec::PublicKey;
use cmtp_server_store::clock;
use cmtp_spec::{FieldIndex, binding, headers};
use data_encoding::HEXLOWER;
use quick_cache::sync::Cache;

use crate::service::Call;

/// The caller headers of a request. See `cmtp-spec/spec/11-nats.md`, section *Who calls*.
pub struct CallerHeaders<'a> {
    pub(crate) node: PublicKey,
    pub(crate) caller: PublicKey,
    pub(crate) message_id: [u8; 16],
    /// In normal form, without arguments.
    pub(crate) target: &'a str,
    pub is_write: bool,
    /// Microseconds since 1970.
    pub deadline: u64,
    /// The forwarder of a forwarded request.
    pub(crate) peer: Option<PublicKey>,
}

impl<'a> CallerHeaders<'a> {
    /// Builds the headers for a call. `node` is the node's root key.
    pub fn new(node: PublicKey, call: &'a Call<'_>) -> Self {
        let time_left = clock::micros(call.time_left);
        Self {
            node,
            caller: call.caller,
            message_id: call.origin.fixed(FieldIndex::MESSAGE_ID).unwrap_or_default(),
            target: call.target.target(),
            is_write: call.target.is_write(),
            deadline: clock::now().saturating_add(time_left),
            peer: call.peer(),
        }
    }

    /// Passes each name and value to `add`, in the order in which they are signed for NATS services.
    pub fn for_each(&self, mut add: impl FnMut(&'static str, &str)) {
        add(headers::NODE, &did(self.node));
        add(headers::CALLER, &did(self.caller));
        add(headers::MESSAGE_ID, HEXLOWER.encode_mut_str(&self.message_id, &mut [0; 32]));
        add(headers::TARGET, &ascii(self.target));
        add(headers::ACTION, if self.is_write { "write" } else { "read" });
        add(headers::DEADLINE, &self.deadline.to_string());
        // [MSH-14] A server MUST send the signed header `cmtp-peer`.
        if let Some(peer) = self.peer {
            add(binding::PEER_HEADER, &did(peer));
        }
    }
}

/// Formats a key as a DID, with a cache: Base58 dominates the cost of the headers, and most calls
/// come from a few callers.
fn did(key: PublicKey) -> Arc<str> {
    static RECENT: LazyLock<Cache<PublicKey, Arc<str>>> = LazyLock::new(|| Cache::new(1024));
    RECENT.get(&key).unwrap_or_else(|| {
        let did = Arc::from(key.to_string());
        RECENT.insert(key, Arc::clone(&did));
        did
    })
}

/// Percent-encodes non-ASCII bytes. Clients differ in how they treat such bytes in a header, and
/// whitespace at the end of a value.
pub fn ascii(target: &str) -> Cow<'_, str> {
    if target.is_ascii() {
        return Cow::Borrowed(target);
    }
    let mut text = String::with_capacity(target.len());
    for byte in target.bytes() {
        if byte.is_ascii() {
            text.push(char::from(byte));
        } else {
            // Writing to a string does not fail.
            let _written = write!(text, "%{byte:02X}");
        }
    }
    Cow::Owned(text)
}
