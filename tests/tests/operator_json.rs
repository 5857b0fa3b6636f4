//! `--json` on every `cmtpd` command that prints a result.

use std::fs;
use std::process::{Command, Output, Stdio};
use std::time::UNIX_EPOCH;

use cmtp_tests::help::{Help, all_help, commands};
use cmtp_tests::load::entries;
use cmtp_tests::{Home, Node, OutputExt, binary};
use data_encoding::BASE64URL_NOPAD;
use serde_json::{Value, json};

/// The commands without `--json`, each with the reason.
const EXEMPT: [(&str, &str); 5] = [
    ("completions", "prints a shell script"),
    ("console", "prints only a link"),
    ("demo", "narrates for a reader"),
    ("man", "prints a manual page"),
    ("serve", "is a server; its log has --log json"),
];

/// Runs a command that takes no node's data directory.
fn cmtpd(arguments: &[&str]) -> Output {
    Command::new(binary("cmtpd")).args(arguments).stdin(Stdio::null()).output().unwrap()
}

/// Parses standard output, which must be exactly one line of JSON.
#[track_caller]
fn document(output: &Output, code: i32) -> Value {
    let text = output.exited(code).out();
    assert_eq!(text.lines().count(), 1, "{text}");
    serde_json::from_str(&text).unwrap()
}

/// Runs a command on the node with `--json`. It must succeed.
#[track_caller]
fn json_of(node: &Node, arguments: &[&str]) -> Value {
    document(&node.cmtpd(&[arguments, &["--json"]].concat()), 0)
}

/// Returns the claims of a JWT.
fn claims(token: &str) -> Value {
    let payload = token.split('.').nth(1).unwrap();
    serde_json::from_slice(&BASE64URL_NOPAD.decode(payload.as_bytes()).unwrap()).unwrap()
}

/// Opens a session and returns its ID.
fn log_in(node: &Node, home: &Home) -> String {
    home.cmtp(["login", &node.url(""), "--pin", &node.did, "--yes"]).succeeded();
    session_of(node, home).unwrap()
}

fn session_of(node: &Node, home: &Home) -> Option<String> {
    let lines = node.cmtpd(&["sessions", "--json"]).succeeded().out();
    let mut sessions = lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let session = sessions.find(|session| session["persona"] == *home.did)?;
    Some(session["grant"].as_str().unwrap().to_owned())
}

#[test]
fn every_command_has_json_or_is_exempt() {
    let (mut without_json, mut with_json) = (Vec::new(), 0);
    for Help { path, text } in all_help("cmtpd") {
        let options = text.split("\nOptions:\n").nth(1).unwrap();
        if !commands(&text).is_empty() {
            continue;
        }
        if options.lines().any(|line| line.split_whitespace().next() == Some("--json")) {
            with_json += 1;
        } else {
            without_json.push(path.join(" "));
        }
    }
    without_json.sort();
    assert_eq!(without_json, EXEMPT.map(|(command, _reason)| command), "add --json, or exempt it");
    assert!(with_json >= 20, "only {with_json} commands were found");
}

#[test]
fn init_and_witness_print_json() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("cmtpd.toml");
    let file = file.to_str().unwrap();
    assert_eq!(document(&cmtpd(&["init", file, "--json"]), 0), json!({ "file": file }));
    let text = fs::read_to_string(file).unwrap();
    assert_eq!(
        document(&cmtpd(&["init", "-", "--json"]), 0),
        json!({ "file": null, "text": text })
    );
    // An error goes to standard error, with the usual exit code.
    assert_eq!(cmtpd(&["init", file, "--json"]).exited(1).out(), "");

    let data = directory.path().to_str().unwrap();
    let key = cmtpd(&["witness", "--data", data, "--vkey"]).succeeded().out();
    let printed = document(&cmtpd(&["witness", "--data", data, "--vkey", "--json"]), 0);
    assert_eq!(printed, json!({ "key": key.trim() }));
    // A running witness has no result.
    assert_eq!(cmtpd(&["witness", "--data", data, "--policy", file, "--json"]).exited(2).out(), "");
}

#[test]
fn did_and_keys_print_json() {
    let (node, directory) = (Node::start(""), tempfile::tempdir().unwrap());
    assert_eq!(json_of(&node, &["did"]), json!({ "did": node.did }));
    let line = node.cmtpd(&["did", "--log", "0"]).succeeded().out();
    let key = line.trim().strip_prefix("log ").unwrap();
    let expected = json!({ "did": node.did, "log": 0, "key": key });
    assert_eq!(json_of(&node, &["did", "--log", "0"]), expected);

    let set = json_of(&node, &["keys", "jwks"]);
    assert_eq!(set["keys"][0]["crv"], "Ed25519");
    assert_eq!(set, document(&node.cmtpd(&["keys", "jwks"]), 0));

    // `--now` also warns that the root key is in the data directory.
    let rotated = json_of(&node, &["keys", "rotate", "--use", "token", "--now"]);
    assert_eq!(rotated, json!({ "number": 2, "did": node.did, "rotated": ["token"] }));
    assert_eq!(json_of(&node, &["keys", "list"])["number"], 2);

    let file = directory.path().join("root.key");
    let exported =
        json_of(&node, &["keys", "export-root", file.to_str().unwrap(), "--no-passphrase"]);
    assert_eq!(exported, json!({ "did": node.did, "file": file, "encrypted": false }));
    assert!(file.is_file());
}

#[test]
fn grant_and_revoke_print_json() {
    let (node, home) = (Node::start(""), Home::new());
    let now = || UNIX_EPOCH.elapsed().unwrap().as_secs();
    let before = now();
    let granted = json_of(&node, &["grant", "--to", &home.did, "--read", "0xS:**", "--ttl", "5m"]);
    let token = granted["token"].as_str().unwrap();
    let claims = claims(token);
    assert_eq!(granted, json!({ "token": token, "to": home.did, "expires": claims["exp"] }));
    assert!((before..=now()).contains(&(granted["expires"].as_u64().unwrap() - 300)));

    let call = || home.cmtp(["call", &node.url("0xS:echo"), "--pin", &node.did, "--token", token]);
    call().succeeded();
    let jti = claims["jti"].as_str().unwrap();
    assert_eq!(json_of(&node, &["revoke", jti]), json!({ "revoked": jti, "kind": "token" }));
    assert!(!call().status.success());

    // An ID may start with a hyphen, and the flag is still recognized before it.
    let session = log_in(&node, &home);
    let revoked = document(&node.cmtpd(&["revoke", "--json", &session]), 0);
    assert_eq!(revoked, json!({ "revoked": session, "kind": "session" }));
    assert_eq!(session_of(&node, &home), None);

    let other = Home::new();
    log_in(&node, &other);
    let revoked = json_of(&node, &["revoke", &other.did]);
    assert_eq!(revoked, json!({ "revoked": other.did, "kind": "persona" }));
    assert_eq!(session_of(&node, &other), None);
}

#[test]
fn mine_export_and_backup_print_json() {
    let (mut node, directory) = (Node::start(""), tempfile::tempdir().unwrap());
    let queue = directory.path().join("queue");
    fs::write(&queue, "1;0xSW:0x001:color;blue\n2;0xS:echo\n3;0xS:0x001:missing\n4\n").unwrap();
    let mine = ["mine", queue.to_str().unwrap(), "--write", "0xS:**", "--strict", "--json"];
    let summary =
        json!({ "succeeded": 2, "failed": 1, "invalid": 1, "already_done": 0, "warned": true });
    assert_eq!(document(&node.cmtpd(&mine), 4), summary);

    let entries = entries(&node);
    let copy = directory.path().join("copy");
    let backup = json_of(&node, &["backup", copy.to_str().unwrap()]);
    assert_eq!((&backup["directory"], &backup["did"]), (&json!(copy), &json!(node.did)));
    assert_eq!(backup["running"], true);
    assert_eq!((&backup["not_copied"], &backup["external_policies"]), (&json!([]), &Value::Null));
    let count = |field: &str| backup[field].as_u64().unwrap();
    assert!(count("entries") >= entries.len() as u64 && count("bytes") > 0, "{backup}");
    assert!(count("logged") <= count("entries"), "{backup}");

    assert_eq!(node.cmtpd(&[&mine[..], &["--concurrency", "0"]].concat()).exited(2).out(), "");
    node.kill();
    assert_eq!(node.cmtpd(&mine).exited(3).out(), "");
}
