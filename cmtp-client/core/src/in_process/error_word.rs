//! The fixed words for errors in the access log and in spans.

use cmtp_spec::Status;

/// The kind of an error. Unlike an error's text, it can't quote a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorWord {
    /// The request is invalid.
    BadRequest,
    /// The caller has no valid credential, and no other word says why.
    Unauthenticated,
    /// The API key is malformed, removed or another server's.
    KeyUnknown,
    /// The API key has expired.
    KeyExpired,
    /// The bearer token is invalid or has expired.
    TokenInvalid,
    /// The policies or the token's scope forbid the request.
    Denied,
    /// The page that made the request may not call the API.
    Origin,
    /// The target or the proof does not exist, or was erased.
    NotFound,
    /// The request is for another host or node.
    Misdirected,
    /// The request conflicts with an earlier one, or with the stored state.
    Conflict,
    /// The head or the body exceeds a limit.
    TooLarge,
    /// The request has arrived too slowly or too late.
    TooLate,
    /// The caller exceeds the requests a second.
    Rate,
    /// The caller has too many requests in flight.
    Concurrency,
    /// The caller has used the bytes of a day.
    DailyBytes,
    /// The caller has reached another limit.
    Limit,
    /// The client has left before the end of the response.
    ClientLeft,
    /// Any other status from 400 to 499.
    Rejected,
    /// The upstream can't be reached, or the node has stopped waiting for it.
    UpstreamUnavailable,
    /// The upstream has not responded in time.
    UpstreamTimeout,
    /// The upstream's response is unusable.
    UpstreamFailed,
    /// The node or the door can't serve the request now.
    Unavailable,
    /// The disk is full.
    StorageFull,
    /// Any other status from 500.
    Internal,
    /// The response has ended early.
    Incomplete,
}

impl ErrorWord {
    /// Returns the word for an error of which only the status is known.
    pub const fn of_status(status: Status) -> Self {
        match status.0 {
            400 | 405 | 415 => Self::BadRequest,
            401 | 511 => Self::Unauthenticated,
            403 => Self::Denied,
            404 | 410 => Self::NotFound,
            408 => Self::TooLate,
            409 | 412 | 422 => Self::Conflict,
            413 | 414 | 431 => Self::TooLarge,
            421 => Self::Misdirected,
            429 => Self::Limit,
            499 => Self::ClientLeft,
            502 => Self::UpstreamFailed,
            503 => Self::Unavailable,
            504 => Self::UpstreamTimeout,
            507 => Self::StorageFull,
            other if other < 500 => Self::Rejected,
            _ => Self::Internal,
        }
    }

    /// Like [`Self::of_status`], for an error that the node reports in place of an upstream's response.
    pub const fn of_upstream(status: Status) -> Self {
        match Self::of_status(status) {
            Self::Unavailable => Self::UpstreamUnavailable,
            other => other,
        }
    }

    /// Returns the word. Log pipelines match it, so it never changes.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::BadRequest => "bad-request",
            Self::Unauthenticated => "unauthenticated",
            Self::KeyUnknown => "key-unknown",
            Self::KeyExpired => "key-expired",
            Self::TokenInvalid => "token-invalid",
            Self::Denied => "denied",
            Self::Origin => "origin",
            Self::NotFound => "not-found",
            Self::Misdirected => "misdirected",
            Self::Conflict => "conflict",
            Self::TooLarge => "too-large",
            Self::TooLate => "too-late",
            Self::Rate => "rate",
            Self::Concurrency => "concurrency",
            Self::DailyBytes => "daily-bytes",
            Self::Limit => "limit",
            Self::ClientLeft => "client-left",
            Self::Rejected => "rejected",
            Self::UpstreamUnavailable => "upstream-unavailable",
            Self::UpstreamTimeout => "upstream-timeout",
            Self::UpstreamFailed => "upstream-failed",
            Self::Unavailable => "unavailable",
            Self::StorageFull => "storage-full",
            Self::Internal => "internal",
            Self::Incomplete => "incomplete",
        }
    }
}
