//! The form in which `verify` of the npm package calls both its WebAssembly module and its native library.

use bytes::Bytes;
use serde_json::{Value, json};

use crate::proof::{ProofOptions, verify_proof};

/// Verifies `input`: `options` bytes of JSON, the request body and the key list whose lengths that gives, and the
/// file.
///
/// Returns the summary or the error as JSON, and the bodies of the request and the response.
pub fn verify_packed(mut input: Vec<u8>, options: usize) -> (String, [Option<Bytes>; 2]) {
    let options = take_options(&mut input, options);
    let (json, bodies) = match verify_proof(input, &options) {
        Ok(summary) => {
            let (mut json, bodies) = (summary.json, [summary.request, summary.body]);
            json["lengths"] = bodies.iter().map(|it| it.as_ref().map(|it| it.len())).collect();
            (json, bodies)
        }
        Err(error) => {
            (json!({ "reason": error.reason.as_str(), "message": error.message }), [None, None])
        }
    };
    (json.to_string(), bodies)
}

/// Removes everything before the file from `input`. Malformed JSON names no node, so it fails.
fn take_options(input: &mut Vec<u8>, length: usize) -> ProofOptions {
    let mut take = |length: usize| input.drain(..length.min(input.len())).collect::<Vec<_>>();
    let json: Value = serde_json::from_slice(&take(length)).unwrap_or_default();
    let mut bytes = |name: &str| json[name].as_u64().map(|length| take(length as usize));
    let text = |value: &Value| value.as_str().map(str::to_owned);
    let field = |it: &Value| {
        (text(&it["name"]).unwrap_or_default(), text(&it["value"]).unwrap_or_default())
    };
    ProofOptions {
        data: bytes("data"),
        key_list: bytes("keyList"),
        node: text(&json["node"]).unwrap_or_default(),
        peer: text(&json["peer"]),
        asked: text(&json["asked"]),
        method: text(&json["method"]),
        id: text(&json["id"]),
        by: text(&json["by"]),
        fields: json["fields"].as_array().into_iter().flatten().map(field).collect(),
    }
}
