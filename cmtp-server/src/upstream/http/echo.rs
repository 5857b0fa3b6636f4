//! [HTP-50] A provider's echo of the credentials that the node has sent it.

use std::borrow::Cow;

use cmtp_codec::http::is_secret;
use cmtp_view::{BodyFormat, BodyText};
use hyper::header::{CONTENT_ENCODING, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use memchr::memmem;
use percent_encoding::percent_decode;

use crate::access::credential_text::credential_texts;

/// The credentials of a route, without a scheme such as `Bearer`.
#[derive(Clone, Default)]
pub(super) struct SentSecrets(Vec<Vec<u8>>);

impl SentSecrets {
    pub(super) fn of(headers: &[(HeaderName, HeaderValue)], listed: &[String]) -> Self {
        let secret = headers.iter().filter(|(name, _)| is_secret(name.as_str(), listed));
        let texts = secret.flat_map(|(_, value)| credential_texts(value.as_bytes()));
        Self(texts.map(Cow::into_owned).collect())
    }

    /// Removes each header that has a credential.
    pub(super) fn remove_from(&self, headers: &mut HeaderMap) {
        if self.0.is_empty() {
            return;
        }
        let echoes = headers.iter().filter(|(_, value)| {
            let bytes = value.as_bytes();
            self.is_in(bytes) || self.is_in(&Cow::from(percent_decode(bytes)))
        });
        for name in echoes.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            headers.remove(name);
        }
    }

    /// Returns whether a body with these headers has a credential, even a compressed or escaped one.
    pub(super) fn is_in_body(&self, body: &[u8], headers: &HeaderMap) -> bool {
        let text = |name| headers.get(name).and_then(|it: &HeaderValue| it.to_str().ok());
        let format = BodyFormat {
            content_type: text(CONTENT_TYPE),
            content_encoding: text(CONTENT_ENCODING),
        };
        !self.0.is_empty() && BodyText::new(body, format).any_reading(|it| self.is_in(it))
    }

    fn is_in(&self, text: &[u8]) -> bool {
        self.0.iter().any(|secret| memmem::find(text, secret).is_some())
    }
}

impl std::fmt::Debug for SentSecrets {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SentSecrets(…)")
    }
}
