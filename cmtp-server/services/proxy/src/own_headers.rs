//! The headers that the node adds to a request: the caller's identity, the signature and the service's credentials.

use bytes::Bytes;
use cmtp_codec::http::with_hyphens;
use cmtp_codec::{Digest, Field, Layer};
use cmtp_server_core::service::Call;
use cmtp_server_core::upstream::api::IDEMPOTENCY_KEY;
use cmtp_server_core::upstream::caller::CallerHeaders;
use cmtp_server_core::upstream::external::is_internal;
use cmtp_server_core::upstream::headers::{ValueBuffer, api_header, replaced_field};
use cmtp_server_store::clock;
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::{FieldIndex, http_headers};
use data_encoding::{BASE64URL_NOPAD, HEXLOWER};
use hyper::header::{CONTENT_LENGTH, HOST, HeaderMap, HeaderName, HeaderValue, VIA};

use crate::request::RequestLine;
use crate::reuse::METHODS_WITH_BODY;
use crate::{HttpService, external};

impl HttpService {
    /// [HTP-51] Returns the field that names the headers of `origin` that [`Self::add_own_headers`] replaces
    /// or removes. It does not compare values, because that would confirm a guessed credential.
    pub(super) fn replaced_field(&self, origin: &Layer) -> Result<Option<Field>, Refusal> {
        let is_external = self.responses.is_external;
        if self.credentials.is_empty() && !is_external {
            return Ok(None);
        }
        let is_replaced = |name: &&str| {
            let is_alike = |own: &HeaderName| with_hyphens(own.as_str()) == with_hyphens(name);
            self.credentials.iter().any(|(own, _)| is_alike(own))
                || is_external && is_internal(name)
        };
        replaced_field(origin.fields().filter_map(api_header).filter(is_replaced))
    }

    /// Adds the caller's identity, the signature and the service's credentials.
    pub(super) fn add_own_headers(
        &self,
        headers: &mut HeaderMap,
        call: &Call<'_>,
        line: &RequestLine,
        body: &Bytes,
    ) {
        // [HTP-6] A node MUST set each of these headers once.
        let caller = CallerHeaders::new(self.node, call);
        let mut values = ValueBuffer::default();
        let mut insert = |name, value: &str| {
            // The values are DIDs, digits and printable ASCII, so this succeeds.
            if let Some(value) = values.copy_of(value.as_bytes()) {
                headers.insert(HeaderName::from_static(name), value);
            }
        };
        caller.for_each(&mut insert);
        insert(http_headers::SERVICE, &self.name);
        insert(http_headers::ORIGIN, HEXLOWER.encode_mut_str(&call.origin_hash.0, &mut [0; 64]));
        if self.responses.is_external {
            external::remove_identity(headers);
        }
        if caller.is_write
            && self.adds_key
            && let Ok(key) = HeaderValue::try_from(idempotency_key(call))
        {
            headers.entry(IDEMPOTENCY_KEY).or_insert(key);
        }
        // RFC 9110 section 7.6.3. A caller's `via` is signed, so it is extended first.
        if headers.contains_key(VIA) {
            headers.append(VIA, VIA_NODE);
        }
        // The signature must not cover a value that is replaced afterwards.
        for (name, _) in &self.credentials {
            // A service may read other punctuation as `-`, and join both values.
            let is_alike =
                |other: &&HeaderName| with_hyphens(other.as_str()) == with_hyphens(name.as_str());
            for other in headers.keys().filter(is_alike).cloned().collect::<Vec<_>>() {
                headers.remove(other);
            }
        }
        if let Some(signer) = &self.signer {
            // A proxy in front of the service may change `host`, so it is not signed.
            let host = headers.remove(HOST);
            signer.sign(headers, line, body, clock::now()..caller.deadline);
            headers.extend(host.map(|host| (HOST, host)));
        }
        headers.extend(self.credentials.iter().cloned());
        headers.entry(VIA).or_insert(VIA_NODE);
        if body.is_empty() && METHODS_WITH_BODY.contains(&line.method) {
            headers.insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
        }
    }
}

/// [HTP-6] Returns the key by which the service of a target route recognizes a repeated write.
fn idempotency_key(call: &Call<'_>) -> String {
    // With the caller in it, two callers with the same message id get different keys.
    let id = call.origin.fixed::<16>(FieldIndex::MESSAGE_ID).unwrap_or_default();
    BASE64URL_NOPAD.encode(&Digest::of(&[&call.caller.0[..], &id].concat()).0)
}

/// The node's entry in the header `via`.
const VIA_NODE: HeaderValue = HeaderValue::from_static("CMTP/0 cmtpd");
