//! The URL of an API behind a listener.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use cmtp_base::text::{self, WebDid};
use reqwest::Url;

/// A URL such as `https://api.example.com/v1/orders`. Only a host on this machine may have `http`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpsUrl(pub(super) Url);

/// The reason that a text is no [`HttpsUrl`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum HttpsUrlError {
    /// It is no URL.
    #[error("{0}; expected https://HOST[:PORT][/PATH]")]
    Malformed(String),
    /// It would send credentials without TLS.
    #[error("http:// works only for this machine; use https://")]
    Plain,
    /// It has a user or a password.
    #[error("the URL has a user name; pass credentials as a token or a header")]
    Credentials,
}

impl HttpsUrl {
    /// Returns whether `text` starts like such a URL.
    pub fn has_scheme(text: &str) -> bool {
        let scheme = text::value(text).split_once("://").map(|it| it.0.to_ascii_lowercase());
        matches!(scheme.as_deref(), Some("https" | "http"))
    }

    /// Returns its scheme, host and port, as in `https://api.example.com`.
    pub fn origin(&self) -> String {
        self.0.origin().ascii_serialization()
    }

    /// Returns its path, in the form in which it is sent.
    pub fn path(&self) -> &str {
        self.0.path()
    }

    /// Returns its query, in the form in which it is sent.
    pub fn query(&self) -> Option<&str> {
        self.0.query()
    }

    /// Returns a URL with the same origin.
    #[must_use]
    pub fn with_path(&self, path: &str, query: Option<&str>) -> Self {
        let mut url = self.0.clone();
        url.set_path(path);
        url.set_query(query);
        Self(url)
    }

    /// Returns the `did:web` of its listener, unless its host is an IP address.
    pub fn web_did(&self) -> Option<WebDid> {
        WebDid::from_domain(&format!("{}/.cmtp", self.0.authority()))
    }

    fn is_loopback(&self) -> bool {
        let host = self.0.host_str().unwrap_or_default().trim_matches(['[', ']']);
        host == "localhost" || host.parse::<IpAddr>().is_ok_and(|it| it.is_loopback())
    }
}

impl FromStr for HttpsUrl {
    type Err = HttpsUrlError;

    fn from_str(text: &str) -> Result<Self, HttpsUrlError> {
        let mut url =
            Url::parse(text::value(text)).map_err(|it| HttpsUrlError::Malformed(it.to_string()))?;
        url.set_fragment(None);
        let url = Self(url);
        match url.0.scheme() {
            _ if !url.0.username().is_empty() || url.0.password().is_some() => {
                Err(HttpsUrlError::Credentials)
            }
            "https" => Ok(url),
            "http" if url.is_loopback() => Ok(url),
            "http" => Err(HttpsUrlError::Plain),
            _ => Err(HttpsUrlError::Malformed("unknown scheme".to_owned())),
        }
    }
}

impl fmt::Display for HttpsUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
