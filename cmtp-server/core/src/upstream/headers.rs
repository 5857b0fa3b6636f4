//! Filtering of headers between caller and service.

use std::collections::BTreeSet;

use bytes::BytesMut;
use cmtp_codec::http::{
    Headers, HeadersTooLarge, Secrets, header_name, is_dropped, is_listed_not_secret, is_reserved,
    is_secret, is_signature,
};
use cmtp_codec::{Field, Layer};
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::{FieldIndex, binding};
use hyper::header::{CONNECTION, HeaderMap, HeaderName, HeaderValue};

use crate::config::ApiSettings;
use crate::upstream::fields::{bad, literal};

/// The headers that a route forwards.
#[derive(Clone)]
pub enum HeaderFilter {
    /// [HTP-5] The default headers and the listed ones.
    Target { listed: Vec<String> },
    /// [HTP-20] All headers that are not reserved.
    Api {
        /// Headers that are secret besides those that look so.
        secrets: Vec<String>,
        /// Headers that only look secret.
        not_secret: Vec<String>,
        /// Headers that pass although they imply trust.
        trusted: Vec<String>,
        /// Whether the node signs requests.
        is_signed: bool,
        /// Whether a response keeps its `idempotency-key`.
        passes_key: bool,
    },
}

/// Memory that the values of several headers share.
#[derive(Default)]
pub struct ValueBuffer(BytesMut);

impl ValueBuffer {
    /// Returns `None` unless `value` is one line of text.
    pub fn copy_of(&mut self, value: &[u8]) -> Option<HeaderValue> {
        if self.0.capacity() < value.len() {
            self.0 = BytesMut::with_capacity(value.len().max(VALUES_CAPACITY));
        }
        self.0.extend_from_slice(value);
        HeaderValue::from_maybe_shared(self.0.split().freeze()).ok()
    }
}

impl HeaderFilter {
    /// Returns the filter of an API whose route lists `trusted` under `headers`.
    pub fn of_api(api: &ApiSettings, trusted: Vec<String>, is_signed: bool) -> Self {
        Self::Api {
            secrets: api.secrets.clone(),
            not_secret: api.not_secret.clone(),
            trusted,
            is_signed,
            passes_key: api.idempotency_key.passes(true),
        }
    }

    /// [HTP-13] Returns whether the secret headers of the response to `origin` travel outside its layer.
    pub fn hides_secrets(&self, origin: &Layer) -> bool {
        matches!(self, Self::Api { .. }) || origin.literal(binding::HTTP_SECRETS).is_some()
    }

    /// [HTP-52] Returns whether the response to `origin` may have a listed secret header as a field.
    pub fn has_secret_fields(&self, origin: &Layer) -> bool {
        let Self::Target { listed } = self else { return false };
        !self.hides_secrets(origin) && listed.iter().any(|name| self.is_secret(name))
    }

    /// Converts a request's fields and secrets to headers.
    pub fn request(&self, origin: &Layer, secrets: &Secrets) -> Result<HeaderMap, Refusal> {
        self.check_secrets(origin, secrets)?;
        self.to_headers(origin, secrets)
    }

    /// Like [`Self::request`], for a request whose secrets have not arrived.
    pub fn head(&self, origin: &Layer) -> Result<HeaderMap, Refusal> {
        self.to_headers(origin, &Secrets::default())
    }

    fn to_headers(&self, origin: &Layer, secrets: &Secrets) -> Result<HeaderMap, Refusal> {
        // The node adds about ten headers of its own.
        let mut headers = HeaderMap::with_capacity(24);
        // An HTTP/2 connection keeps values in its table, so they must not share the memory of the request.
        let mut values = ValueBuffer::default();
        let mut append = |name: &str, value: &[u8]| {
            // [HTP-34] A service may take such a header for the word of its proxy.
            if matches!(self, Self::Api { trusted, .. } if is_dropped(name, trusted)) {
                return Ok(());
            }
            // [HTP-41] The node's own signature takes the place of the caller's.
            if matches!(self, Self::Api { is_signed: true, .. }) && is_signature(name) {
                return Ok(());
            }
            let invalid = || bad(format!("field {name}: a header must be one line of text"));
            let value = values.copy_of(value).ok_or_else(invalid)?;
            headers.append(HeaderName::try_from(name).map_err(|_name| invalid())?, value);
            Ok::<_, Refusal>(())
        };
        for field in origin.fields() {
            if let Some(name) = self.request_header(field)? {
                append(name, &field.value)?;
            }
        }
        for (name, value) in secrets.iter() {
            if !self.is_reserved(name) && self.passes(name, &REQUEST_HEADERS) {
                append(name, value)?;
            }
        }
        Ok(headers)
    }

    /// Converts a response's headers. Secret ones become fields too, unless `hides_secrets`.
    pub fn response(
        &self,
        headers: &HeaderMap,
        hides_secrets: bool,
    ) -> Result<Headers, HeadersTooLarge> {
        let named = headers.get_all(CONNECTION).iter().filter_map(|value| value.to_str().ok());
        let named = named.flat_map(|value| value.split(',')).map(str::trim);
        // That header is reserved, and most servers name nothing else.
        let named: Vec<_> = named.filter(|name| *name != "keep-alive").collect();
        let mut passed = Headers::default();
        for (name, value) in headers {
            let name = name.as_str();
            let value = value.as_bytes();
            let is_hop_by_hop = named.iter().any(|named| named.eq_ignore_ascii_case(name));
            // [HTP-21]
            let is_passed_key =
                name == "idempotency-key" && matches!(self, Self::Api { passes_key: true, .. });
            // RFC 7838: a client would apply `alt-svc` to the gateway's origin.
            if is_hop_by_hop
                || name == "alt-svc"
                || self.is_reserved(name) && !is_passed_key
                || !self.passes(name, &RESPONSE_HEADERS)
            {
                continue;
            }
            // [HTP-13] A node MUST send the secret headers in SECRETS and not as fields.
            let pushed = match hides_secrets && self.is_secret(name) {
                true => passed.push_secret(name, value),
                false => passed.push(name, value),
            };
            pushed?;
        }
        Ok(passed)
    }

    /// [HTP-26] Adds a response's trailers to `passed`. Secret ones are only named, because SECRETS
    /// may have been sent already.
    pub fn trailers(
        &self,
        trailers: &HeaderMap,
        passed: &mut Headers,
    ) -> Result<(), HeadersTooLarge> {
        let secret = trailers.keys().map(HeaderName::as_str).filter(|name| self.is_secret(name));
        let dropped = secret.collect::<Vec<_>>().join(", ");
        let all = trailers.iter().map(|(name, value)| (name.as_str(), value.as_bytes()));
        all.filter(|(name, _)| !is_reserved(name) && !self.is_secret(name))
            .chain((!dropped.is_empty()).then_some(("cmtp-dropped", dropped.as_bytes())))
            .try_for_each(|(name, value)| passed.push_trailer(name, value))
    }

    /// [HTP-26] Adds the secret trailers of a complete response to its secrets.
    pub fn secret_trailers(
        &self,
        trailers: &HeaderMap,
        passed: &mut Headers,
    ) -> Result<(), HeadersTooLarge> {
        let all = trailers.iter().map(|(name, value)| (name.as_str(), value.as_bytes()));
        all.filter(|(name, _)| !is_reserved(name) && self.is_secret(name)).try_for_each(
            |(name, value)| {
                passed.push_secret(&format!("{}{name}", binding::SECRET_TRAILER_PREFIX), value)
            },
        )
    }

    /// Returns the header that a field of an origin becomes, if any.
    fn request_header<'a>(&self, field: &'a Field) -> Result<Option<&'a str>, Refusal> {
        let name = field.name.as_str();
        if let Self::Target { .. } = self {
            let passes =
                !is_own(field) && !is_reserved(name) && self.passes(name, &REQUEST_HEADERS);
            return Ok(passes.then_some(name));
        }
        let header = api_header(field).filter(|header| *header != "content-length");
        // [HTP-20] A node MUST reject any other field that begins with `http-`.
        if header.is_none() && name.starts_with("http-") && !ORIGIN_FIELDS.contains(&name) {
            return Err(bad(format!("unknown field {name}; send such a header as http-{name}")));
        }
        Ok(header)
    }

    /// [HTP-12] Rejects secrets that would keep anything but credentials out of the evidence.
    fn check_secrets(&self, origin: &Layer, secrets: &Secrets) -> Result<(), Refusal> {
        // [HTP-46] A gateway's list of routes may be from before a change of `not-secret`.
        if let Some((name, _)) = secrets.iter().find(|(name, _)| !self.looks_secret(name)) {
            return Err(bad(format!("the header {name} is not secret; send it as a field")));
        }
        let named = literal(origin, binding::HTTP_SECRETS)?.unwrap_or_default();
        let is_named =
            if secrets.is_empty() { named.is_empty() } else { secrets.field().value == named };
        if !is_named {
            return Err(bad("http-secrets must name exactly the secret headers of the request"));
        }
        Ok(())
    }

    fn is_reserved(&self, name: &str) -> bool {
        is_reserved(name) && !(matches!(self, Self::Api { .. }) && is_signature(name))
    }

    fn passes(&self, name: &str, usual: &[&str]) -> bool {
        let Self::Target { listed } = self else { return true };
        name.starts_with("content-")
            || usual.contains(&name)
            || TRACE_HEADERS.contains(&name)
            || listed.iter().any(|listed| listed == name)
    }

    pub fn is_secret(&self, name: &str) -> bool {
        self.looks_secret(name)
            && !matches!(self, Self::Api { not_secret, .. } if is_listed_not_secret(name, not_secret))
    }

    fn looks_secret(&self, name: &str) -> bool {
        match self {
            Self::Target { .. } => is_secret(name, &[]),
            // [DUP-18] Applications put tokens into the subprotocol.
            Self::Api { secrets, .. } => {
                is_secret(name, secrets) || name == "sec-websocket-protocol"
            }
        }
    }
}

/// [HTP-20] Returns the header that a field of a request to an API carries.
///
/// A client that has only a target cannot know that it leads to an API, and so adds no `http-` to a name.
pub fn api_header(field: &Field) -> Option<&str> {
    let name = field.name.as_str();
    let lacks_prefix = || ["host", "idempotency-key"].contains(&name) || is_signature(name);
    header_name(field).or_else(|| lacks_prefix().then_some(name))
}

/// Returns whether `field` is one of CMTP's own, and so no header.
pub(super) fn is_own(field: &Field) -> bool {
    field.name.index().and_then(FieldIndex::field).is_some_and(|it| it.is_own())
}

/// [HTP-51] Returns the field that names the caller's headers that the service does not get, if there are any.
pub fn replaced_field<'a>(names: impl Iterator<Item = &'a str>) -> Result<Option<Field>, Refusal> {
    let list = Vec::from_iter(BTreeSet::from_iter(names)).join(",");
    if list.len() > REPLACED_MAX {
        return Err(bad("the request has too many headers that this route would remove"));
    }
    Ok(if list.is_empty() { None } else { Field::new(binding::REPLACED_FIELD, list).ok() })
}

/// The maximum length of the field `cmtp-replaced`.
const REPLACED_MAX: usize = 1024;
/// Enough for the node's own headers.
const VALUES_CAPACITY: usize = 512;
/// The fields of an origin that chapters 26, 33 and 35 define.
const ORIGIN_FIELDS: [&str; 7] = [
    binding::HTTP_CLIENT,
    binding::HTTP_INPUT,
    binding::HTTP_METHOD,
    binding::HTTP_PATH,
    binding::HTTP_QUERY,
    binding::HTTP_SCHEME,
    binding::HTTP_SECRETS,
];
const TRACE_HEADERS: [&str; 2] = ["traceparent", "tracestate"];
/// Request headers that a target route always forwards, in addition to `content-*`.
const REQUEST_HEADERS: [&str; 8] = [
    "accept",
    "accept-language",
    "if-match",
    "if-modified-since",
    "if-none-match",
    "if-range",
    "if-unmodified-since",
    "last-event-id",
];
/// Response headers that a target route always forwards, in addition to `content-*`.
const RESPONSE_HEADERS: [&str; 8] = [
    "allow",
    "cache-control",
    "etag",
    "last-modified",
    "location",
    "retry-after",
    "vary",
    "www-authenticate",
];
