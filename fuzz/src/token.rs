//! JWTs: a node's own, and those of identity providers.

use cmtp_codec::token::{NodeToken, OutsideToken, issuer_in, json_object};
use cmtp_codec::{Pattern, PublicKey};
use cmtp_spec::limits;
use data_encoding::BASE64URL_NOPAD;
use serde_json::{Value, json};

/// An accepted token has one encoding and no duplicate member, and a general JSON parser reads the
/// same values. No token passes as both a node's and an identity provider's.
///
/// The input is a token, or its header and its claims as JSON on a line each. The second form lets
/// the fuzzer change the JSON directly.
pub fn token(data: &[u8]) {
    let Some(end) = data.iter().position(|byte| *byte == b'\n') else { return check(data) };
    let parts = [&data[..end], &data[end + 1..], &[0; 64]];
    check(parts.map(|part| BASE64URL_NOPAD.encode(part)).join(".").as_bytes());
}

fn check(token: &[u8]) {
    let own = NodeToken::read(token);
    let Ok(text) = std::str::from_utf8(token) else { return assert!(own.is_err()) };
    // The listener looks for an issuer before any other check.
    let issuer = text.split('.').nth(1).and_then(|claims| issuer_in(claims.as_bytes()));
    let outside = OutsideToken::read(text);
    assert!(own.is_err() || outside.is_err(), "the token is of both kinds");
    if let Ok(own) = own {
        check_own(text, &own);
    }
    if let Ok(outside) = outside {
        // [ISS-4] The listener verifies with the keys of the issuer that the search has found.
        assert_eq!(issuer.as_deref(), outside.claims.get("iss").and_then(Value::as_str));
        check_outside(text, outside);
    }
}

fn check_own(text: &str, token: &NodeToken<'_>) {
    // [ADM-5]
    assert!(text.len() as u64 <= limits::TOKEN_MAX);
    let [header, payload] = signed_parts(text, token.signed, token.signature);
    // [ADM-1]
    assert_eq!(
        unambiguous(&header),
        json!({ "alg": "EdDSA", "typ": "cmtp+jwt", "kid": token.kid })
    );
    let node: PublicKey = NODE.parse().expect("a DID");
    let Ok(claims) = token.claims(&node) else { return };
    let mut payload = unambiguous(&payload);
    for list in ["read", "write"] {
        for pattern in payload["scope"][list].as_array_mut().expect("a list") {
            let parsed = Pattern::parse(pattern.as_str().expect("a string")).expect("a pattern");
            *pattern = parsed.to_string().into();
        }
    }
    // [ADM-1] [ADM-2] [ADM-3] With its patterns in normal form, it is what the node would mint.
    assert_eq!(payload, json!(claims.payload(&node)));
    assert!(claims.holder.check().is_ok());
    assert!((1..=64).contains(&claims.id.chars().count()));
    // [ADM-4]
    assert!(claims.issued <= claims.not_before.min(claims.expires));
    assert!(claims.expires - claims.issued <= limits::TOKEN_LIFETIME_MAX);
    // [ADM-6]
    let patterns = claims.scope.read().len() + claims.scope.write().len();
    assert!(patterns as u64 <= limits::SCOPE_PATTERNS_MAX);
}

fn check_outside(text: &str, token: OutsideToken<'_>) {
    // [ISS-2]
    assert!(text.len() as u64 <= limits::OUTSIDE_TOKEN_MAX);
    let [header, claims] = signed_parts(text, token.signed, token.signature);
    if has_reserved_name(&header) || has_reserved_name(&claims) {
        return;
    }
    assert_eq!(unambiguous(&claims), Value::Object(token.claims));
    // [ISS-3]
    let header = unambiguous(&header);
    assert_eq!(header["alg"], token.algorithm);
    assert_eq!(header.get("kid").cloned(), token.kid.map(Value::String));
    assert!(["jwk", "crit", "b64"].iter().all(|name| header.get(name).is_none()));
    if let Some(typ) = header.get("typ") {
        let typ = typ.as_str().expect("a string");
        let known = ["jwt", "at+jwt", "application/jwt", "application/at+jwt"];
        assert!(known.iter().any(|known| typ.eq_ignore_ascii_case(known)), "{typ}");
    }
}

/// Decodes the header and the claims, and asserts that `text` is the only encoding of its parts.
fn signed_parts(text: &str, signed: &str, signature: &str) -> [Vec<u8>; 2] {
    let (header, claims) = signed.split_once('.').expect("two signed parts");
    let parts = [header, claims, signature]
        .map(|part| BASE64URL_NOPAD.decode(part.as_bytes()).expect("base64url"));
    assert_eq!(parts.each_ref().map(|part| BASE64URL_NOPAD.encode(part)).join("."), text);
    let [header, claims, _] = parts;
    [header, claims]
}

/// Parses JSON with a parser that keeps the last of duplicate members, and asserts that it drops none.
fn unambiguous(json: &[u8]) -> Value {
    let value: Value = serde_json::from_slice(json).expect("JSON");
    assert_eq!(count_members(json), count_members(value.to_string().as_bytes()), "a duplicate");
    value
}

/// Counts the colons outside strings.
fn count_members(json: &[u8]) -> usize {
    let mut count = 0;
    let mut is_in_string = false;
    let mut bytes = json.iter();
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => _ = bytes.next(),
            b'"' => is_in_string = !is_in_string,
            b':' if !is_in_string => count += 1,
            _ => {}
        }
    }
    count
}

/// Returns whether the JSON may have a member that serde_json's [`Value`] does not read as data.
fn has_reserved_name(json: &[u8]) -> bool {
    Value::Object(json_object(json).expect("an object")).to_string().contains("$serde_json::")
}

/// The node of `cmtp-spec/vectors/token.json`.
const NODE: &str = "did:key:z6MkeXMEN5USpr6QuAhLcu4s6481RCEraNpdwbBjs2H93a9u";
