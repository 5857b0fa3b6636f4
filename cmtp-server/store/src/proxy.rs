//! The proxy for the requests that a node sends directly by default.

use cmtp_base::ProxyUse;

/// Uses a proxy only if the operator has opted in. Many machines have proxy variables for other programs.
pub fn optional_proxy() -> ProxyUse {
    let value = std::env::var("CMTPD_USE_PROXY").unwrap_or_default();
    let is_off = ["", "0", "f", "false", "n", "no", "off"].contains(&&*value.trim().to_lowercase());
    if is_off { ProxyUse::Never } else { ProxyUse::AnyScheme }
}
