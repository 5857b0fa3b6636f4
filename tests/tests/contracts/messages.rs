//! The host and the contract read one method from a message, and policies see that method.

use std::fs;

use cmtp_tests::{CONTRACT_PRIORITY, Node};
use serde_json::json;

use super::scene::{ALL, Person, code, has, start};

#[tokio::test]
async fn no_spelling_of_a_call_gets_past_a_policy_on_its_method() {
    // [CON-2] [CON-3]
    let data = tempfile::tempdir().unwrap();
    let policies = r#"permit (principal, action, resource);
        forbid (principal, action, resource)
        when { resource in [Fqmn::"0xA:greeter:greet", Fqmn::"0xA:greeter:hello_world"] };"#;
    fs::create_dir(data.path().join("policies")).unwrap();
    fs::write(data.path().join("policies/a.cedar"), policies).unwrap();
    let routes = ["0xS", "0xSW"]
        .map(|it| format!("[[route]]\ntarget = \"{it}:greeter:*\"\nto = \"local:assembly\"\n"));
    let node = Node::start_in(data.path(), &routes.concat(), &CONTRACT_PRIORITY);
    let ada = Person::new(&node, ALL).await;
    ada.install("greeter", "greeter", json!({})).await;
    ada.install("proxy", "probe", json!({ "reads": ["0xA:greeter:count"] })).await;
    let (greet, hello) = (r#"{"greet":["Ada"],"x":0}"#, r#"{"count":{},"hello_world":["Ada"]}"#);
    let via = |verb, message| json!({ "do": [[verb, "greeter", message]] }).to_string();
    let several = "400 the message has several members";
    for (target, message, expected) in [
        ("0xAW:greeter", greet, several),
        ("0xAW:greeter:_", greet, several),
        ("0xA:greeter", hello, several),
        ("0xAW:proxy", &via("send", greet), several),
        ("0xA:proxy", &via("query", hello), several),
        (
            "0xAW:greeter",
            r#"{"\u0067reet":["Ada"]}"#,
            "403 the caller also needs permission for 0xAW:greeter:greet",
        ),
        ("0xAW:greeter", r#"["greet",["Ada"]]"#, r#"400 "greet" is missing"#),
        (
            r#"0xSW:greeter:greet:["Ada"]"#,
            "",
            "403 the caller also needs permission for 0xAW:greeter:greet",
        ),
        (
            r#"0xS:greeter:hello_world:["Ada"]"#,
            "",
            "403 the caller also needs permission for 0xA:greeter:hello_world",
        ),
    ] {
        has(&ada.says(target, message).await, expected);
    }
    assert_eq!(ada.says("0xS:greeter:count", "").await, "0");
    let state_only = Person::new(&node, "--read 0xS:**").await;
    assert_eq!(state_only.says("0xS:greeter:count", "").await, "0");
    // The SDK does not rely on the host for this.
    assert_eq!(ada.does("0xA:proxy", json!([["method", r#"{"greet":[]}"#]])).await, "greet");
    assert_eq!(ada.does("0xA:proxy", json!([["method", greet]])).await, several);
}

#[tokio::test]
async fn settings_are_one_object() {
    // [CON-2]
    let node = start("");
    let ada = Person::new(&node, ALL).await;
    ada.install("a", "greeter", json!({})).await;
    let code = code("greeter");
    let upgrade = json!({ "code": code, "version": "2.0.0" });
    for (target, body, expected) in [
        ("instantiate:b", json!([code, null, null, null, null, null]), "expected an object"),
        ("announce:a", json!([code, "2.0.0", null]), "expected an object"),
        ("upgrade:a", json!([code, "2.0.0", null]), "expected an object"),
        ("forget:a", json!([ada.did]), "expected an object"),
        (r#"upgrade:a:[{"version":"3.0.0"}]"#, upgrade, "arguments and a body"),
    ] {
        let said = ada.says(&format!("0xAW:code:{target}"), body).await;
        assert!(said.starts_with("400 ") && said.contains(expected), "{target}: {said}");
    }
}
