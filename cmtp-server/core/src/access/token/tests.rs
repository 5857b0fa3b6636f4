//! Test vectors for chapter 10: `cmtp-spec/vectors/token.json`.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::BTreeMap;
use std::{fs, path::Path};

use cmtp_codec::Pattern;
use cmtp_server_store::node_keys::NodeKeys;
use data_encoding::HEXLOWER;
use serde_json::{Value, json};

use super::{Token, TokenError};

#[test]
fn token_vectors() {
    // [ADM-1] [ADM-2] [ADM-3] [ADM-4] [ADM-5] [ADM-6]
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../cmtp-spec/vectors/token.json");
    let file: Value = serde_json::from_str(&fs::read_to_string(file).unwrap()).unwrap();
    assert_eq!(file["algorithm"], "cmtp/token");
    let (mut count, mut by_rule, mut wrong) = (0, BTreeMap::<String, u32>::new(), Vec::new());
    for group in file["testGroups"].as_array().unwrap() {
        assert_eq!(group["type"], "token");
        let key = NodeKeys::from_seed(&hex(&group["seed"]).try_into().unwrap()).unwrap();
        assert_eq!(key.public().0[..], hex(&group["root"]));
        assert_eq!(group["keys"], json!([group["root"]]));
        for test in group["tests"].as_array().unwrap() {
            count += 1;
            let rule = test.get("rule").or(test.get("result")).and_then(Value::as_str).unwrap();
            *by_rule.entry(rule.to_owned()).or_default() += 1;
            let found = outcome(test, &key);
            if let Err(difference) = compare(test, found) {
                wrong.push(format!("{} ({}): {difference}", test["tcId"], test["comment"]));
            }
        }
    }
    println!("token: {count} cases: {by_rule:?}");
    assert!(wrong.is_empty(), "{} of {count}:\n{}", wrong.len(), wrong.join("\n"));
    assert_eq!(file["numberOfTests"], count);
}

/// Verifies a vector's token. Returns `Err(None)` if it is outside its validity period.
fn outcome(test: &Value, key: &NodeKeys) -> Result<Value, Option<TokenError>> {
    let now = test["now"].as_u64().unwrap() * 1_000_000;
    let token = test["token"].as_str().unwrap().as_bytes();
    let token = Token::verify(token, key, now).map_err(Some)?;
    if !token.is_valid_at(now) {
        return Err(None);
    }
    let to_strings =
        |patterns: &[Pattern]| patterns.iter().map(Pattern::to_string).collect::<Vec<_>>();
    Ok(json!({
        "holder": HEXLOWER.encode(&token.holder.0),
        "read": to_strings(token.scope.read()),
        "write": to_strings(token.scope.write()),
        "notBefore": token.not_before,
        "expires": token.expires,
    }))
}

fn compare(test: &Value, found: Result<Value, Option<TokenError>>) -> Result<(), String> {
    use TokenError as E;
    let reason = match (test["result"].as_str().unwrap(), found) {
        ("valid", Ok(found)) => {
            let expected =
                found.as_object().unwrap().iter().all(|(key, value)| test[key] == *value);
            return if expected { Ok(()) } else { Err(format!("{found} found")) };
        }
        ("invalid", Err(reason)) => reason,
        (expected, found) => return Err(format!("{expected} expected, {found:?} found")),
    };
    // The node's error must be one that the vector's rule covers.
    let matches_rule = match test.get("rule").and_then(Value::as_str) {
        Some("ADM-1") => matches!(reason, Some(E::Header | E::Claims)),
        Some("ADM-2") => reason == Some(E::OtherNode),
        Some("ADM-3" | "CNV-3") => reason == Some(E::Confirmation),
        Some("ADM-4") => matches!(reason, None | Some(E::Times)),
        Some("ADM-5") => matches!(reason, Some(E::Encoding | E::TooLong)),
        Some("ADM-6") => reason == Some(E::Scope),
        Some(other) => return Err(format!("no reason is known for {other}")),
        None => true,
    };
    if matches_rule { Ok(()) } else { Err(format!("{reason:?} found, {} expected", test["rule"])) }
}

fn hex(text: &Value) -> Vec<u8> {
    HEXLOWER.decode(text.as_str().unwrap().as_bytes()).unwrap()
}
