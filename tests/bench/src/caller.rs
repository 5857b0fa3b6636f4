//! The minimum work a node does to identify the caller to a plain service. See
//! `cmtp-spec/spec/11-nats.md`, section *Who calls*.
//!
//! The headers match a node's in number and length. All but the signature are built once.

use async_nats::header::{HeaderMap, HeaderName, HeaderValue};
use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::signature::Ed25519KeyPair;
use data_encoding::{BASE64, HEXLOWER};

use crate::nats::SUBJECT;

/// The signing key and the data that all requests share.
pub(crate) struct CallerHeaders {
    key: Ed25519KeyPair,
    headers: HeaderMap,
    /// The signed text, up to the payload's digest.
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

/// Header names and the lengths of their values.
const SIGNED: [(&str, usize); 6] = [
    ("cmtp-node", 56),
    ("cmtp-caller", 56),
    ("cmtp-message-id", 32),
    ("cmtp-target", 15),
    ("cmtp-action", 4),
    ("cmtp-deadline", 16),
];
/// Size of a new node's key list in bytes: head, four keys, signature.
const KEY_LIST: usize = 41 + 4 * 49 + 64;
