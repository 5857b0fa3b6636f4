//! Sigstore bundles of version 0.3, with a DSSE envelope.

use cmtp_codec::Digest;
use data_encoding::BASE64;
use serde_json::json;

use crate::evidence::signed::SignedStatement;

/// Returns DSSE's pre-authentication encoding of a statement.
pub(super) fn signed_bytes(statement: &str) -> Vec<u8> {
    format!("DSSEv1 {} {PAYLOAD_TYPE} {} {statement}", PAYLOAD_TYPE.len(), statement.len())
        .into_bytes()
}

/// Returns the bundle. It names a key, because cosign takes a certificate only if it looks like Fulcio's.
pub(super) fn bundle(signed: &SignedStatement) -> Vec<u8> {
    let hint = BASE64.encode(&Digest::of(&signed.credentials.signer.public_key()).0);
    let mut material = json!({ "publicKey": { "hint": hint } });
    if let Some(reply) = &signed.timestamp {
        let timestamps = json!([{ "signedTimestamp": BASE64.encode(reply) }]);
        material["timestampVerificationData"] = json!({ "rfc3161Timestamps": timestamps });
    }
    let bundle = json!({
        "mediaType": "application/vnd.dev.sigstore.bundle.v0.3+json",
        "verificationMaterial": material,
        "dsseEnvelope": {
            "payload": BASE64.encode(signed.statement.as_bytes()),
            "payloadType": PAYLOAD_TYPE,
            "signatures": [{ "sig": BASE64.encode(&signed.signature) }],
        },
    });
    format!("{bundle}\n").into_bytes()
}

const PAYLOAD_TYPE: &str = "application/vnd.in-toto+json";
