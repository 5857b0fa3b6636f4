//! The proxy for the requests that a node sends directly by default.

use cmtp_base::proxy_for;
use ureq::Proxy;

/// Returns the proxy for `url`, if the operator has opted in. Many machines have proxy variables for other programs.
pub(crate) fn optional_proxy(url: &str) -> Option<Proxy> {
    let value = std::env::var("CMTPD_USE_PROXY").ok()?;
    let is_off = ["", "0", "f", "false", "n", "no", "off"].contains(&&*value.trim().to_lowercase());
    if is_off { None } else { proxy_for(url) }
}
