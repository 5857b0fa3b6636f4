//! The same calls through a shared door, with an API key and with a token of `oidc-provider`.

use std::fs;
use std::process::Command;

use cmtp_tests::http::Service;
use cmtp_tests::shared_door::DoorState;
use cmtp_tests::{Node, reserve_port, root, stdout_of};
use serde_json::Value;

use super::{Parties, api_route, compare};

#[tokio::test]
async fn django_with_an_api_key() {
    with_api_key("django_calls.py", 18).await;
}

#[tokio::test]
async fn the_openai_package_with_a_token() {
    with_token("openai_calls.py", 6).await;
}

#[tokio::test]
#[ignore = "tests/run shared-door"]
async fn every_script_with_both_credentials() {
    let scripts = [("httpbin", 260), ("fastapi", 17), ("django", 18), ("openai", 6)];
    for (name, calls_min) in scripts.map(|(name, calls)| (format!("{name}_calls.py"), calls)) {
        with_api_key(&name, calls_min).await;
        with_token(&name, calls_min).await;
    }
}

async fn with_api_key(name: &str, calls_min: usize) {
    let (port, state) = (reserve_port(), DoorState::new("app"));
    let (node, key) = (Node::start(&api_route("app", port)), state.add_key("ada", &[]));
    let door = state.start(&node, &OPTIONS);
    compare(name, calls_min, Parties { port, node: &node, door: &door, credential: Some(&key) })
        .await;
}

async fn with_token(name: &str, calls_min: usize) {
    let provider =
        Service::start(Command::new("node").arg(root().join("tests/tests/oidc/provider.mjs")));
    let (issuer, port, state) = (&provider.place, reserve_port(), DoorState::new("app"));
    let mut curl = Command::new("curl");
    curl.args([
        "--silent",
        "--noproxy",
        "*",
        "--user",
        "billing:secret",
        &format!("{issuer}/token"),
    ]);
    let response = stdout_of(curl.args(["--data", "grant_type=client_credentials"]));
    let response: Value = serde_json::from_str(&response).unwrap();
    let token = response["access_token"].as_str().unwrap_or_else(|| panic!("{response}"));

    let config = state.file("door.toml");
    let table = format!(
        "[[issuer]]\nname = \"corp\"\niss = \"{issuer}\"\naudience = \"https://api.example.com\"\n\
         algorithms = [\"RS256\"]\njwks = \"{issuer}/jwks\"\n"
    );
    fs::write(&config, table).unwrap();
    let node = Node::start(&api_route("app", port));
    let policy =
        r#"permit (principal == Persona::"corp/billing", action, resource in Fqmn::"0xS:app");"#;
    // It is in force once the door's own policy is, which is written later.
    fs::write(node.data().join("policies/billing.cedar"), policy).unwrap();
    let door =
        state.start(&node, &[&OPTIONS[..], &["--config", config.to_str().unwrap()]].concat());
    compare(name, calls_min, Parties { port, node: &node, door: &door, credential: Some(token) })
        .await;
}

/// The scripts record plain HTTP, and call as fast as they can.
const OPTIONS: [&str; 3] = ["--plain", "--rate", "10000"];
