//! The in-toto statement of an export, and the files that it is about.

use bytes::Bytes;
use cmtp_codec::http::media_type;
use cmtp_codec::log::LogProof;
use cmtp_codec::{Digest, Link, Message, PublicKey};
use cmtp_spec::{Status, Step, binding};
use cmtp_view::{CallBody, Exchange, HttpRequest, Input, PeerEvidence, value};
use serde_json::{Value, json};

/// The name of the stored message in an export.
pub(super) const PROOF: &str = "proof.cmtp";

/// The statement about an exchange, in both forms.
#[derive(Clone, Debug)]
pub(super) struct Statement {
    pub(super) full: Value,
    /// [EXP-7] The form that a saved export may have.
    pub(super) short: Value,
}

/// Returns the statement about an exchange of `node`, and its bodies by name. `stored` is its file.
pub(super) fn describe(
    exchange: &Exchange,
    node: PublicKey,
    inclusion: &LogProof,
    stored: &[u8],
) -> (Statement, Vec<(String, Bytes)>) {
    let message = &exchange.replay.message;
    let sealed = exchange.attestation().filter(|it| it.evidence() == PeerEvidence::Sealed);
    let summary = exchange.summary(node, sealed.and_then(|it| it.forwarding().server));
    let call = exchange.call();
    let mut bodies = Vec::new();
    // [EXP-2] The summary has no body that is withheld in part or whole.
    let mut add = |side: &str, body: Option<Bytes>, head: &CallBody<'_>| {
        let body = body.filter(|it| !it.is_empty() && is_for_own_service(message))?;
        let encoding = head.content_encoding();
        let extension = extension(head.content_type().filter(|_| encoding.is_none()));
        // A validator must not show a caller's document as one that the operator has signed.
        let extension = if side == REQUEST && extension == "pdf" { "bin" } else { extension };
        let name = format!("{side}.{extension}");
        let mut described = subject(&name, &body);
        if let Some(encoding) = encoding {
            described["annotations"] = json!({ "content-encoding": encoding });
        }
        bodies.push((name, body));
        Some(described)
    };
    let request = add(REQUEST, summary.request, &call.request_body());
    let subject = add("response", summary.body, &call.response_body())
        .unwrap_or_else(|| subject(PROOF, stored));
    let mut predicate = summary.json;
    let input = Input::of(&message.links);
    let attester = match exchange.replay.door().is_some_and(|door| door.is_in_node) {
        true => "only the node attests the user",
        false => "only the shared door attests the user",
    };
    let further = [
        (predicate["user"].is_string(), attester),
        (
            input.is_some() && request.is_none(),
            "the caller also sent input, which this statement does not include",
        ),
        (
            predicate["status"] == 101,
            "the bodies are the frames of a WebSocket, and proof.cmtp has their order",
        ),
    ];
    if let Some(caveats) = predicate["caveats"].as_array_mut() {
        caveats.extend(
            further.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| json!(text)),
        );
    }
    // [EXP-2] The message itself discloses this hash.
    let total = input.and_then(|it| it.total());
    predicate["input"] =
        json!(total.map(|it| json!({ "length": it.length, "sha256": it.digest.to_string() })));
    let headers = call
        .request
        .map(|_| Vec::from_iter(call.request_headers().iter().map(ToString::to_string)));
    predicate["headers"] = json!(headers);
    predicate["api_status"] = json!(call.api_status.map(|it| it.0));
    predicate["meaning"] = json!(MEANING);
    predicate["request"] = json!(request);
    // A forwarder may have written the earlier layers.
    predicate["time"] = json!(message.entry().map(|entry| value::time(entry.time)));
    predicate["is_redacted"] = json!(message.links.iter().any(is_redacted));
    predicate["seal"] = json!(message.seal.hash.to_string());
    predicate["log"] = json!(inclusion.checkpoint.untrusted().origin);
    predicate["index"] = json!(inclusion.index);
    predicate.as_object_mut().into_iter().for_each(|it| it.retain(|_, value| !value.is_null()));
    let full = json!({
        "_type": "https://in-toto.io/Statement/v1",
        "subject": [subject],
        "predicateType": binding::EXPORT_PREDICATE,
        "predicate": predicate,
    });
    let mut short = full.clone();
    shorten(&mut short["predicate"], message, headers.unwrap_or_default());
    (Statement { full, short }, bodies)
}

/// [EXP-7] Moves the members that the short form lacks into its caveats.
fn shorten(predicate: &mut Value, message: &Message, headers: Vec<String>) {
    let mut removed = vec!["headers", "api_status"];
    let mut caveats = Vec::new();
    if let (Some(request), None) =
        (HttpRequest::of(message), HttpRequest::with_path(&message.links))
    {
        removed.extend(["api", "method", "path", "query"]);
        let HttpRequest { api, method, .. } = request;
        caveats.push(format!("the request was {method} {api}{}", request.path_and_query()));
    }
    caveats.extend(headers.iter().map(|header| format!("the request had the header {header}")));
    if let Some(members) = predicate.as_object_mut() {
        members.retain(|name, _| !removed.contains(&name.as_str()));
    }
    if let Some(all) = predicate["caveats"].as_array_mut() {
        all.extend(caveats.into_iter().map(Value::from));
    }
}

/// [EXP-6] Returns whether the node passed the request to a service of its operator. A built-in service
/// returns what callers have sent, and a peer's response is that of another operator.
fn is_for_own_service(message: &Message) -> bool {
    let has =
        |step| message.links.iter().any(|it| it.step() == step && it.status() == Status::NONE);
    has(Step::DISPATCH) && (message.is_served() || !has(Step::FORWARD))
}

fn subject(name: &str, content: &[u8]) -> Value {
    json!({ "name": name, "digest": { "sha256": Digest::of(content).to_string() } })
}

fn is_redacted(link: &Link) -> bool {
    link.layer().is_none_or(|layer| !layer.is_complete())
}

/// Returns the file extension for a body. Neither party may choose one that runs code.
fn extension(content_type: Option<&str>) -> &'static str {
    match &*media_type(content_type.unwrap_or_default()).to_ascii_lowercase() {
        "application/pdf" => "pdf",
        other if other.ends_with("/json") || other.ends_with("+json") => "json",
        other if other.starts_with("text/") || other.ends_with("xml") => "txt",
        _ => "bin",
    }
}

const REQUEST: &str = "sent-by-caller";
const MEANING: &str = "The signer attests that this exchange took place. The bodies are a record of it, and not documents that the signer endorses.";
