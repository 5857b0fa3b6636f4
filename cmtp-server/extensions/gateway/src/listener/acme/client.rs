//! The HTTP client for a certificate authority.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use axum::http::response::Parts;
use axum::http::{Method, Request, Response, StatusCode};
use bytes::Bytes;
use cmtp_base::{HttpLimits, ProxyUse};
use http_body_util::{BodyExt, Full};
use instant_acme::{BodyWrapper, BytesResponse, HttpClient, Problem};
use parking_lot::Mutex;

/// The HTTP client that the rest of the node uses, with the system's roots and proxy.
pub(super) struct Client {
    http: cmtp_base::HttpClient,
    retry_after: RetryAfter,
}

/// The last `Retry-After` in a client's successful responses, which the library does not reveal.
#[derive(Clone, Default)]
pub(super) struct RetryAfter(Arc<Mutex<Option<Duration>>>);

/// An error response that says nothing about the request itself, such as an outage or a rate limit.
///
/// The library would parse its body as the expected JSON, and drop its headers.
#[derive(Debug, thiserror::Error)]
pub(super) struct HttpError {
    pub(super) status: StatusCode,
    pub(super) retry_after: Option<Duration>,
    detail: Option<String>,
}

impl Client {
    pub(super) fn new(retry_after: RetryAfter) -> Self {
        Self { http: cmtp_base::HttpClient::new("cmtpd", ProxyUse::AnyScheme), retry_after }
    }
}

impl HttpClient for Client {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, instant_acme::Error>> + Send>> {
        let http = self.http.clone();
        let retry_after = self.retry_after.clone();
        Box::pin(async move {
            let (head, body) = request.into_parts();
            let is_post = head.method == Method::POST;
            let Ok(body) = body.collect().await.map(|body| body.to_bytes());
            let failed = |error: cmtp_base::HttpError| instant_acme::Error::Other(error.into());
            let sent = http.send(Request::from_parts(head, body).into(), LIMITS).await;
            let (head, body) = sent.map_err(failed)?.into_parts();
            let body = body.map_err(failed)?;
            if let Some(error) = HttpError::of(&head, &body, is_post) {
                return Err(instant_acme::Error::Other(error.into()));
            }
            if let Some(delay) =
                cmtp_base::retry_after(&head.headers).filter(|_| head.status.is_success())
            {
                *retry_after.0.lock() = Some(delay);
            }
            Ok(Response::from_parts(head, Full::new(Bytes::from(body))).into())
        })
    }
}

impl RetryAfter {
    /// Returns the delay, or zero if none has arrived since the last call.
    pub(super) fn take(&self) -> Duration {
        self.0.lock().take().unwrap_or_default()
    }
}

impl HttpError {
    fn of(head: &Parts, body: &[u8], is_post: bool) -> Option<Self> {
        let status = head.status;
        if status.is_success() {
            return None;
        }
        let problem = serde_json::from_slice::<Problem>(body).ok().filter(|it| it.r#type.is_some());
        let is_rejection = status.is_client_error() && status != StatusCode::TOO_MANY_REQUESTS;
        if is_post && is_rejection && problem.is_some() {
            return None;
        }
        Some(Self {
            status,
            retry_after: cmtp_base::retry_after(&head.headers),
            detail: problem.and_then(|it| it.detail),
        })
    }
}

impl fmt::Display for HttpError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the authority responded with {}", self.status)?;
        self.detail.iter().try_for_each(|detail| write!(f, ": {detail}"))
    }
}

const LIMITS: HttpLimits = HttpLimits { timeout: Duration::from_secs(30), body_max: 10 << 20 };
