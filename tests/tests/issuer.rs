//! Identity providers from the operator's side: `cmtpd issuer check`, and reloads.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use cmtp_client::outside_nonce;
use cmtp_tests::clock::Clock;
use cmtp_tests::cluster::{Cluster, fails, succeeds};
use cmtp_tests::issuer::{KeyServer, issuer, keys_of, token_of};
use cmtp_tests::website::Website;
use cmtp_tests::{Home, Node, OutputExt, binary};
use serde_json::{Value, json};

const PERSONA: &str = "did:key:z6MkhaXgBZDvotDkL5257faiztiGiC2QtKLGpbnnEGta2doK";

fn keys() -> String {
    keys_of(1)
}

fn token(claim: &str, value: Value) -> String {
    token_of(1, PERSONA, claim, value)
}

#[test]
fn keys_are_fetched_over_tls_only_with_a_valid_certificate() {
    // [ISS-9]
    let folder = tempfile::tempdir().unwrap();
    let site = Website::start();
    site.serve("200 OK", &keys());
    let url = format!("https://localhost:{}/jwks", site.port);
    let (authority, config) = (folder.path().join("ca.pem"), folder.path().join("cmtpd.toml"));
    fs::write(&authority, &site.authority).unwrap();
    let run = |url: &str, authority: Option<&Path>| {
        fs::write(&config, issuer(url)).unwrap();
        let mut command = Command::new(binary("cmtpd"));
        command.args(["issuer", "check", "corp", "--config"]).arg(&config);
        if let Some(authority) = authority {
            command.env("SSL_CERT_FILE", authority);
        }
        let output = command.output().unwrap();
        let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        (output.status.code(), said)
    };
    let (code, said) = run(&url, Some(&authority));
    assert!(code == Some(0) && said.contains("2 keys from https://localhost"), "{said}");
    let (code, said) = run(&url, None);
    assert!(code == Some(1) && said.contains("UnknownIssuer"), "{said}");
    // A certificate for another name.
    let (code, said) = run(&url.replace("localhost", "127.0.0.1"), Some(&authority));
    assert!(code == Some(1) && said.contains("certificate"), "{said}");
}

/// Runs `cmtpd issuer check corp`, with a token on standard input.
fn check(folder: &Path, token: &str, arguments: &[&str]) -> Output {
    let mut child = Command::new(binary("cmtpd"))
        .args(["issuer", "check", "corp", "--config"])
        .arg(folder.join("cmtpd.toml"))
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    // The command may have exited without reading its input.
    let _unread = child.stdin.take().unwrap().write_all(token.as_bytes());
    child.wait_with_output().unwrap()
}

#[test]
fn issuer_check_shows_keys_and_evaluates_a_token() {
    let folder = tempfile::tempdir().unwrap();
    let jwks = folder.path().join("jwks.json");
    fs::write(&jwks, keys()).unwrap();
    let config = issuer(jwks.to_str().unwrap());
    fs::write(folder.path().join("cmtpd.toml"), config).unwrap();
    let text = |token: &str, arguments: &[&str], code| {
        let output = check(folder.path(), token, arguments);
        let said = [output.stdout, output.stderr].concat();
        let said = String::from_utf8(said).unwrap();
        assert_eq!(output.status.code(), Some(code), "{said}");
        said
    };
    let good = token("x", json!(1));
    let said = text("", &["--persona", PERSONA], 0);
    for part in
        ["2 keys", "key \"k1\" OKP Ed25519", "\"k2\" oct is skipped: the key includes its secret"]
    {
        assert!(said.contains(part), "{part}: {said}");
    }
    assert!(
        said.contains(&format!("nonce to request: {}", outside_nonce(&PERSONA.parse().unwrap())))
    );
    let said = text(&format!("\n{good}\n"), &["--token", "-"], 0);
    for part in
        ["the token is valid", "nonce was not checked", "group corp/admins", "department = \"R&D\""]
    {
        assert!(said.contains(part), "{part}: {said}");
    }
    let said = text(&good, &["--token", "-", "--persona", PERSONA], 0);
    assert!(!said.contains("not checked"), "{said}");
    for (token, says) in [
        (
            token("aud", json!("other")),
            "issued for another audience: aud is \"other\", not \"cmtp-node-1\"",
        ),
        (token("exp", json!(5)), "expired: "),
        (token("nonce", json!("x")), "the nonce does not match the persona: \"x\""),
        (format!("{good}="), "not three parts of canonical base64url"),
        ("x".repeat(100_000), "too long: 32768 bytes, but the limit is 16384"),
    ] {
        let said = text(&token, &["--token", "-", "--persona", PERSONA], 1);
        assert!(said.contains("the token is rejected") && said.contains(says), "{says}: {said}");
    }

    let json = |token: &str| -> Value {
        let output = check(folder.path(), token, &["--token", "-", "--persona", PERSONA, "--json"]);
        serde_json::from_slice(&output.stdout).unwrap()
    };
    let found = json(&good);
    assert_eq!(found["good"], true);
    assert_eq!(
        found["subject"],
        json!({ "groups": ["corp/admins"], "attributes": { "department": "R&D" } })
    );
    assert_eq!(
        (&found["keys"][0]["trouble"], &found["keys"][1]["kid"]),
        (&Value::Null, &json!("k2"))
    );
    let refused = json(&token("aud", json!(1)));
    assert_eq!(
        (&refused["good"], &refused["refusal"]["word"]),
        (&json!(false), &json!("outside-audience"))
    );
    assert_eq!(refused["refusal"]["detail"], "aud is 1, not \"cmtp-node-1\"");

    // The effective configuration includes the issuer.
    let output = Command::new(binary("cmtpd"))
        .arg("check-config")
        .arg(folder.path().join("cmtpd.toml"))
        .output()
        .unwrap();
    let said = output.out();
    assert!(said.contains("[[issuer]]") && said.contains("max-age = 3600"), "{said}");
}

#[test]
fn a_reload_adds_an_issuer_and_fetches_its_keys_in_the_background() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/jwks", listener.local_addr().unwrap());
    let mut node = Node::start_logging("");
    let file = node.data().join("cmtpd.toml");
    fs::write(&file, issuer("/nonexistent")).unwrap();
    node.signal("HUP");
    fs::write(&file, issuer(&url)).unwrap();
    node.signal("HUP");
    let (mut stream, _) = listener.accept().unwrap();
    let mut lines = BufReader::new(stream.try_clone().unwrap()).lines();
    assert_eq!(lines.next().unwrap().unwrap(), "GET /jwks HTTP/1.1");
    lines.find(|line| line.as_ref().unwrap().is_empty());
    let keys = keys();
    let length = keys.len();
    write!(stream, "HTTP/1.1 200 OK\r\ncontent-length: {length}\r\n\r\n{keys}").unwrap();
    // The node releases the connection once it has read the response, and then closes it.
    drop(listener);
    node.await_log("fetched issuer keys");
    node.stop();
}

/// Logs in with a token from the issuer, and returns success and the output.
fn log_in(node: &Node, home: &Home, token: &str) -> (bool, String) {
    let file = home.file("token");
    fs::write(&file, token).unwrap();
    let url = format!("cmtp://{}", node.address);
    let output = home.cmtp(["login", &url, "--yes", "--outside", file.to_str().unwrap()]);
    let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.success(), said)
}

/// Starts a node at which only `corp/admins` may call, and returns it with its `[[issuer]]` table.
fn for_admins(folder: &Path, clock: &Clock) -> (Node, String) {
    let jwks = folder.join("jwks.json");
    fs::write(&jwks, keys()).unwrap();
    fs::create_dir(folder.join("policies")).unwrap();
    let policy = "permit (principal in Group::\"corp/admins\", action, resource);";
    fs::write(folder.join("policies/admins.cedar"), policy).unwrap();
    let table = issuer(jwks.to_str().unwrap());
    (clock.start(folder, &table).unwrap(), table)
}

/// Logs a new persona in as one of `corp/admins`.
fn admin(node: &Node) -> Home {
    let home = Home::new();
    let (is_in, said) = log_in(node, &home, &token_of(1, &home.did, "sub", json!("ada")));
    assert!(is_in, "{said}");
    home
}

#[test]
fn a_providers_groups_last_for_a_day() {
    // [ISS-23]
    let folder = tempfile::tempdir().unwrap();
    let clock = Clock::new();
    let (node, _) = for_admins(folder.path(), &clock);
    let home = admin(&node);
    for (time, is_served) in [("+23h", true), ("+25h", false)] {
        clock.set(time);
        let output = clock.cmtp(&home, &["call", &node.url("0xS:echo"), "--data", "a"]);
        assert_eq!(output.status.success(), is_served, "{time}: {output:?}");
    }
}

#[test]
fn a_providers_sessions_end_with_its_table_and_do_not_return_with_it() {
    // [ISS-27]
    let folder = tempfile::tempdir().unwrap();
    let clock = Clock::new();
    let (node, table) = for_admins(folder.path(), &clock);
    let is_served =
        |home: &Home| home.cmtp(["call", &node.url("0xS:echo"), "--data", "a"]).status.success();
    let shorter = format!("{table}grant-seconds = 3600\n");
    let other = table.replace("login.example", "other.example");
    for (changed, restarts) in [
        ("", false),
        ("", true),
        (shorter.as_str(), false),
        (other.as_str(), false),
        (other.as_str(), true),
    ] {
        let apply = |config: &str| {
            fs::write(node.data().join("cmtpd.toml"), config).unwrap();
            if restarts { node.relaunch() } else { node.reload() }
        };
        let home = admin(&node);
        apply(&table);
        assert!(is_served(&home));
        apply(changed);
        assert!(!is_served(&home), "{changed} {restarts}");
        apply(&table);
        assert!(!is_served(&home), "{changed} {restarts}");
    }
}

#[test]
fn ed25519_is_another_name_of_eddsa() {
    // [ISS-5]
    let folder = tempfile::tempdir().unwrap();
    let jwks = folder.path().join("jwks.json");
    let now = cmtp_tests::wire::now() / 1_000_000;
    let claims = json!({ "iss": "https://login.example", "aud": "cmtp-node-1", "sub": "ada", "iat": now, "exp": now + 600 });
    for (of_table, of_key, of_token, code) in [
        ("EdDSA", "EdDSA", "Ed25519", 0),
        ("EdDSA", "Ed25519", "EdDSA", 0),
        ("Ed25519", "EdDSA", "EdDSA", 0),
        ("ES256", "Ed25519", "Ed25519", 1),
    ] {
        let mut keys: Value = serde_json::from_str(&keys()).unwrap();
        keys["keys"][0]["alg"] = of_key.into();
        fs::write(&jwks, keys.to_string()).unwrap();
        let table = issuer(jwks.to_str().unwrap()).replace("EdDSA", of_table);
        fs::write(folder.path().join("cmtpd.toml"), table).unwrap();
        let token = cmtp_tests::issuer::sign_as(of_token, 1, &claims);
        check(folder.path(), &token, &["--token", "-"]).exited(code);
    }
}

#[test]
fn the_first_login_with_a_new_issuer_key_succeeds() {
    // [ISS-16]
    let server = KeyServer::new(keys_of(1));
    let node = Node::start(&issuer(&server.url));
    let log_in = |seed| {
        let home = Home::new();
        let token = token_of(seed, &home.did, "realm_access", json!({ "roles": "admins" }));
        let (is_in, said) = log_in(&node, &home, &token);
        assert!(is_in, "{said}");
    };
    log_in(1);
    // The new key reuses the old key's id.
    server.set(Some(keys_of(2)));
    log_in(2);
}

#[test]
fn a_group_overage_does_not_bypass_a_policy() {
    // [ISS-17]
    let folder = tempfile::tempdir().unwrap();
    let jwks = folder.path().join("jwks.json");
    fs::write(&jwks, keys()).unwrap();
    let config = issuer(jwks.to_str().unwrap()).replace("realm_access.roles", "groups");
    let policies = folder.path().join("policies");
    fs::create_dir(&policies).unwrap();
    let policy = "permit (principal, action, resource);\nforbid (principal in Group::\"corp/contractors\", action, resource);";
    fs::write(policies.join("all.cedar"), policy).unwrap();
    let node = Node::start_in(folder.path(), &config, &[]);
    let called = |claim: &str, value: Value| {
        let home = Home::new();
        let (is_in, said) = log_in(&node, &home, &token_of(1, &home.did, claim, value));
        let output = home.cmtp(["call", &node.url("0xS:echo"), "--data", "served"]);
        (is_in, output.status.success(), said)
    };
    // The most groups that Entra ID lists in a token.
    let staff: Vec<String> =
        (0..199).map(|i| format!("{i:08}-0000-4000-8000-000000000000")).collect();
    let (is_in, is_served, said) = called("groups", json!(staff));
    assert!(is_in && is_served, "{said}");
    let contractor = [staff, vec!["contractors".to_owned()]].concat();
    // [ISS-29] Without the claim, the user may be a contractor.
    for groups in [json!("contractors"), json!(contractor), Value::Null] {
        let (is_in, is_served, said) = called("groups", groups);
        assert!(is_in && !is_served, "{said}");
    }
    for (claim, value) in
        [("_claim_names", json!({ "groups": "src1" })), ("hasgroups", json!(true))]
    {
        let (is_in, is_served, said) = called(claim, value);
        assert!(!is_in && !is_served, "{claim}: {said}");
        assert!(said.contains("provider's token is at fault, the node's operator can see why"));
    }
}

#[test]
fn a_token_without_a_user_fails_wherever_a_user_is_needed() {
    // [ISS-26]
    let folder = tempfile::tempdir().unwrap();
    let jwks = folder.path().join("jwks.json");
    fs::write(&jwks, keys()).unwrap();
    let https = "[https]\n[[route]]\napi = 'a'\nto = 'http://127.0.0.1:1'\npublic = ['localhost']";
    for (more, code) in [("", 0), ("door = true", 1), (https, 1)] {
        fs::write(folder.path().join("cmtpd.toml"), issuer(jwks.to_str().unwrap()) + more).unwrap();
        let run = |sub| check(folder.path(), &token("sub", sub), &["--token", "-"]);
        assert_eq!(run(json!("7")).succeeded().err(), "", "{more}");
        assert!(run(json!(7)).exited(code).err().contains("sub is not a string"), "{more}");
    }
}

#[test]
fn a_role_at_zitadel_counts_only_in_its_organization() {
    // [ISS-13]
    let folder = tempfile::tempdir().unwrap();
    let jwks = folder.path().join("jwks.json");
    fs::write(&jwks, keys()).unwrap();
    fs::write(folder.path().join("cmtpd.toml"), issuer(jwks.to_str().unwrap())).unwrap();
    let with = |roles: Value| {
        check(folder.path(), &token("realm_access", json!({ "roles": roles })), &["--token", "-"])
    };
    let roles = json!({ "admin": { "17": "a.example" }, "viewer": { "17": "a.example", "42": "b.example" } });
    let shown = with(roles).succeeded().out();
    for (group, is_member) in [
        ("corp/17/admin", true),
        ("corp/17/viewer", true),
        ("corp/42/viewer", true),
        ("corp/42/admin", false),
        ("corp/admin", false),
    ] {
        assert_eq!(shown.contains(group), is_member, "{group}: {shown}");
    }
    with(json!({ "admin": { "17/a": "a.example" } })).exited(1);
}

#[test]
fn new_ids_for_users_lift_no_removal() {
    // [ISS-33]
    let folder = tempfile::tempdir().unwrap();
    let jwks = folder.path().join("jwks.json");
    fs::write(&jwks, keys()).unwrap();
    let table = issuer(jwks.to_str().unwrap());
    let renamed = table.replace("\"corp\"", "\"acme\"");
    let by_dept = format!("{table}user = \"dept\"\n");
    let mut node = Node::start(&renamed);
    let file = node.data().join("cmtpd.toml");
    let is_admitted = |node: &Node| {
        let home = Home::new();
        log_in(node, &home, &token_of(1, &home.did, "sub", json!("ada"))).0
    };
    // Without a removal, the table may change.
    fs::write(&file, &table).unwrap();
    node.reload();
    assert!(is_admitted(&node));
    succeeds(&node, &["member", "remove", "corp/ada"]);
    let cure = "removals-cover = \"corp/dept\"";
    let moved = table.replace("login.example", "login2.example");
    let miscovered = format!("{by_dept}removals-cover = \"corp/sub\"\n");
    let rejects = |changed: &str| {
        fs::write(&file, changed).unwrap();
        let output = node.cmtpd(&["reload"]);
        assert!(!is_admitted(&node), "{changed}");
        assert!(output.exited(1).both().contains("removals-cover = "), "{output:?}");
    };
    // A table that is added again counts as new.
    for previous in [table.as_str(), ""] {
        fs::write(&file, previous).unwrap();
        node.cmtpd(&["reload"]).succeeded();
        for changed in [&renamed, &by_dept, &moved, &miscovered] {
            rejects(changed);
        }
    }

    succeeds(&node, &["member", "remove", "corp/R&D"]);
    let data = folder.path().join("data");
    node.stop();
    cmtp_tests::copy(node.data(), &data);
    let rejected = Node::launch_in(&data, &by_dept, &[]);
    assert!(!rejected.is_started() && rejected.log().contains(cure), "{}", rejected.log());
    let node = Node::start_in(&data, &format!("{by_dept}{cure}\n"), &[]);
    assert!(!is_admitted(&node));
    // The confirmation is needed once.
    fs::write(data.join("cmtpd.toml"), &by_dept).unwrap();
    node.reload();
    succeeds(&node, &["member", "add", "corp/R&D"]);
    assert!(is_admitted(&node));
}

#[test]
fn a_restore_with_other_ids_lifts_no_later_removal() {
    // [ISS-33] [LOG-30]
    let folder = tempfile::tempdir().unwrap();
    let jwks = folder.path().join("jwks.json");
    fs::write(&jwks, keys()).unwrap();
    let table = issuer(jwks.to_str().unwrap());
    let by_dept = format!("{table}user = \"dept\"\n");
    let mut node = Node::start(&table);
    let backup = folder.path().join("backup");
    succeeds(&node, &["backup", backup.to_str().unwrap()]);
    fs::write(node.data().join("cmtpd.toml"), &by_dept).unwrap();
    node.reload();
    succeeds(&node, &["member", "remove", "corp/R&D"]);
    node.stop();
    succeeds(&node, &["restore", backup.to_str().unwrap()]);
    let rejected = Node::launch_in(node.data(), &table, &[]);
    let cure = "removals-cover = \"corp/sub\"";
    assert!(!rejected.is_started() && rejected.log().contains(cure), "{}", rejected.log());
    drop(rejected);
    // The last configuration needs no confirmation, although the backup lacks it.
    let restored = Node::start_in(node.data(), &by_dept, &[]);
    let home = Home::new();
    assert!(!log_in(&restored, &home, &token_of(1, &home.did, "sub", json!("ada"))).0);
}

#[test]
fn new_ids_for_users_lift_no_removal_in_a_cluster() {
    // [ISS-33]
    let folder = tempfile::tempdir().unwrap();
    let jwks = folder.path().join("jwks.json");
    fs::write(&jwks, keys()).unwrap();
    let table = issuer(jwks.to_str().unwrap());
    let mut cluster = Cluster::single_node(&table, None);
    succeeds(&cluster[1], &["member", "remove", "corp/ada", "--root", &cluster.root()]);
    cluster.init();
    let file = cluster.file("new.toml");
    let apply = ["cluster", "apply", "--yes", "--config", file.to_str().unwrap()];
    fs::write(&file, format!("{table}max-age = 60\n")).unwrap();
    cluster.command(&apply);
    fs::write(&file, format!("{table}user = \"dept\"\n")).unwrap();
    assert!(fails(&cluster[1], &apply).contains("removals-cover"));
    fs::write(&file, format!("{table}user = \"dept\"\nremovals-cover = \"corp/dept\"\n")).unwrap();
    cluster.command(&apply);
}
