//! How requests authenticate on one connection: `cmtp-spec/spec/09-quic.md`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use cmtp_codec::Digest;

use crate::identity::Identity;
use crate::identity::token::{Credentials, Token};
use crate::message::verifier::Expected;

/// How requests authenticate, and what their answers must then agree with.
#[derive(Debug)]
pub(crate) struct Authentication {
    credentials: Option<Credentials>,
    pub(crate) expected: Arc<Expected>,
    /// Whether the node answered on this connection, so that it knows the token by its digest.
    answered: AtomicBool,
}

impl Authentication {
    /// By the connection alone.
    pub(crate) fn without_token(expected: Expected) -> Self {
        let answered = AtomicBool::new(false);
        Self { credentials: None, expected: Arc::new(expected), answered }
    }

    /// By `token`, on the same connection, whose exporter value this is.
    pub(crate) fn with_token(
        &self,
        token: &Token,
        identity: &Identity,
        exporter: &[u8; 32],
    ) -> Self {
        let credentials = Credentials::new(token, identity, exporter, &self.expected.root);
        let expected = Expected { token: credentials.digest(), ..(*self.expected).clone() };
        Self { credentials: Some(credentials), ..Self::without_token(expected) }
    }

    pub(crate) const fn has_token(&self) -> bool {
        self.credentials.is_some()
    }

    /// Of the token; zero where there is none.
    pub(crate) fn token(&self) -> Digest {
        self.expected.token
    }

    /// The frame AUTH that shows the token, whole or by its digest; `None` where there is none.
    pub(crate) fn frame(&self, whole_token: bool) -> Option<Bytes> {
        let credentials = self.credentials.as_ref()?;
        Some(if whole_token { credentials.shown() } else { credentials.known() })
    }

    /// The node knows the token by its digest from now on.
    pub(crate) fn answered(&self) {
        self.answered.store(true, Ordering::Relaxed);
    }

    pub(crate) fn was_answered(&self) -> bool {
        self.answered.load(Ordering::Relaxed)
    }
}
