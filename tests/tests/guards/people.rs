//! The people behind personas: their logins at a provider, their removal, and their secrets.

use std::fs;
use std::process::{Command, Output};

use cmtp_tests::issuer::{issuer, keys_of, sign};
use cmtp_tests::wire::now;
use cmtp_tests::{Fixture, Home, Node, OutputExt, binary};
use serde_json::{Value, json};

/// Returns the table of `corp`, which also has the lines `more`.
fn table(operator: &Home, more: &str) -> String {
    fs::write(operator.file("jwks"), keys_of(1)).unwrap();
    format!("{}bind = \"none\"\n{more}", issuer(operator.file("jwks").to_str().unwrap()))
}

fn start(operator: &Home, more: &str) -> Node {
    Node::start(&table(operator, more))
}

/// Logs in as `sub`, with the further claims `more`.
fn log_in(node: &Node, home: &Home, sub: &str, more: Value) -> Output {
    let now = now() / 1_000_000;
    let mut claims = json!({ "iss": "https://login.example", "aud": "cmtp-node-1", "sub": sub, "iat": now, "exp": now + 600 });
    claims.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    fs::write(home.file("token"), sign(1, &claims)).unwrap();
    home.cmtp(["login", &node.url(""), "--yes", "--outside", home.file("token").to_str().unwrap()])
}

fn echo(node: &Node, home: &Home) -> Output {
    home.cmtp([
        "call",
        &node.url("0xS:echo"),
        "--data",
        "hi",
        "--save",
        home.file("proof").to_str().unwrap(),
    ])
}

#[test]
fn a_user_is_listed_audited_and_removed_with_all_personas() {
    // [ISS-26] [TEM-9]
    let [first, second, bob, later] = [(); 4].map(|()| Home::new());
    let mut node = start(&first, "");
    for (home, sub) in [(&first, "ada"), (&second, "ada"), (&bob, "bob")] {
        log_in(&node, home, sub, json!({})).succeeded();
        echo(&node, home).succeeded();
    }
    assert_eq!(node.cmtpd(&["sessions"]).succeeded().out().matches("(corp/ada)").count(), 2);
    let search = [
        "audit",
        "search",
        node.data().to_str().unwrap(),
        "--user",
        "corp/ada",
        "--target",
        "echo",
    ];
    assert_eq!(bob.cmtp(search).succeeded().out().matches("(corp/ada)").count(), 2);
    let grep = ["audit", "entries", search[2], "--user", "corp/ada", "--target", "echo"];
    assert_eq!(bob.cmtp(grep).succeeded().out().matches("(corp/ada)").count(), 2);
    let proof = bob.cmtp(["verify", bob.file("proof").to_str().unwrap()]).succeeded().out();
    assert!(proof.contains("logged in as corp/bob"), "{proof}");

    let unnamed = Home::new();
    let groups = json!({ "sub": null, "realm_access": { "roles": ["staff"] } });
    log_in(&node, &unnamed, "", groups).succeeded();
    assert!(node.cmtpd(&["member", "remove", "crop/Ada"]).succeeded().err().contains("corp/ada"));
    let removed = node.cmtpd(&["member", "remove", "corp/ada"]);
    assert!(
        removed.succeeded().out().contains("2 personas") && removed.err().contains(&unnamed.did)
    );
    node.kill();
    node.restart();
    for home in [&first, &second] {
        echo(&node, home).exited(1);
    }
    echo(&node, &bob).succeeded();
    assert!(log_in(&node, &later, "ada", json!({})).exited(1).err().contains("removed"));
    assert!(node.cmtpd(&["member", "list"]).succeeded().out().contains("ada@corp"));
    node.cmtpd(&["member", "add", "corp/ada"]).succeeded();
    log_in(&node, &later, "ada", json!({})).succeeded();
    assert!(node.cmtpd(&["member", "remove", "ada@corp"]).succeeded().out().contains("1 persona"));
    log_in(&node, &unnamed, "Zoë", json!({})).succeeded();
    assert!(node.cmtpd(&["member", "remove", "corp/Zoë"]).succeeded().out().contains("1 persona"));
    bob.cmtp(["audit", "verify", node.data().to_str().unwrap(), "--policies", "journal"])
        .succeeded();
}

#[test]
fn the_access_log_names_the_user_by_the_chosen_claim() {
    // [ISS-26]
    let home = Home::new();
    let node = Node::start_logging(&table(&home, "user = \"email\"\n"));
    log_in(&node, &home, "7", json!({})).exited(1);
    log_in(&node, &home, "7", json!({ "email": "ada@corp.example" })).succeeded();
    echo(&node, &home).succeeded();
    node.signal("TERM");
    let log = node.into_log();
    assert!(log.lines().any(|it| it.contains("answered") && it.contains("corp/ada@corp.example")));
}

#[test]
fn a_token_of_another_client_or_purpose_opens_no_session() {
    // [ISS-25]
    let home = Home::new();
    let node = start(&home, "clients = [\"jobs\"]\n");
    for claim in ["azp", "client_id", "cid"] {
        log_in(&node, &home, "ada", json!({ claim: "wiki" })).exited(1);
        log_in(&node, &home, "ada", json!({ claim: "jobs" })).succeeded();
    }
    for setting in ["door = true\n", "require-groups = true\n"] {
        log_in(&start(&home, setting), &home, "ada", json!({})).exited(1);
    }
}

#[test]
fn a_backdated_token_of_entra_id_is_new() {
    // [ISS-11]
    let (home, issued) = (Home::new(), now() / 1_000_000 - 300);
    let node = start(&home, "max-age = 120\n");
    log_in(&node, &home, "ada", json!({ "iat": issued, "exp": issued + 3900 })).succeeded();
    log_in(&node, &home, "ada", json!({ "iat": issued, "exp": issued + 3600 })).exited(1);
}

#[test]
fn member_add_replaces_nobody_by_accident() {
    let (node, [ada, mallory]) = (Node::start(""), [(); 2].map(|()| Home::new()));
    node.cmtpd(&["member", "add", "ada", &ada.did, "--group", "readers"]).succeeded();
    node.cmtpd(&["member", "add", "mallory", &mallory.did]).succeeded();
    node.cmtpd(&["member", "remove", &mallory.did]).succeeded();
    for (did, cause) in [(&ada.did, "ada, who is in readers"), (&mallory.did, "was removed")] {
        assert!(node.cmtpd(&["member", "add", "nightly", did]).exited(1).err().contains(cause));
    }
    node.cmtpd(&["member", "add", "ada", &ada.did, "--group", "writers"]).succeeded();
    node.cmtpd(&["member", "add", "nightly", &mallory.did, "--replace"]).succeeded();
    assert!(node.cmtpd(&["member", "invite", "bob"]).succeeded().err().contains("--invite @FILE"));
}

#[test]
fn jobs_and_builds_do_not_inherit_secrets() {
    let fixture = Fixture::with_grant("", &["--read", "0xE:**", "--write", "0xE:**"]);
    fixture.succeeds("pub", "jobs", &["one"]);
    let (home, seen) = (&fixture.home, fixture.home.file("seen"));
    let job = format!("env >>{}", seen.display());
    let mut sub = home.command();
    sub.args([
        "sub",
        &fixture.node.url("jobs"),
        "--token",
        &fixture.token,
        "--group",
        "g",
        "--count",
        "1",
        "--run",
        &job,
    ]);
    sub.env("CMTP_PASSPHRASE", "hunter2").output().unwrap().succeeded();

    fs::create_dir(home.file("contract")).unwrap();
    fs::write(home.file("contract/Cargo.toml"), "").unwrap();
    fs::write(home.file("cargo"), format!("#!/bin/sh\n/usr/bin/{job}\n")).unwrap();
    Command::new("chmod").arg("+x").arg(home.file("cargo")).status().unwrap();
    let mut build = Command::new(binary("cmtp"));
    build.args(["contract", "build"]).arg(home.file("contract")).env("PATH", home.file(""));
    build.env("CMTP_IDENTITY", "hunter2").output().unwrap();
    let seen = fs::read_to_string(seen).unwrap();
    assert!(
        seen.lines().filter(|it| it.starts_with("PATH=")).count() == 2 && !seen.contains("hunter2")
    );
}
