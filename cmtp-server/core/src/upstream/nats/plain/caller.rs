//! Caller headers for plain services, and the signature that proves they come from the node.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_nats::header::{HeaderMap, HeaderName, HeaderValue, IntoHeaderValue};
use cmtp_codec::Digest;
use cmtp_server_store::node_keys::NodeKeys;
use cmtp_spec::{binding, headers, uses};
use data_encoding::{BASE64, HEXLOWER};

use crate::upstream::caller::CallerHeaders;

/// The node's keys, and their list as the header that each request carries.
#[derive(Debug)]
pub(crate) struct CallerSigner {
    pub(crate) keys: Arc<NodeKeys>,
    list: HeaderValue,
}

impl CallerSigner {
    pub(crate) fn new(keys: Arc<NodeKeys>) -> Self {
        Self { list: BASE64.encode(&keys.list().to_bytes()).into_header_value(), keys }
    }
}

impl CallerHeaders<'_> {
    /// [NAT-23] Sets each header once, replacing any existing value. If `signer` is given, also signs
    /// all of `headers` together with `subject` and `payload`. `user` is the id of a door's user.
    pub(crate) fn insert_into(
        &self,
        headers: &mut HeaderMap,
        subject: &str,
        payload: &[u8],
        user: Option<&str>,
        signer: Option<&CallerSigner>,
    ) {
        self.for_each(|name, value| match user {
            // [NAT-24] It MUST have the header `cmtp-user` in place of `cmtp-caller`.
            Some(user) if name == headers::CALLER => {
                headers.insert(HeaderName::from_static(binding::USER_HEADER), user);
            }
            _ => headers.insert(HeaderName::from_static(name), value),
        });
        let Some(CallerSigner { keys, list }) = signer else { return };
        let purpose = if user.is_some() { uses::USER } else { uses::CALLER };
        let text = signed_text(subject, headers, payload);
        let signature = BASE64.encode(&keys.layer_key().sign(purpose, text.as_bytes()).0);
        headers.insert(HeaderName::from_static(headers::KEYS), list.clone());
        headers.insert(HeaderName::from_static(headers::SIGNATURE), signature);
    }
}

/// [NAT-53] Returns the value of `cmtp-groups`. Some versions of nats-py discard all headers if one is not ASCII.
pub(super) fn groups_header(groups: Option<&BTreeSet<String>>) -> String {
    let json = serde_json::Value::from_iter(groups.into_iter().flatten().cloned()).to_string();
    let mut text = String::with_capacity(json.len());
    for unit in json.encode_utf16() {
        match u8::try_from(unit) {
            Ok(byte @ b' '..=b'~') => text.push(char::from(byte)),
            _ => text.push_str(&format!("\\u{unit:04x}")),
        }
    }
    text
}

/// Builds the text to sign. Clients trim the values that they receive.
fn signed_text(subject: &str, headers: &HeaderMap, payload: &[u8]) -> String {
    let mut named =
        Vec::from_iter(headers.iter().map(|(name, values)| (AsRef::<str>::as_ref(name), values)));
    named.sort_unstable_by_key(|(name, _)| *name);
    let mut text = String::with_capacity(USUAL_TEXT);
    text.extend([subject, "\n"]);
    HEXLOWER.encode_append(&Digest::of(payload).0, &mut text);
    text.push('\n');
    for (name, values) in named {
        for value in values {
            text.extend([name, ": ", value.as_str().trim_ascii(), "\n"]);
        }
    }
    text
}

/// The bytes of a signed text with the node's own headers and a few others.
const USUAL_TEXT: usize = 768;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use cmtp_codec::PublicKey;
    use serde_json::Value;

    use super::*;

    #[test]
    fn caller_header_vectors() {
        // [NAT-23] [NAT-24] [NAT-50] cmtp-spec/vectors/caller.json
        let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../../cmtp-spec/vectors/caller.json");
        let file: Value = serde_json::from_slice(&std::fs::read(file).unwrap()).unwrap();
        let mut count = 0;
        let groups = file["testGroups"].as_array().unwrap().iter();
        for group in groups.filter(|group| group["type"] == "caller-sign") {
            for test in group["tests"].as_array().unwrap() {
                count += 1;
                check(test);
            }
        }
        assert!(count >= 5, "{count}");
    }

    #[test]
    fn groups_are_one_line_of_ascii() {
        // [NAT-53]
        assert_eq!(groups_header(None), "[]");
        let groups = BTreeSet::from(["a b", "\"\\\r\n\x7f", "bücher", "🐈"].map(str::to_owned));
        let text = groups_header(Some(&groups));
        assert!(text.bytes().all(|it| (b' '..=b'~').contains(&it)), "{text}");
        assert_eq!(serde_json::from_str::<BTreeSet<String>>(&text).unwrap(), groups);
    }

    fn check(test: &Value) {
        let text = |name: &str| test[name].as_str().unwrap();
        let bytes = |name: &str| HEXLOWER.decode(text(name).as_bytes()).unwrap();
        let caller_headers = CallerHeaders {
            node: PublicKey(bytes("node").try_into().unwrap()),
            caller: PublicKey(bytes("caller").try_into().unwrap()),
            message_id: bytes("messageId").try_into().unwrap(),
            target: text("target"),
            is_write: test["write"] == true,
            deadline: test["deadline"].as_u64().unwrap(),
            peer: test.get("peer").map(|_| PublicKey(bytes("peer").try_into().unwrap())),
        };
        let keys = NodeKeys::from_seed(&bytes("seed").try_into().unwrap()).unwrap();
        let signer = CallerSigner::new(Arc::new(keys));
        let mut headers = HeaderMap::new();
        // An existing header must be replaced, not duplicated.
        headers.insert(headers::NODE, "did:key:zSomebody");
        for (name, value) in test["further"].as_object().into_iter().flatten() {
            headers.insert(name.as_str(), value.as_str().unwrap());
        }
        let payload = bytes("payload");
        let user = test["user"].as_str();
        caller_headers.insert_into(&mut headers, text("subject"), &payload, user, Some(&signer));
        assert_eq!(headers.get(headers::CALLER).is_some(), user.is_none());
        assert_eq!(headers.get(binding::USER_HEADER).is_some(), user.is_some());
        for (name, value) in test["headers"].as_object().unwrap() {
            let found: Vec<_> = headers.get_all(name.as_str()).map(HeaderValue::as_str).collect();
            assert_eq!(found, [value.as_str().unwrap()], "{}: {name}", test["comment"]);
        }
    }
}
