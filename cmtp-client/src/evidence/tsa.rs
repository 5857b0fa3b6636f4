//! The client of a timestamp authority (RFC 3161 section 3.4).

use std::str::FromStr;
use std::time::Duration;
use std::{fmt, thread};

use cmtp_base::{HttpClientOptions, clock, entropy, text, without_password};
use cmtp_codec::Digest;
use cmtp_pki::{Timestamp, TimestampError, TimestampRequest};
use cmtp_spec::limits;
use tokio::sync::oneshot;
use ureq::http::Uri;

/// A timestamp authority at an `http` or `https` URL. It learns only a hash.
///
/// A user name and a password in the URL are sent with Basic authentication, and are never displayed.
#[derive(Clone, PartialEq, Eq)]
pub struct Tsa(Uri);

impl Tsa {
    /// Like [`Self::stamp_blocking`], on a thread of its own, which does not delay the runtime's end.
    ///
    /// # Errors
    /// See [`TsaError`].
    pub async fn stamp(&self, imprint: Digest) -> Result<(Vec<u8>, Timestamp), TsaError> {
        let (tsa, (sender, result)) = (self.clone(), oneshot::channel());
        let asking =
            thread::Builder::new().spawn(move || sender.send(tsa.stamp_blocking(imprint)).is_ok());
        asking.map_err(|error| self.unreachable(error))?;
        result.await.map_err(|error| self.unreachable(error))?
    }

    /// Requests a timestamp for a SHA-256, and waits for up to ten seconds. Returns the reply and its content.
    ///
    /// # Errors
    /// See [`TsaError`].
    pub fn stamp_blocking(&self, imprint: Digest) -> Result<(Vec<u8>, Timestamp), TsaError> {
        let mut nonce = [0; 8];
        entropy::fill(&mut nonce).map_err(|error| self.unreachable(error))?;
        let request = TimestampRequest { imprint: imprint.0, nonce: u64::from_be_bytes(nonce) };
        let reply = self.post(&request.to_der())?;
        // [TSP-3] The sender MUST discard a reply that is not valid, or is for another request.
        let timestamp = request
            .check(&reply)
            .map_err(|error| TsaError::Reply { url: self.to_string(), error })?;
        Ok((reply, timestamp))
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

    fn post(&self, request: &[u8]) -> Result<Vec<u8>, TsaError> {
        let options = HttpClientOptions {
            program: "cmtp",
            timeout: Some(TIMEOUT),
            // [TSP-8] A redirect would lead to an authority that the user has not named.
            follows_redirects: false,
            uses_proxy: true,
            uses_tls: self.0.scheme_str() == Some("https"),
        };
        let sent =
            options.agent().post(&self.0).content_type("application/timestamp-query").send(request);
        let mut response = sent.map_err(|error| self.unreachable(error))?;
        if !response.status().is_success() {
            return Err(self
                .unreachable(format_args!("it responded with HTTP status {}", response.status())));
        }
        let body = response.body_mut().with_config().limit(limits::TIMESTAMP_REPLY_MAX + 1);
        body.read_to_vec().map_err(|error| self.unreachable(error))
    }

    fn unreachable(&self, cause: impl fmt::Display) -> TsaError {
        let cause = cause.to_string();
        TsaError::Unreachable {
            url: self.to_string(),
            cause: cause.trim_start_matches("io: ").to_owned(),
        }
    }
}

impl FromStr for Tsa {
    type Err = TsaUrlError;

    fn from_str(typed: &str) -> Result<Self, TsaUrlError> {
        let is_http = |url: &Uri| {
            matches!(url.scheme_str(), Some("http" | "https"))
                && url.host().is_some_and(|it| !it.is_empty())
        };
        text::value(typed).parse().ok().filter(is_http).map(Self).ok_or(TsaUrlError)
    }
}

impl fmt::Display for Tsa {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&without_password(&self.0.to_string()))
    }
}

impl fmt::Debug for Tsa {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A text that is not the URL of an authority.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected the URL of an RFC 3161 service, such as https://tsa.example/tsr")]
pub struct TsaUrlError;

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
    #[error("no valid timestamp from {url}: {error}")]
    Reply {
        /// The URL, without a password.
        url: String,
        /// The cause.
        error: TimestampError,
    },
}

/// A third of the time that a node has for an export.
const TIMEOUT: Duration = Duration::from_secs(10);
