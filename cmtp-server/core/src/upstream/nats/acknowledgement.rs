//! [NAT-39] JetStream acknowledgements, which look like a service's reply.
//!
//! Unless it has `no_ack`, a stream acknowledges each message to the reply subject. The stream may
//! be in another account, behind a leaf node, or on a subject that the server maps the request to,
//! so finding no stream on the request's subject proves nothing. A service may also pass on the
//! acknowledgement of a message of its own. Only the stored message tells the two apart.

use std::time::Duration;

use async_nats::Message;
use bytes::Bytes;
use cmtp_spec::headers;
use data_encoding::BASE64;
use jiff::Timestamp;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::json;

use crate::upstream::nats::{ERROR_CODE, ERROR_TEXT};

/// The body of a reply that a stream may have sent.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[expect(dead_code, reason = "lists the other members that an acknowledgement may have")]
pub(super) struct Acknowledgement {
    pub(super) stream: String,
    seq: u64,
    domain: Option<String>,
    duplicate: Option<bool>,
    val: Option<IgnoredAny>,
    batch: Option<IgnoredAny>,
    count: Option<IgnoredAny>,
    error: Option<IgnoredAny>,
}

/// JetStream's response to a request for a stored message.
#[derive(Deserialize)]
struct Lookup {
    message: Stored,
}

#[derive(Deserialize)]
struct Stored {
    /// The header block, in base64.
    #[serde(default)]
    hdrs: String,
    #[serde(default)]
    data: String,
    time: String,
}

/// JetStream's description of a stream.
#[derive(Deserialize)]
struct StreamInfo {
    /// The time on the stream's server.
    ts: String,
}

/// The message that a stream has stored, compared with the node's request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StoredMessage {
    /// A request of a node, so the stream has sent the acknowledgement.
    Request,
    /// The request's payload without its headers, which is also what a service forwards.
    Payload,
    /// Another message, which was stored at this time on the server's clock.
    Other(Timestamp),
}

impl Acknowledgement {
    /// Returns `None` if no stream can have sent `message` in reply to a request of the node.
    pub(super) fn parse(message: &Message) -> Option<Self> {
        let Message { payload, headers, .. } = message;
        // The server writes no white space here, and a service that encodes the object again often does.
        let has_start =
            payload.starts_with(br#"{"stream":""#) || payload.starts_with(br#"{"error":{"#);
        if !has_start || payload.len() > ACKNOWLEDGEMENT_MAX {
            return None;
        }
        let is_of_server =
            |name: &str| name.starts_with("Nats-") && ![ERROR_CODE, ERROR_TEXT].contains(&name);
        if !headers.iter().flat_map(|it| it.iter()).all(|(name, _)| is_of_server(name.as_ref())) {
            return None;
        }
        let parsed: Self = serde_json::from_slice(payload).ok()?;
        // The server omits a false value.
        (parsed.duplicate != Some(false)).then_some(parsed)
    }

    /// Returns whether the stream has stored the message.
    pub(super) const fn is_success(&self) -> bool {
        self.error.is_none()
    }

    /// Returns the subject of an `operation` of JetStream's API on the stream, if that has stored a message.
    pub(super) fn subject_of(&self, operation: &str) -> Option<String> {
        // Anyone who can reply chooses these names.
        let is_token = |name: &str| {
            let is_special = |it: char| it.is_whitespace() || it.is_control() || ".*>".contains(it);
            !name.is_empty() && !name.contains(is_special)
        };
        let api = match &self.domain {
            None => "$JS.API".to_owned(),
            Some(domain) if is_token(domain) => format!("$JS.{domain}.API"),
            Some(_) => return None,
        };
        (self.is_success() && is_token(&self.stream))
            .then(|| format!("{api}.STREAM.{operation}.{}", self.stream))
    }

    /// Returns the payload that requests the acknowledged message.
    pub(super) fn selector(&self) -> Bytes {
        json!({ "seq": self.seq }).to_string().into()
    }
}

impl StoredMessage {
    /// Reads the response to `MSG.GET`. The node's request had `payload`.
    pub(super) fn read(response: &[u8], payload: &[u8]) -> Option<Self> {
        let Lookup { message } = serde_json::from_slice(response).ok()?;
        let block = BASE64.decode(message.hdrs.as_bytes()).ok()?;
        Some(if String::from_utf8_lossy(&block).contains(headers::MESSAGE_ID) {
            Self::Request
        } else if message.data == BASE64.encode(payload) {
            Self::Payload
        } else {
            Self::Other(message.time.parse().ok()?)
        })
    }
}

/// Returns whether a message was `stored` during a request that began `elapsed` before the response `info`
/// arrived. An older message may be in another account's stream of the same name.
///
/// Both times are the server's, so its clock need not agree with the node's.
pub(super) fn is_stored_during(stored: Timestamp, info: &[u8], elapsed: Duration) -> bool {
    let began = || {
        let StreamInfo { ts } = serde_json::from_slice(info).ok()?;
        ts.parse::<Timestamp>().ok()?.checked_sub(elapsed).ok()
    };
    began().is_some_and(|began| began <= stored)
}

/// Maximum size of an acknowledgement in bytes. Stream and domain names have at most 255 each.
const ACKNOWLEDGEMENT_MAX: usize = 1024;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    fn parse(payload: &'static str, header: Option<&'static str>) -> Option<Acknowledgement> {
        let headers = header.map(|name| {
            let mut headers = async_nats::HeaderMap::new();
            headers.insert(name, "1");
            headers
        });
        Acknowledgement::parse(&Message {
            subject: "inbox".into(),
            reply: None,
            payload: payload.into(),
            headers,
            status: None,
            description: None,
            length: 0,
        })
    }

    #[test]
    fn recognizes_each_form_and_looks_up_only_a_stored_message() {
        // [NAT-39]
        let plain = r#"{"stream":"REC", "seq":2}"#;
        let own = Some(Some("$JS.API.STREAM.MSG.GET.REC"));
        let table = [
            (plain, None, own),
            (plain, Some("Nats-Request-Info"), own),
            (
                r#"{"stream":"REC","domain":"hub","seq":2}"#,
                None,
                Some(Some("$JS.hub.API.STREAM.MSG.GET.REC")),
            ),
            (r#"{"error":{"code":429},"stream":"REC","seq":0}"#, None, Some(None)),
            (r#"{"stream":"A.B","seq":2}"#, None, Some(None)),
            (r#"{"stream":"REC","domain":"a b","seq":2}"#, None, Some(None)),
            (plain, Some("Content-Type"), None),
            (plain, Some(ERROR_CODE), None),
            (r#"{"stream":"REC","seq":2,"duplicate":true}"#, None, own),
            (r#"{"stream":"REC","seq":2,"duplicate":false}"#, None, None),
            (r#"{"stream": "REC", "seq": 2}"#, None, None),
            (r#"{"stream":"REC","seq":2,"paid":1}"#, None, None),
            (r#"{"stream":"REC"}"#, None, None),
            ("", None, None),
        ];
        for (payload, header, expected) in table {
            let subject = parse(payload, header).map(|it| it.subject_of("MSG.GET"));
            assert_eq!(subject.as_ref().map(Option::as_deref), expected, "{payload} {header:?}");
        }
    }

    #[test]
    fn compares_the_stored_message_with_the_request() {
        // [NAT-39]
        let time = "2027-01-05T10:00:00.5Z";
        let other = Some(StoredMessage::Other(time.parse().unwrap()));
        let with = |block: &str, data: &str| {
            let [hdrs, data] = [block, data].map(|it| BASE64.encode(it.as_bytes()));
            json!({ "message": { "hdrs": hdrs, "data": data, "time": time } })
        };
        let table = [
            (json!({ "message": { "time": time } }), other),
            (with("Nats-Msg-Id: 1", "event"), other),
            (with("", "order"), Some(StoredMessage::Payload)),
            (with("cmtp-message-id: 01", "order"), Some(StoredMessage::Request)),
            (json!({ "error": { "code": 404 } }), None),
        ];
        for (response, expected) in table {
            let found = StoredMessage::read(response.to_string().as_bytes(), b"order");
            assert_eq!(found, expected, "{response}");
        }
    }

    #[test]
    fn a_message_from_before_the_request_proves_nothing() {
        // [NAT-39]
        let stored = "2027-01-05T10:00:00.500Z".parse().unwrap();
        let info = br#"{"ts":"2027-01-05T10:00:00.510Z"}"#;
        assert!(is_stored_during(stored, info, Duration::from_millis(11)));
        assert!(!is_stored_during(stored, info, Duration::from_millis(9)));
        assert!(!is_stored_during(stored, br#"{"error":{}}"#, Duration::from_secs(9)));
    }
}
