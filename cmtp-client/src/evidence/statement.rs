//! The in-toto statement of an export, and the files that it is about.

use bytes::Bytes;
use cmtp_codec::http::header_name;
use cmtp_codec::log::LogProof;
use cmtp_codec::{Body, Digest, Layer, Link, Message, Private, PublicKey};
use cmtp_spec::{FieldIndex, Status, Step, binding};
use cmtp_view::{Exchange, Input, PeerEvidence, value};
use serde_json::{Value, json};

/// The name of the stored message in an export.
pub(super) const PROOF: &str = "proof.cmtp";

/// Returns the statement about an exchange of `node`, and its bodies by name. `stored` is its file.
pub(super) fn describe(
    exchange: &Exchange,
    node: PublicKey,
    inclusion: &LogProof,
    stored: &[u8],
) -> (Value, Vec<(String, Bytes)>) {
    let message = &exchange.replay.message;
    let sealed = exchange.attestation().filter(|it| it.evidence() == PeerEvidence::Sealed);
    let summary = exchange.summary(node, sealed.and_then(|it| it.forwarding().server));
    let mut layers = message.links.iter().filter_map(Link::layer);
    let response = layers.rfind(|it| matches!(it.step, Step::SERVE | Step::ASSEMBLE));
    let mut bodies = Vec::new();
    // [EXP-2] The summary has no body that is withheld in part or whole.
    let mut add = |side: &str, body: Option<Bytes>, head: Option<&Layer>| {
        let body = body.filter(|it| !it.is_empty() && is_for_own_service(message))?;
        let encoding = head.and_then(content_encoding);
        let extension = extension(head.filter(|_| encoding.is_none()));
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
    let request = add(REQUEST, summary.request, message.origin());
    let subject = add("response", summary.body, response).unwrap_or_else(|| subject(PROOF, stored));
    let mut predicate = summary.json;
    let input = Input::of(&message.links);
    let further = [
        (predicate["user"].is_string(), "only the shared door attests the user"),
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
    predicate["meaning"] = json!(MEANING);
    predicate["request"] = json!(request);
    // A forwarder may have written the earlier layers.
    predicate["time"] = json!(message.entry().map(|entry| value::time(entry.time)));
    predicate["is_redacted"] = json!(message.links.iter().any(is_redacted));
    predicate["seal"] = json!(message.seal.hash.to_string());
    predicate["log"] = json!(inclusion.checkpoint.untrusted().origin);
    predicate["index"] = json!(inclusion.index);
    predicate.as_object_mut().into_iter().for_each(|it| it.retain(|_, value| !value.is_null()));
    let statement = json!({
        "_type": "https://in-toto.io/Statement/v1",
        "subject": [subject],
        "predicateType": binding::EXPORT_PREDICATE,
        "predicate": predicate,
    });
    (statement, bodies)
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

fn content_encoding(head: &Layer) -> Option<String> {
    let fields = head.fields().filter(|it| header_name(it) == Some("content-encoding"));
    let values: Vec<_> = fields.map(|it| String::from_utf8_lossy(&it.value)).collect();
    (!values.is_empty()).then(|| values.join(", "))
}

fn is_redacted(link: &Link) -> bool {
    link.layer().is_none_or(|layer| {
        matches!(layer.body, Body::Withheld(_))
            || layer.private.iter().any(|it| matches!(it, Private::Withheld(_)))
    })
}

/// Returns the file extension for the body that `head` describes. Neither party may choose one that runs code.
fn extension(head: Option<&Layer>) -> &'static str {
    let media_type = head.and_then(|it| it.text(FieldIndex::CONTENT_TYPE)).unwrap_or_default();
    let media_type = media_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    match &*media_type {
        "application/pdf" => "pdf",
        other if other.ends_with("/json") || other.ends_with("+json") => "json",
        other if other.starts_with("text/") || other.ends_with("xml") => "txt",
        _ => "bin",
    }
}

const REQUEST: &str = "sent-by-caller";
const MEANING: &str = "The signer attests that this exchange took place. The bodies are a record of it, and not documents that the signer endorses.";
