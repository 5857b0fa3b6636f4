//! Checks that a reload applies changes of the identity providers.

use std::fs;

use cmtp_server_core::config::Config;
use serde_json::json;

use crate::Node;

#[tokio::test]
async fn reload_adds_new_issuers() {
    let dir = tempfile::tempdir().unwrap();
    let key = json!({ "kid": "ed", "kty": "OKP", "crv": "Ed25519", "x": RFC_8037_KEY });
    let config = |names: &[&str]| {
        let mut text = format!("data = {:?}\n", dir.path());
        for name in names {
            let jwks = dir.path().join(format!("{name}.jwks.json"));
            fs::write(&jwks, json!({ "keys": [key] }).to_string()).unwrap();
            text += &format!(
                "[[issuer]]\nname = {name:?}\niss = {name:?}\naudience = \"node\"\n\
                 algorithms = [\"EdDSA\"]\njwks = {jwks:?}\n"
            );
        }
        Config::from_toml(&text).unwrap()
    };
    let before = config(&["corp"]);
    let more = config(&["corp", "x"]);
    let node = Node::open(&before).await.unwrap();
    assert_eq!(node.issuers().names().collect::<Vec<_>>(), ["corp"]);
    // The existing issuer retains its keys, and so does not need their file.
    fs::remove_file(dir.path().join("corp.jwks.json")).unwrap();
    assert_eq!(node.reload(&more).await.unwrap(), Vec::<&str>::new());
    assert_eq!(node.issuers().names().collect::<Vec<_>>(), ["corp", "x"]);
    // If an issuer fails to load, nothing changes.
    let mut bad = before.clone();
    bad.issuers[0].jwks = "/nonexistent".parse().unwrap();
    let error = node.reload(&bad).await.unwrap_err().to_string();
    assert!(error.contains("/nonexistent"), "{error}");
    assert_eq!(node.issuers().names().count(), 2);
    node.close();
}

const RFC_8037_KEY: &str = "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo";
