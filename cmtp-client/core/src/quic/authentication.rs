//! Request authentication on one connection. See `cmtp-spec/spec/09-quic.md`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use cmtp_codec::Digest;

use crate::identity::Identity;
use crate::identity::token::{Credentials, Token};
use crate::message::request::PrepareError;
use crate::message::verifier::Expected;

/// The credentials for requests, and the values that their responses must match.
#[derive(Debug)]
pub(crate) struct Authentication {
    credentials: Option<Credentials>,
    pub(crate) expected: Arc<Expected>,
    /// Whether the node has responded on this connection, and so knows the token by its digest.
    answered: AtomicBool,
}

impl Authentication {
    /// Creates an authentication without a token.
    pub(crate) fn without_token(expected: Expected) -> Self {
        let answered = AtomicBool::new(false);
        Self { credentials: None, expected: Arc::new(expected), answered }
    }

    /// Creates an authentication with `token` for the same connection, whose exporter value is
    /// `exporter`.
    pub(crate) fn with_token(
        &self,
        token: &Token,
        identity: &Arc<Identity>,
        exporter: &[u8; 32],
    ) -> Self {
        let credentials = Credentials::new(token, identity, exporter, &self.expected.root);
        let expected = Expected { token: credentials.digest(), ..(*self.expected).clone() };
        Self { credentials: Some(credentials), ..Self::without_token(expected) }
    }

    pub(crate) const fn has_token(&self) -> bool {
        self.credentials.is_some()
    }

    /// Returns the token's digest, or zero if there is no token.
    pub(crate) fn token(&self) -> Digest {
        self.expected.token
    }

    /// Returns the AUTH frame with the whole token or its digest, or `None` if there is no token.
    pub(crate) async fn frame(&self, whole_token: bool) -> Result<Option<Bytes>, PrepareError> {
        match &self.credentials {
            // Boxed, because few requests have the whole token.
            Some(credentials) if whole_token => Ok(Some(Box::pin(credentials.shown()).await?)),
            credentials => Ok(credentials.as_ref().map(Credentials::known)),
        }
    }

    /// Records that the node now knows the token by its digest.
    pub(crate) fn mark_token_known(&self) {
        self.answered.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_token_known(&self) -> bool {
        self.answered.load(Ordering::Relaxed)
    }
}
