//! An identity's private key, in this process or outside of it.

use std::sync::Arc;

use cmtp_codec::{Signature, SigningKey, signed_bytes};
use futures::future::BoxFuture;

/// An Ed25519 private key.
pub(super) enum Key {
    Local(Arc<SigningKey>),
    /// A key that this process can't read, such as one of WebCrypto.
    External(Box<Sign>),
}

/// An external key gave no signature.
#[derive(Debug)]
pub(crate) struct NotSigned;

/// Signs a message, or returns `None` if it fails.
type Sign = dyn Fn(Vec<u8>) -> BoxFuture<'static, Option<Signature>> + Send + Sync;

impl Key {
    /// Signs `payload` for `usage`. An external key may give another signature each time, as Safari's does.
    pub(super) async fn sign(&self, usage: &str, payload: &[u8]) -> Result<Signature, NotSigned> {
        match self {
            Self::Local(key) => Ok(key.sign(usage, payload)),
            Self::External(sign) => sign(signed_bytes(usage, payload)).await.ok_or(NotSigned),
        }
    }
}
