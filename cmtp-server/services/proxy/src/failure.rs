//! Failures of a request to an HTTP service.

use std::error::Error;
use std::io;

use cmtp_codec::http::HeadersTooLarge;
use cmtp_server_store::refusal::{CallEnd, Refusal, deadline_exceeded, headers_too_large};
use h2::Reason;
use hyper::StatusCode;

use crate::tls;

/// The reason that there is no response to forward.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HttpFailure {
    /// Not sent: too many requests are in flight.
    Full,
    /// Not sent: the connection failed.
    Unreachable,
    /// Not sent: the TLS handshake failed for this reason.
    Tls(&'static str),
    /// The connection was lost before the response.
    Lost,
    /// No response arrived by the deadline.
    TimedOut,
    /// The response is not valid HTTP.
    NotHttp,
    /// The response to an HTTP/2 request is not valid HTTP/2.
    NotHttp2,
    /// The server has selected HTTP/2, but rejects the request in it or sends an invalid response.
    NeedsHttp1,
    /// The response body is truncated.
    Truncated,
    /// The response exceeds the node's body limit.
    TooLarge,
    /// The response's headers do not fit in a layer.
    HeadersTooLarge,
    /// The response redirects to a location outside the route.
    ForeignRedirect,
    /// The status is outside the range 200 to 599.
    InvalidStatus,
    /// The response has a transfer coding other than `chunked`.
    TransferCoding,
    /// The body of a successful response has a credential that the route sends.
    Echo,
    /// A stream is compressed, and so cannot be searched for the route's credential.
    Compressed,
    /// A successful response outside gRPC has a trailer that may change its meaning.
    Trailer,
    /// A successful gRPC stream has a secret trailer.
    SecretTrailer,
    /// The service responded with this status, and stopped reading before an upload's end.
    EarlySuccess(StatusCode),
}

impl HttpFailure {
    /// Classifies the failure to open a connection.
    pub(super) fn of_connect(error: &io::Error) -> Self {
        tls::handshake_failure(error).map_or(Self::Unreachable, Self::Tls)
    }

    /// Describes the failure to open a connection, for the log.
    pub(super) fn describe_connect(error: &io::Error) -> String {
        match Self::of_connect(error) {
            failure @ Self::Tls(_) => format!("{} ({error})", failure.refusal(false).detail),
            _ => error.to_string(),
        }
    }

    /// Whether the service has certainly not processed the request.
    pub(super) const fn is_unsent(self) -> bool {
        matches!(self, Self::Full | Self::Unreachable | Self::Tls(_))
    }

    /// Returns the error that is sent to the caller, who may retry a read that reached the service.
    pub(super) fn refusal(self, is_read: bool) -> Refusal {
        let end = |end: CallEnd, cause: &str| end.refusal(cause, !is_read);
        let unusable = |cause: &str| end(CallEnd::Unusable, cause);
        match self {
            Self::Full => {
                end(CallEnd::Undelivered, "too many requests are waiting for this service")
            }
            Self::Unreachable => end(CallEnd::Undelivered, "the service can't be reached"),
            Self::Tls(cause) => {
                end(CallEnd::Undelivered, &format!("TLS to the service failed: {cause}"))
            }
            Self::Lost => end(
                CallEnd::Lost,
                "the service closed the connection or reset the stream before it responded",
            ),
            Self::NeedsHttp1 => end(
                CallEnd::Lost,
                "the service offers HTTP/2 but needs HTTP/1.1, which later calls use; its route needs http2 = false",
            ),
            Self::Truncated => end(CallEnd::Lost, "the service's response was truncated"),
            Self::HeadersTooLarge => headers_too_large(),
            Self::TimedOut => deadline_exceeded(),
            Self::NotHttp => unusable(
                "the upstream's response is not valid HTTP; if it speaks only HTTP/2, its route needs http2 = true",
            ),
            Self::NotHttp2 => unusable(
                "gRPC needs HTTP/2, as does a route with http2, but the service's response is not HTTP/2",
            ),
            Self::TooLarge => unusable("the service's response exceeds this node's size limit"),
            Self::ForeignRedirect => unusable(
                "the service redirected outside its route, and the node does not follow redirects",
            ),
            Self::TransferCoding => {
                unusable("the response has a transfer coding other than chunked")
            }
            Self::EarlySuccess(status) => unusable(&format!(
                "the service responded with {} and stopped reading before the end of the upload; it must read the whole body first",
                status.as_u16()
            )),
            Self::Echo => unusable(
                "the service's response has the route's credential, which no caller may get",
            ),
            Self::Compressed => unusable(
                "the service compressed a stream, so the node cannot keep the route's credential out of it; \
                 turn that off, or give the route's `send` an accept-encoding",
            ),
            Self::Trailer => unusable(
                "the response ends with a trailer, which cannot pass and may report an error; \
                 the node's log names it, and a route with drop-trailers = true ignores it",
            ),
            Self::SecretTrailer => unusable(
                "the stream ends with a trailer whose name looks secret, which cannot pass; \
                 the node's log names it: list it under the route's not-secret, or set drop-trailers = true",
            ),
            Self::InvalidStatus => unusable("the service's status is not a valid HTTP status"),
        }
    }
}

impl From<HeadersTooLarge> for HttpFailure {
    fn from(_: HeadersTooLarge) -> Self {
        Self::HeadersTooLarge
    }
}

impl From<hyper::Error> for HttpFailure {
    fn from(error: hyper::Error) -> Self {
        if error.is_parse_too_large() {
            return Self::HeadersTooLarge;
        }
        let Some(h2) = error.source().and_then(|it| it.downcast_ref::<h2::Error>()) else {
            return if error.is_parse() { Self::NotHttp } else { Self::Lost };
        };
        // [HTP-29] RFC 9113 section 8.7: the server has not processed such a request.
        let unprocessed = if h2.is_go_away() { Reason::NO_ERROR } else { Reason::REFUSED_STREAM };
        match h2.is_remote() {
            true if h2.reason() == Some(unprocessed) => Self::Unreachable,
            false if h2.is_go_away() => Self::NotHttp2,
            _ => Self::Lost,
        }
    }
}
