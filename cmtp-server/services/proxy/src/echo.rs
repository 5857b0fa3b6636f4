//! [HTP-50] A service's echo of the credentials that the node has sent it.

use std::borrow::Cow;

use bytes::Bytes;
use cmtp_codec::http::{is_listed_not_secret, is_secret};
use cmtp_server_core::config::ApiSettings;
use cmtp_server_core::service::Segments;
use cmtp_view::{BodyFormat, BodyText, credential_texts};
use futures::{StreamExt, stream};
use hyper::header::{
    ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue,
};
use memchr::memmem;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode, percent_encode};

use crate::failure::HttpFailure;

/// The credentials of a route, without a scheme such as `Bearer`.
#[derive(Clone, Default)]
pub(super) struct SentSecrets(Vec<Vec<u8>>);

/// A search for credentials in a body that arrives in parts.
struct StreamSearch {
    /// Each credential as it is, and as JSON and URLs have it.
    spellings: Vec<Vec<u8>>,
    /// The end of the body so far, if a credential begins like that.
    tail: Vec<u8>,
    /// The bytes of `tail` that have passed.
    passed: usize,
}

impl SentSecrets {
    pub(super) fn of(headers: &[(HeaderName, HeaderValue)], api: Option<&ApiSettings>) -> Self {
        let secret = headers.iter().filter(|(name, _)| match api {
            Some(api) => {
                is_secret(name.as_str(), &api.secrets)
                    && !is_listed_not_secret(name.as_str(), &api.not_secret)
            }
            None => is_secret(name.as_str(), &[]),
        });
        let texts = secret.flat_map(|(_, value)| credential_texts(value.as_bytes()));
        Self(texts.filter(|it| it.len() >= LENGTH_MIN).map(Cow::into_owned).collect())
    }

    /// Makes a request ask for an uncompressed response, because [`Self::guard`] does not decompress a stream.
    pub(super) fn prevent_compression(&self, request: &mut HeaderMap) {
        if !self.0.is_empty() {
            request.insert(ACCEPT_ENCODING, HeaderValue::from_static("identity"));
        }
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

    /// Returns whether [`Self::guard`] would miss a credential in a stream with these headers.
    pub(super) fn may_hide_in_stream(&self, headers: &HeaderMap) -> bool {
        let mut codings = headers.get_all(CONTENT_ENCODING).iter();
        !self.0.is_empty() && codings.any(|it| !it.as_bytes().eq_ignore_ascii_case(b"identity"))
    }

    /// Makes a streamed body fail before a credential.
    pub(super) fn guard(&self, segments: Segments, is_read: bool) -> Segments {
        if self.0.is_empty() {
            return segments;
        }
        let mut search = StreamSearch::new(&self.0);
        let parts = segments.map(Some).chain(stream::iter([None]));
        let checked = parts.map(move |part| match part {
            Some(part) => search.push(part?).ok_or_else(|| HttpFailure::Echo.refusal(is_read)),
            None => Ok(Bytes::from(search.tail.split_off(search.passed))),
        });
        checked.fuse().boxed()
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

impl StreamSearch {
    fn new(secrets: &[Vec<u8>]) -> Self {
        let mut spellings = Vec::new();
        for secret in secrets {
            let in_json = Vec::from_iter(secret.split(|it| *it == b'/')).join(&b"\\/"[..]);
            let in_url = percent_encode(secret, ESCAPED_IN_URL).to_string().into_bytes();
            spellings.extend([secret.clone(), in_json, in_url]);
        }
        spellings.sort_unstable();
        spellings.dedup();
        Self { spellings, tail: Vec::new(), passed: 0 }
    }

    /// Takes the next bytes, and returns those that may pass now, or `None` at a credential.
    fn push(&mut self, part: Bytes) -> Option<Bytes> {
        let text = if self.tail.is_empty() {
            part
        } else {
            Bytes::from([&self.tail[..], &part[..]].concat())
        };
        if self.spellings.iter().any(|it| memmem::find(&text, it).is_some()) {
            return None;
        }
        let starts = self.spellings.iter().flat_map(|it| (1..it.len()).map(move |end| &it[..end]));
        let begun = starts.filter(|it| text.ends_with(it)).map(<[u8]>::len).max().unwrap_or(0);
        let tail_at = text.len() - begun;
        let end = if begun < HELD_MIN { text.len() } else { tail_at.max(self.passed) };
        let passing = text.slice(self.passed..end);
        self.tail = text[tail_at..].to_vec();
        self.passed = end - tail_at;
        Some(passing)
    }
}

/// The shortest start of a credential that waits for the next part. A message may end in a shorter one by
/// chance, and its service may send nothing until the caller has it.
const HELD_MIN: usize = 6;
const ESCAPED_IN_URL: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
/// Bytes. A shorter text occurs by chance, and would fail an honest response.
const LENGTH_MIN: usize = 12;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_passes_whole_or_stops_at_a_credential_however_it_is_split() {
        for (text, may_pass) in [
            ("a sk-0123456789/b sk-0123 sk-sk-0123456789", true),
            ("a sk-0123 sk-0123456789/a b", false),
            ("a sk-0123456789\\/a", false),
            ("sk-0123456789%2Fa b", false),
        ] {
            for size in 1..=text.len() {
                let mut search = StreamSearch::new(&[b"sk-0123456789/a".to_vec()]);
                let mut passed: Vec<u8> = Vec::new();
                let mut parts = text.as_bytes().chunks(size).map(Bytes::from_static);
                let ended = parts.try_for_each(|it| search.push(it).map(|it| passed.extend(it)));
                assert_eq!(ended.is_some(), may_pass, "{size}: {text}");
                if may_pass {
                    passed.extend(search.tail.split_off(search.passed));
                    assert_eq!(passed, text.as_bytes(), "{size}");
                } else {
                    assert_eq!(memmem::find(&passed, b"456"), None, "{size}: {text}");
                }
            }
        }
    }
}
