//! `cmtpd did --web`: the node's `did:web` document.

use anyhow::Context;
use cmtp_base::text::{self, WebDid};
use cmtp_codec::PublicKey;
use serde_json::{Value, json};

/// Converts `HOST[:PORT][/PATH]` to a `did:web`.
pub(crate) fn parse_domain(typed: &str) -> anyhow::Result<String> {
    let did = WebDid::from_domain(text::value(typed)).with_context(|| {
        format!(
            "expected a domain name in ASCII, such as example.com or example.com:8443/nodes/eu, \
             for a DID of at most {} bytes",
            WebDid::LENGTH_MAX
        )
    })?;
    Ok(did.to_string())
}

/// Returns the document that ties `did` to the node's root key.
pub(crate) fn document(did: &str, root: &PublicKey) -> Value {
    let method = format!("{did}{}", WebDid::NODE_METHOD);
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
