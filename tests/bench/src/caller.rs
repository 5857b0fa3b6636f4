//! The least that a node does to tell a plain service who calls: `cmtp-spec/spec/11-nats.md`, section *Who calls*.
//!
//! The headers are as many and as long as a node's, and all but the signature are made once.

use async_nats::header::{HeaderMap, HeaderName, HeaderValue};
use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::signature::Ed25519KeyPair;
use data_encoding::{BASE64, HEXLOWER};

use crate::nats::SUBJECT;

/// The key that signs, and what is the same for each request.
pub(crate) struct CallerHeaders {
    key: Ed25519KeyPair,
    headers: HeaderMap,
    /// What is signed, up to the payload's digest.
    text: String,
}

impl CallerHeaders {
    pub(crate) fn make() -> anyhow::Result<Self> {
        let (mut headers, mut text) = (HeaderMap::new(), format!("cmtp/0 caller\0{SUBJECT}\n"));
        for (name, length) in SIGNED {
            let value = "x".repeat(length);
            text += &format!("{value}\n");
            headers.insert(HeaderName::from_static(name), value);
        }
        headers.insert(HeaderName::from_static("cmtp-keys"), BASE64.encode(&[0; KEY_LIST]));
        Ok(Self { key: Ed25519KeyPair::generate()?, headers, text })
    }

    /// The headers of a request with this payload.
    pub(crate) fn of(&self, payload: &[u8]) -> HeaderMap {
        let text = self.text.clone() + &HEXLOWER.encode(digest(&SHA256, payload).as_ref());
        let signature = HeaderValue::from(BASE64.encode(self.key.sign(text.as_bytes()).as_ref()));
        let mut headers = self.headers.clone();
        headers.insert(HeaderName::from_static("cmtp-signature"), signature);
        headers
    }
}

/// Names, and the lengths of their values.
const SIGNED: [(&str, usize); 6] = [
    ("cmtp-node", 56),
    ("cmtp-caller", 56),
    ("cmtp-message-id", 32),
    ("cmtp-target", 15),
    ("cmtp-action", 4),
    ("cmtp-deadline", 16),
];
/// Bytes of a new node's: head, four keys, signature.
const KEY_LIST: usize = 41 + 4 * 49 + 64;
