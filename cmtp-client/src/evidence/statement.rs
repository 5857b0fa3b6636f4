//! The in-toto statement of an export, and the files that it is about.

use bytes::Bytes;
use cmtp_codec::http::header_name;
use cmtp_codec::log::LogProof;
use cmtp_codec::{Body, Digest, Layer, Link, Private, PublicKey};
use cmtp_spec::{FieldIndex, Step, binding};
use cmtp_view::{Exchange, PeerEvidence};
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
    let (mut subjects, mut bodies) = (Vec::new(), Vec::new());
    // [EXP-2] The summary has no body that is withheld in part or whole.
    for (side, body, head) in
        [("request", summary.request, message.origin()), ("response", summary.body, response)]
    {
        let Some(body) = body.filter(|it| !it.is_empty()) else { continue };
        let encoding = head.and_then(content_encoding);
        let name = format!("{side}.{}", extension(head.filter(|_| encoding.is_none())));
        let mut subject = subject(&name, &body);
        if let Some(encoding) = encoding {
            subject["annotations"] = json!({ "content-encoding": encoding });
        }
        subjects.push(subject);
        bodies.push((name, body));
    }
    if subjects.is_empty() {
        subjects.push(subject(PROOF, stored));
    }
    let mut predicate = summary.json;
    predicate["is_redacted"] = json!(message.links.iter().any(is_redacted));
    predicate["seal"] = json!(message.seal.hash.to_string());
    predicate["log"] = json!(inclusion.checkpoint.untrusted().origin);
    predicate["index"] = json!(inclusion.index);
    predicate.as_object_mut().into_iter().for_each(|it| it.retain(|_, value| !value.is_null()));
    let statement = json!({
        "_type": "https://in-toto.io/Statement/v1",
        "subject": subjects,
        "predicateType": binding::EXPORT_PREDICATE,
        "predicate": predicate,
    });
    (statement, bodies)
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
