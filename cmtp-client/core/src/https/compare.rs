//! [INL-5] The comparison of a recorded request with the one that was sent.

use std::collections::BTreeMap;

use cmtp_codec::Layer;
use cmtp_codec::http::{
    ApiName, ApiPath, McpEndpoint, Secrets, header_name, is_dropped, is_reserved, is_secret,
    link_secrets,
};
use cmtp_codec::inline::{InlineRequest, RENAMED_HEADERS};
use cmtp_spec::{FieldIndex, binding};
use cmtp_view::printable;

use crate::https::call::HttpsRequest;
use crate::https::node::{HttpsNode, USER_AGENT};

#[derive(Debug, Default)]
pub(super) struct Comparison {
    pub(super) mismatch: Option<String>,
    pub(super) added: Vec<String>,
}

/// [MCP-10] Returns the path that `origin` must have: the one that was sent, or that of its MCP call.
pub(super) async fn expected_path<'a>(
    sent: &'a HttpsRequest,
    node: &HttpsNode,
    origin: &'a Layer,
) -> &'a str {
    let own = sent.url.path();
    let Some(recorded) = origin.literal(binding::HTTP_PATH).filter(|it| *it != own) else {
        return own;
    };
    // On any other API, a proxy has changed the path.
    let endpoint = Box::pin(node.current_mcp()).await;
    let is_call = endpoint.and_then(|it| mcp_path(sent, it)).is_some_and(|it| it == recorded);
    if is_call { recorded } else { own }
}

/// Returns the path that a request gets from an MCP route. The query is compared as that of any request.
fn mcp_path(sent: &HttpsRequest, endpoint: &McpEndpoint) -> Option<String> {
    let headers = sent.headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes()));
    let head = endpoint.head(sent.method.as_str(), sent.url.path(), None, headers).ok()?;
    Some(head.call(&sent.body).ok()?.path().to_owned())
}

/// Compares `origin` with a request that must have `path`.
pub(super) fn compare(
    sent: &HttpsRequest,
    api: &ApiName,
    path: &str,
    origin: &Layer,
) -> Comparison {
    let own = joined(sent.headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes())));
    let recorded = joined(origin.fields().filter_map(|it| Some((header_name(it)?, &it.value[..]))));
    let secrets = Vec::from_iter(Secrets::named_by(origin));
    let differs = |(&name, value): (&&str, &Vec<u8>)| match recorded.get(name) {
        Some(other) => (other != value).then(|| format!("its header {name} was changed")),
        None if secrets.contains(&name) || may_be_dropped(name, value) => None,
        None => Some(format!("its header {name} was dropped")),
    };
    let is_compared = |name: &str| !SET_ON_THE_WAY.contains(&name);
    let mismatch = request_mismatch(sent, api, path, origin)
        .or_else(|| own.iter().filter(|it| is_compared(it.0)).find_map(differs));
    // Each of these changes the response, and no proxy adds one in its renamed form by accident.
    let mismatch = mismatch.or_else(|| {
        let mut names = RENAMED_HEADERS.iter().map(|it| it.0);
        let added = names.find(|it| recorded.contains_key(it) && !own.contains_key(it))?;
        Some(format!("the header {added} was added"))
    });
    // The client sends these unless the request has its own.
    let defaults = [("accept", "*/*"), ("user-agent", USER_AGENT)];
    let is_usual = |name: &str| {
        let value = recorded.get(name).map(Vec::as_slice);
        defaults.iter().any(|it| it.0 == name && Some(it.1.as_bytes()) == value)
    };
    let is_added = |name: &&str| {
        let is_credential = InlineRequest::CREDENTIALS.contains(name);
        !own.contains_key(name) && is_compared(name) && !is_usual(name) && !is_credential
    };
    let added = recorded.keys().copied().chain(secrets.iter().copied()).filter(is_added);
    // The host selects the API, whose name the client knows only from an unsigned document.
    let host = recorded.get("host").map(|it| String::from_utf8_lossy(it));
    let is_own = |host: &str| {
        let own = own.get("host").map(|it| String::from_utf8_lossy(it));
        let own = own.as_deref().or(sent.url.0.host_str()).unwrap_or_default();
        without_port(host).eq_ignore_ascii_case(without_port(own))
    };
    let changed = |host: &str| format!("its header host was changed to \"{}\"", printable(host));
    let mismatch = mismatch.or_else(|| host.as_deref().filter(|it| !is_own(it)).map(changed));
    Comparison { mismatch, added: added.map(printable).collect() }
}

fn without_port(host: &str) -> &str {
    host.rsplit_once(':').filter(|_| !host.ends_with(']')).map_or(host, |(name, _port)| name)
}

/// Compares everything but the headers.
fn request_mismatch(
    sent: &HttpsRequest,
    api: &ApiName,
    path: &str,
    origin: &Layer,
) -> Option<String> {
    let parts = [
        ("API", Some(api.as_str()), ApiName::in_origin(origin)),
        ("method", Some(sent.method.as_str()), origin.literal(binding::HTTP_METHOD)),
        ("path", Some(path), origin.literal(binding::HTTP_PATH)),
        ("query", sent.url.query(), origin.literal(binding::HTTP_QUERY)),
    ];
    // A proxy may remove a question mark that nothing follows.
    let is_changed = |(_, own, recorded): &(_, Option<&str>, Option<&str>)| {
        own.unwrap_or_default() != recorded.unwrap_or_default()
    };
    if let Some((part, _, recorded)) = parts.into_iter().find(is_changed) {
        return Some(format!(
            "its {part} was changed to \"{}\"",
            printable(recorded.unwrap_or_default())
        ));
    }
    // Policies and verifiers read the target.
    let path = ApiPath::parse_maybe_opaque(path).ok();
    let is_target = |is_write| {
        path.as_ref().is_some_and(|it| {
            Some(it.target(api, is_write).target()) == origin.text(FieldIndex::TARGET)
        })
    };
    if !is_target(false) && !is_target(true) || origin.value(FieldIndex::ARGS).is_some() {
        return Some("its target is not that of its path".to_owned());
    }
    // The verifier has inserted any body that the origin has room for.
    (origin.data().is_none() && !sent.body.is_empty()).then(|| "its body was dropped".to_owned())
}

/// Returns whether the listener itself leaves a header out.
fn may_be_dropped(name: &str, value: &[u8]) -> bool {
    is_reserved(name) && name != "idempotency-key"
        || is_dropped(name, &[])
        // The listener takes its own credentials from these, and the salt covers them.
        || InlineRequest::CREDENTIALS.contains(&name) && is_secret(name, &[])
        || name == "referer" && link_secrets(value).next().is_some()
}

/// Returns each header's lines as one value, which is how a proxy may send them.
fn joined<'a>(lines: impl Iterator<Item = (&'a str, &'a [u8])>) -> BTreeMap<&'a str, Vec<u8>> {
    let mut headers = BTreeMap::<_, Vec<u8>>::new();
    for (name, value) in lines {
        let value = value.trim_ascii();
        headers
            .entry(name)
            .and_modify(|all| all.extend([b", ", value].concat()))
            .or_insert_with(|| value.to_vec());
    }
    headers
}

/// The headers that proxies and tracers set as their job.
const SET_ON_THE_WAY: [&str; 7] =
    ["host", "max-forwards", "traceparent", "tracestate", "via", "x-amzn-trace-id", "x-request-id"];
