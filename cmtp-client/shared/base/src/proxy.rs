//! The choice of the HTTP proxy for a URL, by the variables that curl reads.

use cmtp_codec::http::is_loopback_host;
use hyper_util::client::proxy::matcher::Matcher;
use ureq::http::uri::Scheme;
use ureq::http::{HeaderValue, Uri};

/// An HTTP proxy.
#[derive(Clone, Debug)]
pub struct Proxy {
    /// Its URL, without a password.
    pub url: Uri,
    /// The value of `Proxy-Authorization`, if its variable has a user.
    pub authorization: Option<HeaderValue>,
}

impl Proxy {
    /// Returns the proxy in the variable for the scheme of `url`, or else in that for the other scheme.
    ///
    /// There is none for a host that `NO_PROXY` lists, and none for this machine, because a proxy's loopback
    /// is not ours.
    pub fn for_url(url: &str) -> Option<Self> {
        Self::choose(&Matcher::from_env(), &url.parse().ok()?)
    }

    fn choose(variables: &Matcher, url: &Uri) -> Option<Self> {
        if is_loopback_host(url.host()?) {
            return None;
        }
        let chosen =
            [url.scheme()?, &Scheme::HTTPS, &Scheme::HTTP].into_iter().find_map(|scheme| {
                let origin =
                    Uri::builder().scheme(scheme.clone()).authority(url.authority()?.clone());
                variables.intercept(&origin.path_and_query("/").build().ok()?)
            })?;
        Some(Self { url: chosen.uri().clone(), authorization: chosen.basic_auth().cloned() })
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn no_proxy_takes_domains_addresses_and_networks() {
        for (list, url, is_direct) in [
            ("", "https://a.example", false),
            ("", "http://a.example:8080/tsr", false),
            ("", "https://LOCALHOST:1", true),
            ("", "http://127.0.0.9", true),
            ("", "http://[::1]:1", true),
            ("*", "https://a.example", true),
            ("corp.example", "https://sso.corp.example", true),
            (".corp.example", "https://corp.example", true),
            ("corp.example", "https://notcorp.example", false),
            ("localhost, 10.0.0.1", "http://10.0.0.1:1", true),
            ("10.0.0.0/8", "http://10.1.2.3", true),
            ("10.0.0.0/8", "http://11.1.2.3", false),
            ("fd00::/8", "https://[fd00::1]", true),
        ] {
            let variables = Matcher::builder().https("http://proxy:3128").no(list).build();
            let proxy = Proxy::choose(&variables, &url.parse().unwrap());
            assert_eq!(proxy.is_none(), is_direct, "{list}: {url}");
        }
    }
}
