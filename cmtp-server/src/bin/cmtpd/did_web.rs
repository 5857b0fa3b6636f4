//! `cmtpd did --web`: the node's `did:web` document.

use anyhow::ensure;
use cmtp_codec::PublicKey;
use serde_json::{Value, json};

/// Converts `HOST[:PORT][/PATH]` to a `did:web`.
pub(crate) fn parse_domain(typed: &str) -> anyhow::Result<String> {
    let typed = cmtp_client::text::value(typed);
    let mut parts =
        typed.strip_prefix("https://").unwrap_or(typed).trim_end_matches('/').split('/');
    let authority = parts.next().unwrap_or_default().to_ascii_lowercase();
    let path: Vec<_> = parts.collect();
    let (host, port) = authority.split_once(':').unwrap_or((authority.as_str(), "443"));
    let is_word = |word: &str| {
        let is_allowed = |it: char| it.is_ascii_alphanumeric() || "-_.".contains(it);
        !word.trim_matches('.').is_empty() && word.chars().all(is_allowed)
    };
    // The method excludes IP addresses. A top-level domain starts with a letter.
    let top = host.rsplit('.').next().unwrap_or_default();
    let is_name = host.split('.').all(is_word) && top.starts_with(char::is_alphabetic);
    let is_port = is_word(port) && port.parse::<u16>().is_ok();
    ensure!(
        is_name && is_port && path.iter().copied().all(is_word),
        "expected a domain name in ASCII, such as example.com or example.com:8443/nodes/eu"
    );
    let suffix: String = path.iter().flat_map(|part| [":", *part]).collect();
    Ok(format!("did:web:{}{suffix}", authority.replace(':', "%3A")))
}

/// Returns the document that ties `did` to the node's root key. `cmtp` looks for `#cmtp-node`.
pub(crate) fn document(did: &str, root: &PublicKey) -> Value {
    let method = format!("{did}#cmtp-node");
    json!({
        "@context": ["https://www.w3.org/ns/did/v1", "https://w3id.org/security/multikey/v1"],
        "id": did,
        "alsoKnownAs": [root.to_string()],
        "verificationMethod": [{
            "id": method,
            "type": "Multikey",
            "controller": did,
            "publicKeyMultibase": root.multibase(),
        }],
        "assertionMethod": [method],
    })
}
