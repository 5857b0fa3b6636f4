//! [INL-9] The DID document of a node, and the members that a listener adds to it.

use cmtp_base::text::WebDid;
use cmtp_codec::PublicKey;
use cmtp_codec::fleet::Pin;
use cmtp_codec::http::{ApiName, McpEndpoint};
use cmtp_view::printable;
use serde_json::{Value, json};

/// Returns the document that ties `did` to a node's root key.
pub fn of_node(did: &str, root: &PublicKey) -> Value {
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

/// Returns the document of a listener that serves `api` with bodies of up to `body_max` bytes.
pub fn of_listener(did: &str, pin: Pin, api: &ApiName, body_max: u64) -> Value {
    let mut document = match pin {
        Pin::Node(root) => of_node(did, &root),
        Pin::Fleet(_) => {
            json!({ "@context": ["https://www.w3.org/ns/did/v1"], "id": did, "fleet": pin.to_string() })
        }
    };
    document["api"] = json!({ "name": api.as_str(), "bodyMax": body_max });
    document
}

/// Names the endpoint of an MCP route in a listener's document.
pub fn add_mcp(document: &mut Value, endpoint: &McpEndpoint) {
    document["api"]["mcp"] = json!(endpoint.as_str());
}

/// [INL-14] States the number of a fleet's revoked nodes in a listener's document.
pub fn add_revoked(document: &mut Value, count: usize) {
    document["revoked"] = json!(count);
}

/// Parses a document.
///
/// # Errors
/// The cause, if it is not JSON.
pub fn parse(document: &[u8]) -> Result<Value, String> {
    let document = document.strip_prefix("\u{feff}".as_bytes()).unwrap_or(document);
    serde_json::from_slice(document).map_err(|_malformed| "it is not JSON".to_owned())
}

/// Checks that a document is that of `did`.
///
/// # Errors
/// The cause, which is safe for a terminal.
pub fn check_id(document: &Value, did: &WebDid) -> Result<(), String> {
    let id = document["id"].as_str().unwrap_or_default();
    if id == did.to_string() {
        return Ok(());
    }
    let shown: String = id.chars().take(WebDid::LENGTH_MAX).collect();
    Err(format!("it is the document of \"{}\"", printable(&shown)))
}

/// Returns the fleet of a document, or else the key of its verification method `#cmtp-node`. It may have others.
///
/// # Errors
/// The cause, which is safe for a terminal.
pub fn pin_in(document: &Value) -> Result<Pin, String> {
    const METHOD: &str = WebDid::NODE_METHOD;
    if let Some(fleet) = document["fleet"].as_str() {
        let pin = fleet.parse::<Pin>().ok().filter(|it| it.fleet().is_some());
        return pin.ok_or_else(|| "its fleet is invalid".to_owned());
    }
    let id = document["id"].as_str().unwrap_or_default();
    let is_node = |method: &&Value| {
        let name = method["id"].as_str().unwrap_or_default();
        name.strip_prefix(id).unwrap_or(name) == METHOD
    };
    let methods = document["verificationMethod"].as_array().into_iter().flatten();
    let methods: Vec<&Value> = methods.filter(is_node).collect();
    let [method] = methods.as_slice() else {
        return Err(format!(
            "it must have one verification method {METHOD}, but has {}",
            methods.len()
        ));
    };
    let key = format!("did:key:{}", method["publicKeyMultibase"].as_str().unwrap_or_default());
    key.parse()
        .map(Pin::Node)
        .map_err(|error| format!("the publicKeyMultibase of {METHOD} is invalid: {error}"))
}

/// Returns whether the listener got a request for the domain of `did`. A proxy may change the port.
pub(super) fn is_for_host(document: &Value, did: &WebDid) -> bool {
    document["id"].as_str().and_then(WebDid::parse).is_some_and(|it| it.host() == did.host())
}

/// Returns the name of a listener's API, and its limit for a body in bytes.
pub(super) fn api_in(document: &Value) -> Option<(ApiName, u64)> {
    Some((document["api"]["name"].as_str()?.parse().ok()?, document["api"]["bodyMax"].as_u64()?))
}

/// Returns the endpoint of a listener's API, if that is an MCP route.
pub(super) fn mcp_in(document: &Value) -> Option<McpEndpoint> {
    document["api"]["mcp"].as_str()?.parse().ok()
}

/// Returns the number of revoked nodes that a listener knows of.
pub(super) fn revoked_in(document: &Value) -> u64 {
    document["revoked"].as_u64().unwrap_or(0)
}

/// Room for a document with a hundred keys, in bytes.
pub const SIZE_MAX: u64 = 64 << 10;
