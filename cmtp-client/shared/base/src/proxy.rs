//! The choice of the HTTP proxy for a URL. Every outgoing HTTP request follows it.

mod connect;

use std::{env, fmt};

use cmtp_codec::http::is_loopback_host;
use http::{HeaderValue, Uri};
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use url::Url;

use crate::without_password;

/// The proxy variables that a kind of request reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProxyUse {
    /// None.
    Never,
    /// The variable of the URL's scheme, or else `ALL_PROXY`.
    OwnScheme,
    /// Those, or else the variable of the other scheme. Most timestamp authorities have an `http` URL, and many
    /// machines set only `HTTPS_PROXY`.
    AnyScheme,
}

/// An HTTP proxy. It is displayed without its user and password.
#[derive(Clone)]
pub struct Proxy {
    url: Url,
    parts: Intercept,
}

/// A variable that names no HTTP proxy.
#[derive(Clone, Debug, thiserror::Error)]
#[error(
    "{variable} is not the URL of an HTTP proxy: {value}; set {own} to one, such as http://proxy:3128, or add the host \
     to NO_PROXY"
)]
pub struct ProxyError {
    variable: &'static str,
    value: String,
    /// The variable of the request's scheme, which takes precedence.
    own: &'static str,
}

impl ProxyUse {
    /// Returns the proxy for `url`, or `None` for a direct connection.
    ///
    /// # Errors
    /// If the first variable that is set names no HTTP proxy. The request must then not be sent.
    pub fn proxy_for(self, url: &str) -> Result<Option<Proxy>, ProxyError> {
        self.choose(url, |name| Some(env::var_os(name)?.to_string_lossy().into_owned()))
    }

    fn choose(
        self,
        url: &str,
        environment: impl Fn(&str) -> Option<String>,
    ) -> Result<Option<Proxy>, ProxyError> {
        // The library reads the variables too, but it lets an empty one hide another, and ignores an invalid one.
        let read = |name: &str| {
            let values = [environment(name), environment(&name.to_lowercase())];
            values.into_iter().flatten().find(|it| !it.trim().is_empty())
        };
        let Ok(url) = url.parse::<Uri>() else { return Ok(None) };
        let order = match url.scheme_str() {
            Some("https") => ["HTTPS_PROXY", "ALL_PROXY", "HTTP_PROXY"],
            _ => ["HTTP_PROXY", "ALL_PROXY", "HTTPS_PROXY"],
        };
        let names = match self {
            Self::Never => &[],
            Self::OwnScheme => &order[..2],
            Self::AnyScheme => &order[..],
        };
        let Some((variable, value)) = names.iter().find_map(|&name| Some((name, read(name)?)))
        else {
            return Ok(None);
        };
        if is_direct(&url, &read("NO_PROXY").unwrap_or_default()) {
            return Ok(None);
        }
        let invalid = || ProxyError { variable, value: without_password(&value), own: order[0] };
        Proxy::parse(value.trim(), &url).map(Some).ok_or_else(invalid)
    }
}

impl Proxy {
    fn parse(value: &str, target: &Uri) -> Option<Self> {
        let scheme = if value.contains("://") { "" } else { "http://" };
        // This encodes an `@` in the password, which the matcher would take for its end.
        let url = Url::parse(&format!("{scheme}{value}")).ok()?;
        let parts = Matcher::builder().all(url.as_str()).build().intercept(target)?;
        matches!(url.scheme(), "http" | "https").then_some(Self { url, parts })
    }

    /// The URL with the user and the password.
    pub fn secret_url(&self) -> &str {
        self.url.as_str()
    }

    /// The URL without them.
    pub fn address(&self) -> &Uri {
        self.parts.uri()
    }

    /// The value of `Proxy-Authorization`.
    pub fn authorization(&self) -> Option<&HeaderValue> {
        self.parts.basic_auth()
    }
}

impl fmt::Display for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.url.origin().ascii_serialization())
    }
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Whether `no_proxy` lists the host, or the host is this machine. A proxy's loopback is not ours.
fn is_direct(url: &Uri, no_proxy: &str) -> bool {
    // The matcher applies `*` only to names, and writes `*.example.com` without the star.
    let entries = no_proxy.split(',').map(|entry| match entry.trim() {
        "*" => "*, 0.0.0.0/0, ::/0",
        entry => entry.strip_prefix("*.").unwrap_or(entry),
    });
    let matcher = Matcher::builder().all("http://proxy").no(Vec::from_iter(entries).join(","));
    url.host().is_none_or(is_loopback_host) || matcher.build().intercept(url).is_none()
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    /// Returns the proxy's host, `direct`, or the error. A semicolon separates the variables.
    fn choice(uses: ProxyUse, variables: &str, url: &str) -> String {
        let environment = |name: &str| {
            let mut values = variables.split(';').filter_map(|it| it.split_once('='));
            values.find(|it| it.0 == name).map(|it| it.1.to_owned())
        };
        match uses.choose(url, environment) {
            Ok(Some(proxy)) => proxy.address().host().unwrap().to_owned(),
            Ok(None) => "direct".to_owned(),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn the_variable_of_the_scheme_comes_first() {
        for (variables, url, own_scheme, any_scheme) in [
            ("", "https://a.example", "direct", "direct"),
            ("HTTPS_PROXY=s;HTTP_PROXY=p;ALL_PROXY=all", "https://a.example", "s", "s"),
            ("HTTPS_PROXY=s;HTTP_PROXY=p;ALL_PROXY=all", "http://a.example", "p", "p"),
            ("HTTPS_PROXY=s;ALL_PROXY=all", "http://a.example", "all", "all"),
            ("HTTPS_PROXY=s", "http://a.example", "direct", "s"),
            ("HTTP_PROXY=p", "https://a.example", "direct", "p"),
            ("HTTPS_PROXY=;https_proxy=https://s:1", "https://a.example", "s", "s"),
        ] {
            assert_eq!(choice(ProxyUse::OwnScheme, variables, url), own_scheme, "{variables}");
            assert_eq!(choice(ProxyUse::AnyScheme, variables, url), any_scheme, "{variables}");
            assert_eq!(choice(ProxyUse::Never, variables, url), "direct", "{variables}");
        }
    }

    #[test]
    fn an_unusable_proxy_is_an_error_without_its_password() {
        for value in ["socks5://ann:secret@p", "ftp://p", "http://ann:secret/@p", "http://"] {
            let variables = format!("ALL_PROXY={value}");
            let error = choice(ProxyUse::AnyScheme, &variables, "https://a.example");
            assert!(error.starts_with("ALL_PROXY is not") && !error.contains("secret"), "{error}");
            assert_eq!(choice(ProxyUse::AnyScheme, &variables, "https://localhost"), "direct");
        }
    }

    #[test]
    fn no_proxy_takes_domains_addresses_and_networks() {
        for (list, url, expected) in [
            ("", "https://a.example", false),
            ("", "http://a.example:8080/tsr", false),
            ("", "https://LOCALHOST:1", true),
            ("", "http://127.0.0.9", true),
            ("", "http://[::1]:1", true),
            ("*", "https://a.example", true),
            ("*", "https://[fd00::1]", true),
            ("corp.example", "https://sso.corp.example", true),
            ("*.corp.example", "https://sso.corp.example", true),
            (".corp.example", "https://corp.example", true),
            ("corp.example", "https://notcorp.example", false),
            ("localhost, 10.0.0.1", "http://10.0.0.1:1", true),
            ("10.0.0.0/8", "http://10.1.2.3", true),
            ("10.0.0.0/8", "http://11.1.2.3", false),
            ("fd00::/8", "https://[fd00::1]", true),
        ] {
            assert_eq!(is_direct(&url.parse().unwrap(), list), expected, "{list}: {url}");
        }
    }
}
