//! The client of a timestamp authority (RFC 3161 section 3.4).

mod pace;
mod queue;

use std::fmt;
use std::str::FromStr;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use cmtp_base::{
    HttpClient, HttpError, HttpLimits, HttpRequest, HttpResponse, ProxyUse, TsaUrl, TsaUrlError,
    clock, entropy, retry_after, text, tls,
};
use cmtp_codec::Digest;
use cmtp_codec::http::is_loopback_host;
use cmtp_pki::{Roots, Timestamp, TimestampError, TimestampRequest};
use cmtp_spec::limits;
use cmtp_view::printable;
use http::{Response, StatusCode};

pub use self::queue::{TsaPriority, TsaQueue};

/// A timestamp authority at an `http` or `https` URL. It learns only a hash.
///
/// Over plain HTTP to another machine, the system's certificates must trust the signer, unless [`Tsa::trusting`]
/// names others.
///
/// A user name and a password in the URL are sent with Basic authentication, and are never displayed.
#[derive(Clone, PartialEq, Eq)]
pub struct Tsa {
    url: TsaUrl,
    roots: Option<Arc<Roots>>,
}

/// A request that has got no timestamp.
struct Failure {
    error: TsaError,
    /// The authority's demand for fewer requests.
    limit: Option<Limit>,
}

/// A response with the status 429 or 503.
#[derive(Clone, Copy)]
struct Limit {
    /// The value of `Retry-After`, or zero.
    wait: Duration,
    /// Whether a later request should succeed. A bare 503 may also be an outage.
    is_temporary: bool,
}

impl Tsa {
    /// Returns a client that accepts only the replies that `roots` trust.
    #[must_use]
    pub fn trusting(self, roots: Arc<Roots>) -> Self {
        Self { roots: Some(roots), ..self }
    }

    /// Like [`Self::stamp_blocking`], without blocking. For many requests, use a [`TsaQueue`].
    ///
    /// # Errors
    /// See [`TsaError`].
    pub async fn stamp(&self, imprint: Digest) -> Result<(Vec<u8>, Timestamp), TsaError> {
        self.request(imprint).await.map_err(|failure| failure.error)
    }

    /// Requests a timestamp for a SHA-256, and waits for up to ten seconds. Returns the reply and its content.
    ///
    /// # Errors
    /// See [`TsaError`].
    pub fn stamp_blocking(&self, imprint: Digest) -> Result<(Vec<u8>, Timestamp), TsaError> {
        self.request_blocking(imprint).map_err(|failure| failure.error)
    }

    /// Returns a warning if a timestamp that has just arrived does not have this machine's time.
    pub fn clock_warning(&self, timestamp: &Timestamp) -> Option<String> {
        let skew = Duration::from_micros(timestamp.time().abs_diff(clock::now())).as_secs();
        let side = if timestamp.time() > clock::now() { "ahead of" } else { "behind" };
        (skew > limits::CLOCK_SKEW_MAX).then(|| {
            let skew = text::format_duration(Duration::from_secs(skew));
            format!("the timestamp authority {self} is {skew} {side} this machine; if its clock is the wrong one, get timestamps from another")
        })
    }

    async fn request(&self, imprint: Digest) -> Result<(Vec<u8>, Timestamp), Failure> {
        let request = self.new_request(imprint)?;
        self.check(&request, client().send(self.post(&request), LIMITS).await)
    }

    fn request_blocking(&self, imprint: Digest) -> Result<(Vec<u8>, Timestamp), Failure> {
        let request = self.new_request(imprint)?;
        self.check(&request, client().send_blocking(self.post(&request), LIMITS))
    }

    fn new_request(&self, imprint: Digest) -> Result<TimestampRequest, Failure> {
        let mut nonce = [0; 8];
        entropy::fill(&mut nonce).map_err(|error| self.unreachable(error))?;
        Ok(TimestampRequest { imprint: imprint.0, nonce: u64::from_be_bytes(nonce) })
    }

    fn post(&self, request: &TimestampRequest) -> HttpRequest {
        HttpRequest::post(self.url.uri().to_string(), QUERY_TYPE, request.to_der())
    }

    fn check(
        &self,
        request: &TimestampRequest,
        sent: Result<HttpResponse, HttpError>,
    ) -> Result<(Vec<u8>, Timestamp), Failure> {
        let reply = self.reply(sent.map_err(|error| self.unreachable(error))?)?;
        let discarded = |error| Failure {
            error: TsaError::Reply { url: self.to_string(), error },
            limit: None,
        };
        // [TSP-3] The sender MUST discard a reply that is not valid, or is for another request.
        let timestamp = request.check(&reply).map_err(discarded)?;
        if let Some(roots) = &self.roots {
            roots.check(&timestamp).map_err(discarded)?;
        } else if !self.is_known_signer(&timestamp) {
            let signer = printable(&timestamp.authority().name());
            let error = TsaError::UnknownSigner { url: self.to_string(), signer };
            return Err(Failure { error, limit: None });
        }
        Ok((reply, timestamp))
    }

    /// [TSP-3] Returns whether the connection or the system's certificates show where a timestamp is from.
    fn is_known_signer(&self, timestamp: &Timestamp) -> bool {
        static SYSTEM: LazyLock<Roots> = LazyLock::new(|| Roots::from_der(&tls::system_roots()));
        self.url.uri().scheme_str() == Some("https")
            || self.url.uri().host().is_some_and(is_loopback_host)
            || SYSTEM.check(timestamp).is_ok()
    }

    fn reply(&self, response: HttpResponse) -> Result<Vec<u8>, Failure> {
        // [TSP-8] A redirect would lead to an authority that the user has not named.
        if !response.status().is_success() {
            let limit = Limit::of(&response);
            let mut cause = format!("it responded with HTTP status {}", response.status());
            if let Some(limit) = limit.filter(|it| !it.wait.is_zero()) {
                cause +=
                    &format!(", and asks for a pause of {}", text::format_duration(limit.wait));
            }
            return Err(Failure { limit, ..self.unreachable(cause) });
        }
        response.into_body().map_err(|error| self.unreachable(error))
    }

    fn unreachable(&self, cause: impl fmt::Display) -> Failure {
        let cause = cause.to_string();
        Failure { error: TsaError::Unreachable { url: self.to_string(), cause }, limit: None }
    }
}

impl Limit {
    fn of<B>(response: &Response<B>) -> Option<Self> {
        let asked = retry_after(response.headers());
        let is_temporary = match response.status() {
            StatusCode::TOO_MANY_REQUESTS => true,
            StatusCode::SERVICE_UNAVAILABLE => asked.is_some(),
            _ => return None,
        };
        Some(Self { wait: asked.unwrap_or_default(), is_temporary })
    }
}

impl From<TsaUrl> for Tsa {
    fn from(url: TsaUrl) -> Self {
        Self { url, roots: None }
    }
}

impl FromStr for Tsa {
    type Err = TsaUrlError;

    fn from_str(typed: &str) -> Result<Self, TsaUrlError> {
        typed.parse::<TsaUrl>().map(Self::from)
    }
}

impl fmt::Display for Tsa {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.url, f)
    }
}

impl fmt::Debug for Tsa {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The reason that an authority has given no timestamp.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TsaError {
    /// There was no reply.
    #[error("no timestamp from the authority {url}: {cause}")]
    Unreachable {
        /// The URL, without a password.
        url: String,
        /// The cause.
        cause: String,
    },
    /// The reply was discarded.
    #[error("no valid timestamp from {url}: {}", printable(&error.to_string()))]
    Reply {
        /// The URL, without a password.
        url: String,
        /// The cause.
        error: TimestampError,
    },
    /// The reply was discarded, because anyone on the network could have made it.
    #[error(
        "no valid timestamp from {url}: it came over plain HTTP, and this machine does not trust its signer, \
         {signer}; use https, or add the authority's root to the system's certificates and restart"
    )]
    UnknownSigner {
        /// The URL, without a password.
        url: String,
        /// The subject of the signer's certificate, safe for a terminal.
        signer: String,
    },
    /// A [`TsaQueue`] has not sent the request, because its turn would have come too late.
    #[error("no timestamp from the authority {url} yet: requests wait for its rate limit")]
    Busy {
        /// The URL, without a password.
        url: String,
        /// The time until the queue sends its next request.
        wait: Duration,
    },
}

fn client() -> HttpClient {
    HttpClient::new("cmtp", ProxyUse::AnyScheme)
}

const QUERY_TYPE: &str = "application/timestamp-query";
const LIMITS: HttpLimits = HttpLimits {
    // A third of the time that a node has for an export.
    timeout: Duration::from_secs(10),
    body_max: limits::TIMESTAMP_REPLY_MAX,
};
