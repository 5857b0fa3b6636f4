//! The URL of a timestamp authority.

use std::fmt;
use std::str::FromStr;

use http::Uri;

use crate::text;
use crate::urls::without_password;

/// The `http` or `https` URL of a timestamp authority (RFC 3161).
///
/// A user name and a password in it are never displayed.
#[derive(Clone, PartialEq, Eq)]
pub struct TsaUrl(Uri);

impl TsaUrl {
    /// Returns the URL with its user name and password.
    pub const fn uri(&self) -> &Uri {
        &self.0
    }
}

impl FromStr for TsaUrl {
    type Err = TsaUrlError;

    fn from_str(typed: &str) -> Result<Self, TsaUrlError> {
        let is_http = |url: &Uri| {
            matches!(url.scheme_str(), Some("http" | "https"))
                && url.host().is_some_and(|it| !it.is_empty())
        };
        text::value(typed).parse().ok().filter(is_http).map(Self).ok_or(TsaUrlError)
    }
}

impl fmt::Display for TsaUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&without_password(&self.0.to_string()))
    }
}

impl fmt::Debug for TsaUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A text that is not the URL of an authority.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected the URL of an RFC 3161 service, such as https://tsa.example/tsr")]
pub struct TsaUrlError;
