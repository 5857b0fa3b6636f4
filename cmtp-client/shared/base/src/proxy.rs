//! The choice of the HTTP proxy for a URL.

use std::env;

use cmtp_codec::http::is_loopback_host;
use hyper_util::client::proxy::matcher::Matcher;
use ureq::http::Uri;
use ureq::{Proxy, ProxyProtocol};

/// Returns the proxy in the first of `ALL_PROXY`, `HTTPS_PROXY` and `HTTP_PROXY` that is set, unless it is SOCKS.
///
/// There is none for a URL that [bypasses](bypasses_proxy) it.
pub fn proxy_for(url: &str) -> Option<Proxy> {
    let proxy = Proxy::try_from_env()?;
    let is_http = matches!(proxy.protocol(), ProxyProtocol::Http | ProxyProtocol::Https);
    (is_http && !bypasses_proxy(url)).then_some(proxy)
}

/// Returns whether a proxy is set, but must not get a request for `url`. Every HTTP client follows this rule.
///
/// That is so for a host that `NO_PROXY` lists, and for this machine, because a proxy's loopback is not ours.
pub fn bypasses_proxy(url: &str) -> bool {
    let Some(proxy) = Proxy::try_from_env() else { return false };
    let Ok(url) = url.parse::<Uri>() else { return true };
    let list = env::var("NO_PROXY").or_else(|_unset| env::var("no_proxy")).unwrap_or_default();
    // The first library reads wildcards, and the second reads networks and subdomains.
    proxy.is_no_proxy(&url) || is_direct(&url, &list)
}

fn is_direct(url: &Uri, no_proxy: &str) -> bool {
    let matcher = Matcher::builder().all("http://proxy").no(no_proxy).build();
    url.host().is_none_or(is_loopback_host) || matcher.intercept(url).is_none()
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn no_proxy_takes_domains_addresses_and_networks() {
        for (list, url, expected) in [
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
            assert_eq!(is_direct(&url.parse().unwrap(), list), expected, "{list}: {url}");
        }
    }
}
