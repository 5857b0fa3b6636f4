//! The choice between HTTP/1.1 and HTTP/2 for a request to an upstream.

use std::error::Error;
use std::sync::atomic::{AtomicU8, Ordering};

use cmtp_server_core::config::HttpRoute;
use cmtp_spec::BusAuth;
use h2::Reason;
use hyper::body::Body;

use crate::failure::HttpFailure;
use crate::server::HttpRequest;

/// The versions of HTTP that a request may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Protocol {
    Http1,
    Http2,
    /// HTTP/2 if the server selects it in the TLS handshake, and otherwise HTTP/1.1.
    Negotiated,
    /// HTTP/1.1, unless the server rejects it in the TLS handshake. No connection has this protocol.
    PrefersHttp1,
}

/// Remembers that a server needs HTTP/1.1 although it selects HTTP/2, or that it has no HTTP/1.1.
pub(super) struct Fallback {
    /// The server's name, for the log.
    upstream: String,
    /// [`ANY_VERSION`], [`NEEDS_HTTP1`] or [`LACKS_HTTP1`].
    state: AtomicU8,
}

impl Protocol {
    /// [HTP-56] Returns the protocol of a route's requests, other than gRPC calls and WebSockets.
    pub(super) fn of_route(route: &HttpRoute) -> Self {
        let settings = route.upstreams();
        let is_tls = route.bus_auth() == BusAuth::HTTPS;
        match settings.is_http2 {
            Some(true) => Self::Http2,
            None if is_tls && settings.keepalive != Some(false) => Self::Negotiated,
            _ => Self::Http1,
        }
    }

    /// Returns the names to offer in the TLS handshake.
    pub(super) fn alpn(self) -> Vec<Vec<u8>> {
        match self {
            Self::Http1 | Self::PrefersHttp1 => vec![HTTP1.to_vec()],
            Self::Http2 => vec![HTTP2.to_vec()],
            Self::Negotiated => vec![HTTP2.to_vec(), HTTP1.to_vec()],
        }
    }

    /// Returns the protocol of a connection, or `None` if the name `alpn` that its server has selected
    /// amounts to a rejection of `offered`.
    pub(super) fn selected(self, offered: Self, alpn: Option<&[u8]>) -> Option<Self> {
        match (self, offered) {
            (_, Self::Negotiated) if alpn != Some(HTTP2) => Some(Self::Http1),
            // A server without ALPN has replaced the one that rejected HTTP/1.1.
            (Self::PrefersHttp1, Self::Http2) if alpn != Some(HTTP2) => None,
            _ => Some(offered),
        }
    }

    /// [HTP-56] [HTP-57] Returns the protocol to offer if the server rejects `offered` in the handshake.
    pub(super) const fn instead_of(self, offered: Self) -> Option<Self> {
        match (self, offered) {
            (Self::Negotiated, Self::Http1) => Some(Self::Negotiated),
            (Self::PrefersHttp1, Self::Http1) => Some(Self::Http2),
            (Self::PrefersHttp1, Self::Http2) => Some(Self::Http1),
            _ => None,
        }
    }

    /// Returns whether a request may use an idle connection. Other requests do not use those of gRPC
    /// calls, because some servers choose a connection's handler by its first request.
    pub(super) fn accepts(self, connection: Self) -> bool {
        self == connection || self == Self::Negotiated && connection == Self::Http1
    }
}

impl Fallback {
    pub(super) const fn new(upstream: String) -> Self {
        Self { upstream, state: AtomicU8::new(ANY_VERSION) }
    }

    /// Returns the part of `protocol` that works with the server.
    pub(super) fn narrow(&self, protocol: Protocol) -> Protocol {
        match (protocol, self.state.load(Ordering::Relaxed)) {
            (Protocol::PrefersHttp1, LACKS_HTTP1) => Protocol::Http2,
            (Protocol::PrefersHttp1, _) | (Protocol::Negotiated, NEEDS_HTTP1) => Protocol::Http1,
            _ => protocol,
        }
    }

    /// Records that the server has rejected a version in one handshake, and accepted the other in the next.
    pub(super) fn switch_from(&self, rejected: Protocol) {
        if rejected != Protocol::Http1 {
            self.state.store(ANY_VERSION, Ordering::Relaxed);
        } else if self.state.swap(LACKS_HTTP1, Ordering::Relaxed) != LACKS_HTTP1 {
            tracing::warn!(
                upstream = self.upstream,
                "the service has no HTTP/1.1, so it gets only HTTP/2; set http2 = true in its route"
            );
        }
    }

    /// [HTP-57] Learns from an error on a negotiated HTTP/2 connection. If the server needs HTTP/1.1,
    /// returns the failure of the request that got the error.
    pub(super) fn note(&self, error: &hyper::Error) -> Option<HttpFailure> {
        let error = error.source()?.downcast_ref::<h2::Error>()?;
        let reason = error.reason()?;
        let is_invalid = error.is_library() && reason != Reason::NO_ERROR;
        if reason != Reason::HTTP_1_1_REQUIRED && !is_invalid {
            return None;
        }
        let order = Ordering::Relaxed;
        match self.state.compare_exchange(ANY_VERSION, NEEDS_HTTP1, order, order) {
            Ok(_) => {
                tracing::warn!(upstream = self.upstream, %error, "HTTP/2 to the service failed, so it gets HTTP/1.1 until the next reload; set http2 = false in its route");
            }
            Err(LACKS_HTTP1) => return None,
            Err(_) => {}
        }
        // RFC 9113 section 8.7: a request above a GOAWAY's last stream was not processed. A reset with
        // this code has no such guarantee.
        let is_unsent = error.is_remote() && error.is_go_away();
        Some(if is_unsent { HttpFailure::Unreachable } else { HttpFailure::NeedsHttp1 })
    }
}

/// [HTP-56] Returns whether `request` is within the limits of every common HTTP/2 server.
///
/// For a longer head, nginx and Node.js end the connection or the stream without a status. The outcome of a write
/// would be unknown, and a caller could make the upstream look broken.
pub(super) fn fits_http2(request: &HttpRequest) -> bool {
    if request.body().size_hint().lower() > BODY_MAX {
        return false;
    }
    let mut total = request.uri().path_and_query().map_or(0, |it| it.as_str().len());
    let mut longest = total;
    for (name, value) in request.headers() {
        // RFC 9113 section 8.2.1
        if value.as_bytes().trim_ascii().len() != value.len() {
            return false;
        }
        let length = name.as_str().len() + value.len();
        total += length;
        longest = longest.max(length);
    }
    longest <= FIELD_MAX && total <= HEAD_MAX && request.headers().len() <= HEADERS_MAX
}

const ANY_VERSION: u8 = 0;
/// The server selects HTTP/2, but fails in it.
const NEEDS_HTTP1: u8 = 1;
/// The server has rejected HTTP/1.1 in a handshake.
const LACKS_HTTP1: u8 = 2;
const HTTP1: &[u8] = b"http/1.1";
const HTTP2: &[u8] = b"h2";
/// The first window of a stream (RFC 9113 section 6.9.2). Many servers keep it, so a longer body would need a
/// round trip for each such part.
const BODY_MAX: u64 = 65_535;
/// The default of nginx before 1.19.7, in bytes.
const FIELD_MAX: usize = 4096;
/// Tomcat's default is 8,192 bytes, of which the pseudo-headers take some.
const HEAD_MAX: usize = 8000;
/// The default of Envoy, Apache and Tomcat is 100, with the pseudo-headers.
const HEADERS_MAX: usize = 90;
