//! Filtering of headers between caller and service.

use cmtp_codec::{Field, Layer};
use cmtp_spec::{FieldIndex, Status};
use hyper::header::{CONNECTION, HeaderMap, HeaderName, HeaderValue};

use crate::config::is_unreserved_header;
use crate::refusal::Refusal;

/// The headers that a route forwards in addition to the default ones.
pub(super) struct HeaderFilter(Vec<String>);

impl HeaderFilter {
    pub(super) fn new(headers: &[String]) -> Self {
        Self(headers.to_vec())
    }

    /// [HTP-5] Converts a request's fields to headers.
    pub(super) fn request(&self, origin: &Layer) -> Result<HeaderMap, Refusal> {
        let mut headers = HeaderMap::new();
        for field in origin.fields() {
            let name = field.name.as_str();
            if is_own(field) || !(REQUEST_HEADERS.contains(&name) || self.lists(name)) {
                continue;
            }
            let bad = || {
                let detail = format!("field {name}: a header is one line of text");
                Refusal::new(Status::BAD_REQUEST, detail).without_effect()
            };
            let value = HeaderValue::from_bytes(&field.value).map_err(|_line| bad())?;
            let name = HeaderName::from_bytes(name.as_bytes()).map_err(|_name| bad())?;
            headers.append(name, value);
        }
        Ok(headers)
    }

    /// [HTP-5] Converts a response's headers to fields.
    pub(super) fn response(&self, headers: &HeaderMap) -> Vec<Field> {
        let named = headers.get_all(CONNECTION).iter().filter_map(|value| value.to_str().ok());
        let named: Vec<_> = named.flat_map(|value| value.split(',')).map(str::trim).collect();
        let passes = |name: &str| {
            let describes = name.starts_with("content-") || RESPONSE_HEADERS.contains(&name);
            (describes || self.lists(name))
                && is_unreserved_header(name)
                && !named.iter().any(|named| named.eq_ignore_ascii_case(name))
        };
        let passed = headers.iter().filter(|(name, _)| passes(name.as_str()));
        let field = |(name, value): (&HeaderName, &HeaderValue)| {
            Field::new(name.as_str(), value.as_bytes().to_vec()).ok().filter(|it| !is_own(it))
        };
        passed.filter_map(field).collect()
    }

    /// Returns whether the route lists this header.
    fn lists(&self, name: &str) -> bool {
        self.0.iter().any(|listed| listed == name)
    }
}

/// Returns whether a field belongs to CMTP itself and so never maps to a header.
fn is_own(field: &Field) -> bool {
    field.name.index().and_then(FieldIndex::field).is_some_and(|field| field.is_own())
}

const REQUEST_HEADERS: [&str; 9] = [
    "accept",
    "content-encoding",
    "content-language",
    "content-type",
    "if-match",
    "if-modified-since",
    "if-none-match",
    "if-range",
    "if-unmodified-since",
];
/// Response headers that are always forwarded, in addition to `content-*`.
const RESPONSE_HEADERS: [&str; 6] =
    ["allow", "cache-control", "etag", "last-modified", "location", "vary"];
