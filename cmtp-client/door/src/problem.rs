//! Error responses as problem details (RFC 9457).

use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use cmtp_client_core::in_process::ErrorWord;
use cmtp_client_core::message::response::ResponseView;
use cmtp_client_core::{CallError, ChannelError, PeerLookupError, PrepareError};
use cmtp_codec::http::grpc::{self, Code};
use cmtp_codec::http::is_service_error;
use cmtp_codec::{DecodeErrorKind, Layer};
use cmtp_spec::{Remedy, Status, Step, binding, remedies};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use serde_json::{Map, Value, json};

use crate::backend::routes::RoutesError;
use crate::cause::Cause;

/// An error from the node or from the door itself. As a response it is `application/problem+json`.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{detail}")]
pub struct Problem {
    status: StatusCode,
    /// The status before an unknown outcome changed it.
    original: Status,
    /// The name of the CMTP status. It preserves the node's status if `status` had to differ.
    title: String,
    detail: String,
    remedy: Option<String>,
    retry_after: Option<u64>,
    is_outcome_unknown: bool,
    /// Whether an HTTP service sent the status, without a body.
    is_of_service: bool,
    word: ErrorWord,
    header: Option<Box<(HeaderName, HeaderValue)>>,
}

impl Problem {
    /// Creates an error of the door's own. `detail` gives the cause and the fix.
    pub fn new(status: StatusCode, detail: impl Into<String>) -> Self {
        let known = Status(status.as_u16());
        let reason = || status.canonical_reason().unwrap_or_default().to_owned();
        Self {
            status,
            original: known,
            title: known.name().map_or_else(reason, str::to_owned),
            detail: detail.into(),
            remedy: known.remedy().map(|remedy| remedy.0.to_owned()),
            retry_after: None,
            is_outcome_unknown: false,
            is_of_service: false,
            word: ErrorWord::of_status(known),
            header: None,
        }
    }

    /// Returns whether a response is an error of the door or the node, and not of a service.
    pub fn is_in(response: &Response) -> bool {
        response.extensions().get::<Cause>().is_some()
    }

    /// Creates a 410 for a proof that is lost. The protocol's own 410 means an erasure.
    pub fn lost(detail: impl Into<String>) -> Self {
        let remedy = Some(remedies::ASK_OPERATOR.0.to_owned());
        Self { title: "Gone".to_owned(), remedy, ..Self::new(StatusCode::GONE, detail) }
    }

    /// Creates a 421 for a `Host` that is not served. The protocol's own 421 has another meaning.
    pub fn misdirected(detail: impl Into<String>) -> Self {
        let title = "Misdirected Request".to_owned();
        Self { title, remedy: None, ..Self::new(StatusCode::MISDIRECTED_REQUEST, detail) }
    }

    pub(super) fn bad_request(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, detail)
    }

    pub(super) fn bad_gateway(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_GATEWAY, detail)
    }

    /// Creates a 503 for a request that was not sent, and may succeed in a moment.
    pub fn unavailable(detail: impl Into<String>) -> Self {
        Self { retry_after: Some(1), ..Self::new(StatusCode::SERVICE_UNAVAILABLE, detail) }
    }

    /// If `is_unknown`, reports that a write may have been executed.
    #[must_use]
    pub fn with_unknown_outcome(self, is_unknown: bool) -> Self {
        if !is_unknown {
            return self;
        }
        let status = http_status(Status(self.status.as_u16()), true);
        let problem = Self { status, is_outcome_unknown: true, retry_after: None, ..self };
        problem.with_remedy(remedies::LOOK_BEFORE_RETRY)
    }

    /// Returns the HTTP status.
    pub const fn status(&self) -> StatusCode {
        self.status
    }

    /// Returns the trailers that end a gRPC stream with this error.
    pub fn grpc_trailers(&self) -> HeaderMap {
        grpc_status(Code::of_rejection(self.original, self.is_outcome_unknown), &self.detail)
    }

    /// Sets the number of seconds to wait before a retry.
    #[must_use]
    pub fn after(self, seconds: u64) -> Self {
        Self { retry_after: Some(seconds), ..self }
    }

    /// Sets the one header that the status calls for, such as `WWW-Authenticate`.
    #[must_use]
    pub fn with_header(self, name: HeaderName, value: HeaderValue) -> Self {
        Self { header: Some(Box::new((name, value))), ..self }
    }

    /// Rewords a rejection of a shared door's own session, which its user would take for one of
    /// their credentials.
    pub(super) fn for_user(self) -> Self {
        let is_of_node = self.header.is_none() && !self.is_of_service;
        if !is_of_node
            || ![Status::TOKEN_INVALID, Status::IDENTITY_REQUIRED].contains(&self.original)
        {
            return self;
        }
        let detail = format!("the node rejects the door's session: {}", self.detail);
        Self::unavailable(detail).with_unknown_outcome(self.is_outcome_unknown)
    }

    /// Adds a cause or a fix to the detail.
    pub(super) fn because(self, cause: &str) -> Self {
        Self { detail: format!("{}; {cause}", self.detail), ..self }
    }

    pub(super) fn with_remedy(self, remedy: Remedy) -> Self {
        Self { remedy: Some(remedy.0.to_owned()), ..self }
    }

    /// Sets the `Allow` header.
    pub(super) fn allowing(self, methods: &'static str) -> Self {
        self.with_header(header::ALLOW, HeaderValue::from_static(methods))
    }

    /// Converts an error response that has no body, or a stream that was cut before its head was
    /// forwarded.
    pub(super) fn from_response(answer: ResponseView<'_>, is_write: bool) -> Self {
        if answer.is_success() {
            let cause = answer.cut_because().unwrap_or_default();
            // The service has accepted a write, which a 502 would deny.
            return Self::bad_gateway(format!("the response ended early: {cause}"))
                .with_unknown_outcome(is_write);
        }
        let status = answer.status();
        let is_outcome_unknown = is_write && answer.is_outcome_unknown();
        let must_not_repeat = must_not_repeat(answer, is_write);
        let layer = answer.status_details().layer;
        let is_of_service = layer.is_some_and(is_service_error);
        // [IDM-11] This 422 follows the door's own retry, and says nothing about the request.
        let is_repeated = is_outcome_unknown && !is_of_service && status == Status::ID_REUSED;
        let sent = if is_repeated { Status::INTERNAL_ERROR } else { status };
        let http = http_status(sent, must_not_repeat);
        let detail = match answer.detail().unwrap_or_default() {
            detail if answer.is_from_peer() => format!("from the peer: {detail}"),
            detail => detail.to_owned(),
        };
        // [HTP-18]
        let allow = layer.and_then(|it| it.literal(header::ALLOW.as_str())?.parse().ok());
        let allow = allow.filter(|_| http == StatusCode::METHOD_NOT_ALLOWED);
        Self {
            status: http,
            original: sent,
            title: match http.canonical_reason() {
                Some(reason) if is_of_service => reason.to_owned(),
                _ => status.to_string(),
            },
            detail,
            remedy: answer.remedy().map(str::to_owned),
            retry_after: if must_not_repeat { None } else { answer.retry_after() },
            is_outcome_unknown,
            is_of_service,
            word: match answer.refused_at() {
                Some(Step::SERVE) => ErrorWord::of_upstream(status),
                _ => ErrorWord::of_status(status),
            },
            header: allow.map(|methods| Box::new((header::ALLOW, methods))),
        }
    }

    /// Converts a failure to get a response.
    pub(super) fn from_error(error: &ChannelError, is_write: bool) -> Self {
        let is_outcome_unknown = is_write && error.is_outcome_unknown();
        let status = match error {
            ChannelError::Prepare(PrepareError::Layer(DecodeErrorKind::LimitExceeded)) => {
                Status::FIELDS_TOO_LARGE
            }
            ChannelError::Prepare(_) | ChannelError::Call { source: CallError::Prepare(_), .. } => {
                Status::BAD_REQUEST
            }
            _ if error.untrusted_log().is_some() => Status::BAD_SERVICE_ANSWER,
            ChannelError::Call { source: CallError::TimedOut, .. } => Status::DEADLINE_EXCEEDED,
            ChannelError::Call {
                source: CallError::Bad(_) | CallError::Malformed { .. } | CallError::TooLarge { .. },
                ..
            } => Status::BAD_SERVICE_ANSWER,
            ChannelError::Call { source: CallError::TooLate, .. } => Status::TOO_LATE,
            _ => Status::UNAVAILABLE,
        };
        let problem = Self::new(http_status(status, false), error.to_string());
        Self { title: status.to_string(), ..problem }.with_unknown_outcome(is_outcome_unknown)
    }
}

#[doc(hidden)]
impl Problem {
    /// Returns the word for such an error in the access log.
    pub fn word_in(response: &Response) -> Option<ErrorWord> {
        response.extensions().get::<Cause>().map(|cause| cause.word)
    }

    /// Returns the word for the access log, unless the error is a service's own.
    pub fn word(&self) -> Option<ErrorWord> {
        (!self.is_of_service).then_some(self.word)
    }

    /// Replaces the word that follows from the status.
    #[must_use]
    pub fn with_word(self, word: ErrorWord) -> Self {
        Self { word, ..self }
    }
}

impl From<RoutesError> for Problem {
    fn from(error: RoutesError) -> Self {
        let status = match &error {
            RoutesError::Rejected { status, .. } => http_status(*status, false),
            // A 404 would look like the service's own.
            RoutesError::NotListed { .. } | RoutesError::NoDoor { .. } => StatusCode::FORBIDDEN,
            RoutesError::Unsupported => StatusCode::BAD_GATEWAY,
            RoutesError::Call(error) if error.untrusted_log().is_some() => StatusCode::BAD_GATEWAY,
            RoutesError::Call(_) => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self::new(status, error.to_string())
    }
}

impl From<PeerLookupError> for Problem {
    fn from(error: PeerLookupError) -> Self {
        match &error {
            PeerLookupError::Channel(error) => Self::from_error(error, false),
            PeerLookupError::Rejected(answer) => Self::from_response(answer.view(), false),
            // A 404 would look like the service's own.
            PeerLookupError::NotListed { .. } => {
                Self::new(StatusCode::FORBIDDEN, error.to_string())
            }
            _ => Self::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
        }
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let code = Code::of_rejection(self.original, self.is_outcome_unknown);
        let cause = self.word().map(|word| Cause { detail: self.detail.clone(), code, word });
        let mut body = Map::new();
        // RFC 9457 section 4.2.1: without a type, the title would have to be HTTP's reason phrase.
        let name = self.title.to_ascii_lowercase().replace(' ', "-");
        body.insert("type".to_owned(), json!(format!("cmtp:problem:{name}")));
        body.insert("title".to_owned(), json!(self.title));
        body.insert("status".to_owned(), json!(self.status.as_u16()));
        let mut insert_optional = |name: &str, value: Option<Value>| {
            body.extend(value.map(|value| (name.to_owned(), value)));
        };
        insert_optional("detail", Some(self.detail).filter(|it| !it.is_empty()).map(Value::from));
        insert_optional("remedy", self.remedy.map(Value::from));
        insert_optional("retry-after", self.retry_after.map(Value::from));
        insert_optional("outcome-unknown", self.is_outcome_unknown.then_some(Value::Bool(true)));
        let mut response = (self.status, format!("{:#}\n", Value::Object(body))).into_response();
        if let Some(cause) = cause {
            response.extensions_mut().insert(cause);
        }
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(PROBLEM));
        if let Some(seconds) = self.retry_after {
            headers.insert(header::RETRY_AFTER, seconds.into());
        }
        if self.is_outcome_unknown && !self.is_of_service {
            forbid_retry(headers);
        }
        headers.extend(self.header.map(|header| *header));
        response
    }
}

/// Converts a CMTP status to an HTTP status, which usually has the same number.
///
/// If the outcome of a write is unknown, the statuses that clients retry automatically (408, 425,
/// 429 and 502 to 504) become 500. A number that is not a final HTTP status becomes 502.
pub fn http_status(status: Status, is_outcome_unknown: bool) -> StatusCode {
    // An automatic retry could apply the write twice.
    if is_outcome_unknown && RETRIED_STATUSES.contains(&status.0) {
        return StatusCode::INTERNAL_SERVER_ERROR;
    }
    let http = StatusCode::from_u16(status.0).ok().filter(|it| !it.is_informational());
    http.unwrap_or(StatusCode::BAD_GATEWAY)
}

/// [HTP-49] Returns whether the gateway must keep its client from repeating a write. Only an HTTP service has
/// chosen its status and headers with such clients in mind, so they pass unchanged.
pub(super) fn must_not_repeat(answer: ResponseView<'_>, is_write: bool) -> bool {
    let is_of_http_service = |layer: &Layer| {
        is_service_error(layer) && layer.literal(binding::SERVICE_ERROR_CODE).is_none()
    };
    is_write
        && !answer.is_success()
        && answer.is_outcome_unknown()
        && !answer.status_details().layer.is_some_and(is_of_http_service)
}

/// [HTP-49] Many SDKs send a write again after a 500, unless `x-should-retry` forbids it.
pub(super) fn forbid_retry(headers: &mut HeaderMap) {
    headers.remove(header::RETRY_AFTER);
    headers.insert(SHOULD_RETRY, HeaderValue::from_static("false"));
}

/// Returns the trailers that report a status.
pub(super) fn grpc_status(code: Code, message: &str) -> HeaderMap {
    let mut trailers = HeaderMap::new();
    trailers.insert(grpc::STATUS, code.0.into());
    let message = &message[..message.floor_char_boundary(MESSAGE_MAX)];
    if let Ok(message) = HeaderValue::try_from(utf8_percent_encode(message, ESCAPED).to_string()) {
        trailers.insert(grpc::MESSAGE, message);
    }
    trailers
}

/// The header of an error that leaves the outcome of a write unknown.
pub(super) const SHOULD_RETRY: &str = "x-should-retry";
const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');
/// Maximum bytes of a message. Encoded, it stays below the 8 KiB of metadata that clients accept.
const MESSAGE_MAX: usize = 2048;
const RETRIED_STATUSES: [u16; 6] = [408, 425, 429, 502, 503, 504];
const PROBLEM: &str = "application/problem+json";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_outcomes_are_not_retried_automatically() {
        for (status, unknown, expected) in [
            (503, false, 503),
            (503, true, 500),
            (504, true, 500),
            (429, true, 500),
            (422, true, 422),
            (201, false, 201),
            (460, false, 460),
            (0, false, 502),
            (101, false, 502),
        ] {
            assert_eq!(http_status(Status(status), unknown).as_u16(), expected, "{status}");
        }
    }
}
