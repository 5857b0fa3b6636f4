//! The OAuth device flow, against npm's `oidc-provider`, with the configuration of the guide.

use std::fs;
use std::process::Command;

use cmtp_tests::cluster::write_policies;
use cmtp_tests::http::Service;
use cmtp_tests::issuer::{issuer, keys_of, sign};
use cmtp_tests::login::{Finished, Login, guide_block};
use cmtp_tests::notes::refusals;
use cmtp_tests::{Home, Node, OutputExt, binary, python, root, stdout_of};
use serde_json::json;

fn script(name: &str) -> Command {
    let mut node = Command::new("node");
    node.arg(root().join("tests/tests/oidc").join(name));
    node
}

fn start(provider: &Service, more: &str) -> Node {
    let config =
        guide_block("identity/oidc.md", "toml").replace("https://login.example", &provider.place);
    let mut node = Node::start(&(config + more));
    node.kill();
    write_policies(&node, &guide_block("reference/oidc.md", "cedar"));
    node.restart();
    node
}

fn log_in(home: &Home, node: &Node, decision: &str) -> Finished {
    let mut login = Login::start(home, node, &["--show", "corp"]);
    let printed = login.printed("confirm the code");
    let link = printed.split_once("Open ").unwrap().1.split(' ').next().unwrap();
    stdout_of(script("user.mjs").args([link, decision]));
    login.finish()
}

#[test]
fn the_device_flow_supplies_groups() {
    // [ISS-18] [SES-23]
    let provider = Service::start(script("provider.mjs").arg("--bind"));
    let (node, home) = (start(&provider, ""), Home::new());
    let denied = log_in(&home, &node, "deny");
    assert!(denied.code == Some(1) && denied.stderr.contains("was denied"), "{denied:?}");
    let login = log_in(&home, &node, "approve");
    assert_eq!(login.session["groups"], json!(["corp/editors"]), "{login:?}");
    stdout_of(home.command().args(["call", &node.url("0xSW:0x001:title"), "--data", "hi"]));

    for (arguments, expected) in [
        (&["--show", "other"][..], "no identity provider other; it has corp"),
        (&["--show", "corp", "--always"], "cannot be used with"),
    ] {
        let failed = Login::start(&home, &node, arguments).finish();
        assert!(failed.code == Some(2) && failed.stderr.contains(expected), "{failed:?}");
    }
}

#[test]
fn an_unbound_token_is_sent_only_if_the_operator_allows_it() {
    // [ISS-19]
    let provider = Service::start(&mut script("provider.mjs"));
    let (mut strict, home) = (start(&provider, ""), Home::new());
    let failed = log_in(&home, &strict, "approve");
    assert!(failed.code == Some(1) && failed.stderr.contains("bind = \"none\""), "{failed:?}");
    strict.signal("TERM");
    strict.wait();
    assert!(!refusals(&strict).contains_key("outside-nonce"));

    let login = log_in(&home, &start(&provider, "bind = \"none\"\n"), "approve");
    assert_eq!(login.session["groups"], json!(["corp/editors"]), "{login:?}");
    assert!(login.stderr.contains("does not need it to be bound"), "{login:?}");
}

/// Starts a provider with the quirk `kind`, and returns it with its table.
fn quirky(home: &Home, kind: &str) -> (Service, String) {
    let mut script = python();
    let provider = Service::start(
        script.arg(root().join("tests/tests/oidc/quirks.py")).arg(kind).arg(home.file("token")),
    );
    let now = cmtp_tests::wire::now() / 1_000_000;
    let claims = json!({ "iss": provider.place, "aud": "cmtp-node-1", "sub": "ada", "iat": now, "exp": now + 600 });
    fs::write(home.file("token"), sign(1, &claims)).unwrap();
    fs::write(home.file("jwks"), keys_of(1)).unwrap();
    let table = issuer(&format!("{}/jwks", provider.place))
        .replace("https://login.example", &provider.place);
    (provider, table + "device-flow = true\nbind = \"none\"\n")
}

#[test]
fn the_device_flow_works_with_the_quirks_of_common_providers() {
    for (kind, secret, code, text) in [
        ("keycloak", None, 0, ""),
        ("google", Some("public"), 0, ""),
        ("google", None, 1, "CMTP_CLIENT_SECRET"),
        ("declined", None, 1, "was denied"),
    ] {
        let home = Home::new();
        let (_provider, table) = quirky(&home, kind);
        let (node, mut login) = (Node::start(&table), home.command());
        login
            .args(["login", &node.url(""), "--show", "corp", "--yes"])
            .envs(secret.map(|it| ("CMTP_CLIENT_SECRET", it)));
        assert!(login.output().unwrap().exited(code).err().contains(text), "{kind}");
    }
}

#[test]
fn issuer_check_compares_iss_and_says_what_it_has_not_checked() {
    let home = Home::empty();
    let (provider, table) = quirky(&home, "plain");
    let check = |table: &str| {
        fs::write(home.file("node.toml"), table).unwrap();
        Command::new(binary("cmtpd"))
            .args(["issuer", "check", "corp", "--config"])
            .arg(home.file("node.toml"))
            .output()
            .unwrap()
    };
    assert!(check(&table).succeeded().err().contains("not checked: audience"));
    let wrong = table.replacen(&provider.place, &format!("{}/", provider.place), 1);
    assert!(check(&wrong).exited(1).err().contains("change iss"));
}
