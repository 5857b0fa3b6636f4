//! One call, up to its first seal.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use cmtp_base::{clock, entropy};
use cmtp_codec::inline::{self, ExpectedCall, InlineRequest, InlineVerifier, Nonce, link_salt};
use cmtp_spec::limits;
use cmtp_view::printable;
use reqwest::header::{self, HeaderMap, HeaderValue};
use reqwest::{Method, StatusCode};
use serde_json::Value;

use crate::https::error::HttpsError;
use crate::https::node::{HttpsNode, read_whole};
use crate::https::response::ProvedResponse;
use crate::https::url::HttpsUrl;

/// A request to an API.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct HttpsRequest {
    /// The method.
    pub method: Method,
    /// The URL, which must have the node's origin.
    pub url: HttpsUrl,
    /// The end-to-end headers.
    pub headers: HeaderMap,
    /// The whole body.
    pub body: Bytes,
    /// The longest wait for the response's head, and for each further byte up to its first seal. An upload gets
    /// another second for each 8 KiB.
    pub patience: Option<Duration>,
    /// Whether the response comes with the bytes of its proof's file, which copy both bodies. It is verified either
    /// way. The default is `true`.
    pub is_recorded: bool,
}

/// The response to a call. Exhaustive, because a response either has a proof or has none.
#[derive(Debug)]
pub enum HttpsResponse {
    /// The node has signed it.
    Proved(Box<ProvedResponse>),
    /// A rejection that says that the request had no effect. Anyone on the way may have sent it.
    Unproved(UnprovedResponse),
}

/// A response that nothing vouches for. It displays its status and its cause, safe for a terminal.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct UnprovedResponse {
    /// The status.
    pub status: StatusCode,
    /// The headers.
    pub headers: HeaderMap,
    /// The body.
    pub body: Bytes,
}

impl HttpsRequest {
    /// Creates a request without headers or a body.
    pub fn new(method: Method, url: HttpsUrl) -> Self {
        Self {
            method,
            url,
            headers: HeaderMap::new(),
            body: Bytes::new(),
            patience: None,
            is_recorded: true,
        }
    }
}

impl HttpsNode {
    /// Sends a request once, and waits for the first seal of its response. It has no time limit.
    ///
    /// # Errors
    /// See [`HttpsError::may_have_arrived`].
    pub async fn call(&self, request: HttpsRequest) -> Result<HttpsResponse, HttpsError> {
        Box::pin(self.0.update_revocations()).await;
        if !request.method.is_safe() {
            Box::pin(self.check_key_list()).await?;
        }
        let mut nonce = Nonce([0; 16]);
        entropy::fill(&mut nonce.0).map_err(|error| HttpsError::Usage(error.to_string()))?;
        let asked = InlineRequest { nonce, is_head: request.method == Method::HEAD };
        let mut headers = request.headers.clone();
        self.0.authorize(&request.url, &mut headers)?;
        let value = HeaderValue::try_from(asked.to_string())
            .map_err(|it| HttpsError::Usage(it.to_string()))?;
        headers.insert(inline::PROOF_HEADER, value);
        for (name, sent_as) in inline::RENAMED_HEADERS {
            rename_header(&mut headers, name, sent_as);
        }
        // Without this header, a proxy may compress the frames.
        headers.insert(header::ACCEPT_ENCODING, HeaderValue::from_static("identity"));
        let method = if asked.is_head { Method::GET } else { request.method.clone() };
        let mut sending =
            self.0.client.request(method, request.url.0.clone()).headers(headers.clone());
        // Some proxies need a length even for a write without a body.
        if !request.body.is_empty()
            || [Method::POST, Method::PUT, Method::PATCH].contains(&request.method)
        {
            sending = sending
                .header(header::CONTENT_LENGTH, request.body.len())
                .body(request.body.clone());
        }
        let sent_at = clock::now();
        let upload = Duration::from_secs(request.body.len() as u64 / UPLOAD_RATE_MIN);
        let sent =
            within(request.patience.map(|it| it + upload), self.0.client.execute(sending.build()?));
        let response = sent.await?.map_err(HttpsError::of_sending)?;
        let has_frames =
            response.headers().get(header::CONTENT_TYPE).is_some_and(|it| it == inline::MEDIA_TYPE);
        let listener =
            response.headers().get(inline::NONCE_HEADER).and_then(|it| Nonce::parse(it.as_bytes()));
        let listener = match (has_frames, listener) {
            (true, Some(nonce)) => nonce,
            (false, None) => {
                return within(request.patience, rejection(response))
                    .await?
                    .map(HttpsResponse::Unproved);
            }
            // The API may have got a call whose nonce or body was replaced, whatever the status says.
            _ => return Err(HttpsError::NoProof(response.status().as_u16())),
        };
        let lines_of =
            |name: &str| headers.get_all(name).iter().map(HeaderValue::as_bytes).collect();
        let token = asked.token(listener, lines_of);
        let verifier = InlineVerifier::new(ExpectedCall {
            pin: self.0.pin,
            salt: link_salt(&token),
            body: request.body.clone(),
            body_max: self.0.body_max.max(limits::BODY_MAX),
        });
        let proved =
            ProvedResponse::start(self.clone(), response, verifier, &request, &token, sent_at)
                .await?;
        match proved.objection() {
            Some(cause) => Err(HttpsError::Unusable { cause, evidence: Box::new(proved) }),
            None => Ok(HttpsResponse::Proved(Box::new(proved))),
        }
    }
}

/// [INL-8] Returns a response without a proof, if that says that the API has not got the request.
async fn rejection(response: reqwest::Response) -> Result<UnprovedResponse, HttpsError> {
    let status = response.status();
    let no_proof = || HttpsError::NoProof(status.as_u16());
    if !status.is_client_error() && !status.is_server_error() {
        return Err(no_proof());
    }
    let mut response = read_whole(response, REJECTION_MAX).await?;
    let problem = response.problem();
    if problem["type"].as_str().is_some_and(|it| it.starts_with("cmtp:problem:")) {
        let is_early = status.is_client_error() || BEFORE_DISPATCH.contains(&status.as_u16());
        if !is_early || problem["outcome-unknown"] == true {
            return Err(HttpsError::Unsigned(response.to_string()));
        }
    } else if status.is_server_error() || AFTER_FORWARDING.contains(&status.as_u16()) {
        return Err(no_proof());
    }
    // A program must not take it for a call with a proof.
    let claims = Vec::from_iter(
        response.headers.keys().filter(|it| it.as_str().starts_with("cmtp-")).cloned(),
    );
    for name in claims {
        response.headers.remove(name);
    }
    Ok(response)
}

/// Replaces the lines of the header `to` with those of `from`.
pub fn rename_header(headers: &mut HeaderMap, from: &'static str, to: &'static str) {
    let lines = Vec::from_iter(headers.get_all(from).iter().cloned());
    headers.remove(from);
    headers.remove(to);
    for line in lines {
        headers.append(to, line);
    }
}

impl UnprovedResponse {
    /// Returns the cause that a problem document gives, safe for a terminal.
    pub fn detail(&self) -> Option<String> {
        let problem = self.problem();
        let detail = problem["detail"].as_str()?;
        Some(printable(&detail[..detail.floor_char_boundary(DETAIL_MAX)]))
    }

    /// Returns the seconds in `Retry-After`.
    pub fn retry_after(&self) -> Option<u64> {
        self.headers.get(header::RETRY_AFTER)?.to_str().ok()?.parse().ok()
    }

    fn problem(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }
}

impl fmt::Display for UnprovedResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.detail() {
            Some(detail) => write!(f, "{} {detail}", self.status.as_u16()),
            None => self.status.fmt(f),
        }
    }
}

/// The listener's statuses for a request that it has not passed on, besides those of 400 to 499.
const BEFORE_DISPATCH: [u16; 2] = [503, 507];
/// Statuses that a proxy may send after it has forwarded the request. SDKs repeat a write after the first two.
const AFTER_FORWARDING: [u16; 4] = [408, 409, 460, 499];
const REJECTION_MAX: u64 = 1 << 20;
const DETAIL_MAX: usize = 1024;

/// Runs `future`, unless that takes longer than `limit`.
pub(super) async fn within<T>(
    limit: Option<Duration>,
    future: impl Future<Output = T>,
) -> Result<T, HttpsError> {
    let Some(limit) = limit else { return Ok(future.await) };
    let late =
        |_elapsed| HttpsError::Lost(format!("it has not begun within {} s", limit.as_secs()));
    tokio::time::timeout(limit, future).await.map_err(late)
}

/// Bytes a second.
const UPLOAD_RATE_MIN: u64 = 8 << 10;
