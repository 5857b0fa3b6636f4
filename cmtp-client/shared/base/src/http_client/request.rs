//! A request, and the limits of its exchange.

use std::time::Duration;

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, Method};

/// A request with its whole body. It has no `Debug`, because its URL may have a password.
pub struct HttpRequest {
    pub(super) method: Method,
    pub(super) url: String,
    pub(super) headers: HeaderMap,
    pub(super) body: Bytes,
}

/// The limits of one exchange.
#[derive(Clone, Copy, Debug)]
pub struct HttpLimits {
    /// The time until the end of the response.
    pub timeout: Duration,
    /// Maximum bytes of the response's body.
    pub body_max: u64,
}

impl HttpRequest {
    /// Returns a `GET` request.
    pub fn get(url: impl Into<String>) -> Self {
        let headers = HeaderMap::new();
        Self { method: Method::GET, url: url.into(), headers, body: Bytes::new() }
    }

    /// Returns a `DELETE` request.
    pub fn delete(url: impl Into<String>) -> Self {
        Self { method: Method::DELETE, ..Self::get(url) }
    }

    /// Returns a `POST` request.
    pub fn post(
        url: impl Into<String>,
        content_type: &'static str,
        body: impl Into<Bytes>,
    ) -> Self {
        let headers =
            HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static(content_type))]);
        Self { method: Method::POST, url: url.into(), headers, body: body.into() }
    }
}

impl From<http::Request<Bytes>> for HttpRequest {
    fn from(request: http::Request<Bytes>) -> Self {
        let (head, body) = request.into_parts();
        Self { method: head.method, url: head.uri.to_string(), headers: head.headers, body }
    }
}
