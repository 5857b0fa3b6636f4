//! Members, groups, invitations and removal. The main tests are
//! `docs/identity/access-control.md` and `docs/reference/teams.md`.

use std::fs::{self, File};
use std::path::Path;
use std::process::Output;

use cmtp_spec::EntryType;
use cmtp_tests::cluster::{Cluster, fails, succeeds, write_policies};
use cmtp_tests::notes::notes;
use cmtp_tests::witness::until;
use cmtp_tests::{Home, Node, OutputExt, Running, stdout_of};
use serde_json::{Value, json};

const POLICIES: &str = r#"
    permit (principal, action, resource) when { context.granted == "operator" };
    permit (principal in Group::"editors", action, resource);
    forbid (principal in Group::"guests", action == Action::"write", resource);
"#;

fn start() -> Node {
    let mut node = Node::start("");
    node.kill();
    write_policies(&node, POLICIES);
    node.restart();
    node
}

fn log_in(home: &Home, node: &Node, more: &[&str]) -> Output {
    home.cmtp([&["login", &format!("cmtp://{}", node.address), "--yes"], more].concat())
}

fn member(node: &Node, name: &str) -> Home {
    let home = Home::new();
    succeeds(node, &["member", "add", name, &home.did, "--group", "editors"]);
    assert_eq!(status(&log_in(&home, node, &[])), "ok");
    home
}

fn write(home: &Home, node: &Node, more: &[&str]) -> String {
    status(&home.cmtp([&["call", &node.url("0xSW:0x001:title"), "--data", "x"], more].concat()))
}

/// Returns `ok`, the rejection's status, or else the error.
fn status(output: &Output) -> String {
    // The line about a pinned node has a port, which may end like a status.
    let error = output.err();
    let error = String::from_iter(error.split_inclusive('\n').filter(|it| !it.contains("pinned")));
    let found = ["400 ", "401 ", "403 "].into_iter().find(|it| error.contains(it));
    if output.status.success() { "ok" } else { found.unwrap_or(&error).trim() }.to_owned()
}

fn list(node: &Node) -> Vec<Value> {
    let lines = succeeds(node, &["member", "list", "--json"]);
    let members = lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    members.map(|it| json!([it["name"], it["state"], it["groups"]])).collect()
}

fn audit(home: &Home, node: &Node, arguments: &[&str]) -> String {
    stdout_of(home.command().args(["audit", arguments[0]]).arg(node.data()).args(&arguments[1..]))
}

/// Returns whether any file below `path` contains `text` unencrypted.
fn is_on_disk(path: &Path, text: &str) -> bool {
    match fs::read_dir(path) {
        Ok(files) => files.flatten().any(|file| is_on_disk(&file.path(), text)),
        Err(_) => {
            fs::read(path).unwrap_or_default().windows(text.len()).any(|it| it == text.as_bytes())
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_apply_to_open_connections_and_operator_tokens() {
    // [TEM-5] [TEM-7]
    let (node, home) = (start(), Home::new());
    let identity = std::sync::Arc::new(cmtp_client::Identity::ephemeral().unwrap());
    let did = identity.did().to_string();
    let token = Some(node.grant(&did, &["--write", "0xS:**"]));
    let client = cmtp_client::Client::new(cmtp_client::ClientConfig {
        token,
        ..cmtp_client::ClientConfig::new(identity)
    })
    .unwrap();
    let trust = cmtp_client::Trust::Pinned(node.did.parse().unwrap());
    let connection =
        client.connect(node.address.parse().unwrap(), "localhost", trust).await.unwrap();
    // A connection caches the admission of a repeated target.
    for (group, expected) in [("staff", 201), ("guests", 403), ("staff", 200)] {
        succeeds(&node, &["member", "add", "ada", &did, "--group", group]);
        let request = cmtp_client::Request::new(cmtp_client::Fqmn::parse("0xSW:0x001:a").unwrap());
        assert_eq!(connection.call(request.body("x")).await.unwrap().status().0, expected);
    }
    let report = audit(&home, &node, &["verify", "--pin", &node.did, "--policies", "journal"]);
    assert!(report.starts_with("sound"), "{report}");
}

#[test]
fn an_erased_login_leaves_its_decisions_unchecked_and_not_wrong() {
    // [POL-13]
    let node = start();
    let ada = member(&node, "ada");
    let found = audit(&ada, &node, &["search", "--target", "0xIW:session:consent", "--json"]);
    let login: Value = serde_json::from_str(found.lines().last().unwrap()).unwrap();
    succeeds(&node, &["erase", "--redact", &login["index"].to_string(), "--yes"]);
    assert_eq!(status(&ada.cmtp(["call", &node.url("0xS:echo")])), "ok");
    let report =
        audit(&ada, &node, &["verify", "--pin", &node.did, "--policies", "journal", "--json"]);
    let report: Value = serde_json::from_str(&report).unwrap();
    assert_eq!(report["verdict"], "sound");
    assert!(report["counts"]["decisions-not-checked"].as_u64() >= Some(2), "{report}");
}

#[test]
fn a_stream_ends_when_its_group_is_taken_away() {
    // [TEM-5]
    let node = start();
    let (ada, grace, url) =
        (member(&node, "ada"), member(&node, "grace"), format!("cmtp://{}", node.address));
    let mut subscribe = ada.command();
    subscribe.args(["sub", "news", "--from", "1"]).env("CMTP_URL", &url);
    let mut subscriber = Running::start(subscribe.stdout(File::create(ada.file("out")).unwrap()));
    let publish =
        |text| stdout_of(grace.command().args(["pub", "news", text]).env("CMTP_URL", &url));
    publish("before");
    until("the event arrives", || {
        (fs::read_to_string(ada.file("out")).unwrap() == "before\n").then_some(())
    });
    succeeds(&node, &["member", "add", "ada"]);
    publish("after");
    until("the subscriber exits", || subscriber.has_exited().then_some(()));
    assert_eq!(fs::read_to_string(ada.file("out")).unwrap(), "before\n");
}

#[test]
fn a_removal_survives_a_kill_an_erasure_and_a_lost_index() {
    // [TEM-4] [TEM-6]
    let mut node = start();
    let (ada, grace) = (member(&node, "ada.lovelace"), member(&node, "grace.hopper"));
    let granted = node.grant(&ada.did, &["--write", "0xS:**"]);
    assert!(succeeds(&node, &["sessions"]).contains(&format!("{} (ada.lovelace)", ada.did)));
    succeeds(&node, &["member", "remove", "ada.lovelace"]);
    let check = |node: &Node, name: Value| {
        let later = node.grant(&ada.did, &["--write", "0xS:**"]);
        assert_eq!(
            [write(&ada, node, &[]), write(&ada, node, &["--token", &later])],
            ["401", "401"]
        );
        assert_eq!([status(&log_in(&ada, node, &[])), write(&grace, node, &[])], ["403", "ok"]);
        assert_eq!(
            list(node),
            [json!([name, "removed", []]), json!(["grace.hopper", "active", ["editors"]])]
        );
    };
    check(&node, json!("ada.lovelace"));
    node.kill();
    node.restart();
    check(&node, json!("ada.lovelace"));
    assert!(
        !is_on_disk(node.data(), "lovelace")
            && !notes(&node, EntryType::TEAM).concat().contains("lovelace")
    );

    succeeds(&node, &["erase", "--forget", "--of", &ada.did, "--yes"]);
    check(&node, Value::Null);
    assert_eq!(audit(&ada, &node, &["entries", "--text", "lovelace"]), "");
    node.kill();
    fs::remove_file(node.data().join("index")).unwrap();
    node.restart();
    check(&node, Value::Null);

    // Adding the persona again revives neither its session nor its token.
    succeeds(&node, &["member", "add", "ada", &ada.did, "--group", "editors"]);
    assert_eq!(
        [write(&ada, &node, &[]), write(&ada, &node, &["--token", &granted])],
        ["401", "401"]
    );
    assert_eq!([status(&log_in(&ada, &node, &[])), write(&ada, &node, &[])], ["ok", "ok"]);
    node.kill();
    node.read_by_peer();
}

#[test]
fn an_invitation_works_once_and_its_name_can_be_erased() {
    // [TEM-3]
    let mut node = start();
    let invite = |node: &Node, name: &str, ttl: &str| {
        succeeds(node, &["member", "invite", name, "--group", "editors", "--ttl", ttl])
            .trim()
            .to_owned()
    };
    let (expired, cancelled, valid) =
        (invite(&node, "late", "1s"), invite(&node, "gone", "1h"), invite(&node, "lovelace", "1h"));
    succeeds(&node, &["member", "remove", "gone"]);
    node.kill();
    node.restart();
    until("it expires", || succeeds(&node, &["member", "list"]).contains("expired").then_some(()));
    let homes = [(); 4].map(|()| Home::new());
    for unusable in [&expired, &cancelled] {
        assert!(
            status(&log_in(&homes[0], &node, &["--invite", unusable]))
                .contains("expired, was used or cancelled")
        );
    }
    let results = std::thread::scope(|scope| {
        let racing =
            homes.each_ref().map(|home| scope.spawn(|| log_in(home, &node, &["--invite", &valid])));
        racing.map(|thread| thread.join().unwrap().status.success())
    });
    assert_eq!(results.iter().filter(|it| **it).count(), 1);
    assert_eq!(homes.each_ref().map(|home| write(home, &node, &[]) == "ok"), results);
    let winner = &homes[results.iter().position(|it| *it).unwrap()];
    assert!(
        audit(winner, &node, &["entries", "--member", "lovelace"])
            .contains("lovelace     0xSW:0x001:title")
    );
    assert_eq!(audit(winner, &node, &["entries", &format!("--text={}", &valid[12..])]).len(), 0);

    // Cancelling an invitation that was just used must not look like a success.
    let used = valid.parse::<cmtp_codec::team::Invitation>().unwrap().public().to_string();
    assert!(fails(&node, &["member", "remove", &used]).contains("has been used"));

    succeeds(&node, &["erase", "--redact", "--of", &winner.did, "--yes"]);
    succeeds(&node, &["erase", "--redact", "--name", "late", "--yes"]);
    for name in ["lovelace", "late"] {
        assert_eq!(audit(winner, &node, &["entries", "--text", &format!("\"{name}\"")]), "");
    }
    assert!(list(&node).contains(&json!([null, "active", ["editors"]])), "{:?}", list(&node));
}

#[test]
fn only_the_operator_manages_the_team() {
    // [TEM-1] [TEM-2]
    let node = start();
    let (ada, other) = (member(&node, "ada"), Home::new());
    let token = node.grant(&ada.did, &["--read", "0xI:**", "--write", "0xI:**"]);
    let body = json!({ "persona": other.did, "name": "eve", "groups": [] }).to_string();
    for target in ["0xI:team:list", "0xIW:team:add", "0xIW:team:invite", "0xIW:team:remove"] {
        let output = ada.cmtp(["call", &node.url(target), "--token", &token, "--data", &body]);
        assert!(output.err().contains("only the node's operator"), "{output:?}");
    }
    for (arguments, expected) in [
        (&["add", "ada", &other.did][..], "has this name"),
        (&["invite", "\u{feff}ada"], "has this name"),
        (&["add", "eve"], "no member is named eve"),
        (&["remove", &node.did], "belongs to the node"),
    ] {
        let error = fails(&node, &[&["member"], arguments].concat());
        assert!(error.contains(expected), "{error}");
    }
    assert_eq!(
        node.cmtpd(&["member", "add", "eve", &other.did, "--group", "corp/admins"]).status.code(),
        Some(2)
    );
    assert_eq!(
        node.cmtpd(&["policy", "explain", "--as", "eve", "--target", "0xS:a"]).status.code(),
        Some(2)
    );
    let warnings = serde_json::from_str::<Value>(&succeeds(&node, &["policy", "check", "--json"]))
        .unwrap()["warnings"]
        .to_string();
    assert!(warnings.contains("guests") && !warnings.contains("editors"), "{warnings}");
}

#[test]
fn a_cluster_keeps_its_team_through_a_failover() {
    // [TEM-4]
    let mut cluster = Cluster::start("", 3);
    write_policies(&cluster[1], POLICIES);
    cluster.command(&["cluster", "apply", "--yes"]);
    let (root, ada, grace) = (cluster.root(), Home::new(), Home::new());
    let (leader, follower) = (cluster.leader(), cluster.followers()[0]);
    let change = |cluster: &Cluster, arguments: &[&str]| {
        succeeds(&cluster[follower], &[arguments, &["--root", &root]].concat())
    };
    change(&cluster, &["member", "add", "ada", &ada.did, "--group", "editors"]);
    let invitation = change(&cluster, &["member", "invite", "grace", "--group", "editors"]);
    change(&cluster, &["member", "invite", "erased"]);
    change(&cluster, &["erase", "--redact", "--name", "erased", "--yes"]);
    assert_eq!(status(&log_in(&ada, &cluster[follower], &[])), "ok");
    change(&cluster, &["member", "remove", "ada"]);
    cluster[leader].kill();
    let node = &cluster[follower];
    until("a new leader serves", || node.cmtpd(&["member", "list"]).status.success().then_some(()));
    assert_eq!(status(&log_in(&grace, node, &["--invite", invitation.trim()])), "ok");
    assert_eq!(
        [write(&grace, node, &[]), write(&ada, node, &[]), status(&log_in(&ada, node, &[]))],
        ["ok", "401", "403"]
    );
    let expected =
        json!([[null, "invited", []], ["ada", "removed", []], ["grace", "active", ["editors"]]]);
    assert_eq!(json!(list(node)), expected);
}
