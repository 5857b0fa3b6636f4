//! Operator views of a running node: `cmtpd status`, `cmtpd sessions`, and the files for Prometheus
//! and Grafana.

mod monitoring;

use cmtp_tests::load::entries;
use cmtp_tests::{Home, Node, OutputExt, until};
use serde_json::Value;

fn status(node: &Node) -> Value {
    serde_json::from_str(&node.cmtpd(&["status", "--json"]).succeeded().out()).unwrap()
}

/// An identity with a session at the node.
fn logged_in(node: &Node) -> Home {
    let home = Home::new();
    home.cmtp(["login", &node.url(""), "--pin", &node.did, "--yes"]).succeeded();
    home
}

#[tokio::test]
async fn node_without_http_reports_its_status() {
    let node = Node::start("");
    let home = logged_in(&node);
    let echo = node.url("0xS:echo");
    for _ in 0..3 {
        home.cmtp(["call", &echo, "--data", "hi"]).succeeded();
    }
    home.cmtp(["call", &node.url("0xS:nowhere:x")]).exited(1);
    // A request is in flight until its response is acknowledged, which may be after `cmtp` exited.
    let mut seen = Value::Null;
    cmtp_tests::until("the status query counts as no load", async || {
        seen = status(&node);
        seen["requests"]["in_flight"] == 0 && seen["requests"]["per_second_now"] == 0.0
    })
    .await;
    assert_eq!((&seen["trouble"], &seen["did"]), (&Value::Null, &Value::from(&*node.did)));
    assert_eq!((&seen["address"], &seen["bus"]), (&Value::from(&*node.address), &Value::Null));
    let requests = &seen["requests"];
    assert!(requests["by_status"]["2xx"].as_u64() >= Some(3), "{seen}");
    assert_eq!(requests["by_status"]["4xx"], 1, "{seen}");
    assert!(requests["p50"].as_f64() <= requests["p99"].as_f64() && requests["p50"].is_f64());
    assert_eq!(seen["journal"]["entries"], entries(&node).len());
    let disk = &seen["disk"];
    assert!(disk["free"].as_u64() > Some(0) && disk["free"].as_u64() <= disk["size"].as_u64());
    assert_eq!(seen["version"], env!("CARGO_PKG_VERSION"));

    let screen = node.cmtpd(&["status"]).succeeded().out();
    assert!(screen.lines().all(|line| line.chars().count() <= 80), "{screen}");
    assert!(screen.lines().count() <= 24, "{screen}");
    assert!(screen.contains(&node.did) && screen.contains("health       ok"), "{screen}");
}

#[test]
fn status_makes_one_request() {
    let node = Node::start("");
    let total = || status(&node)["requests"]["total"].as_u64().unwrap();
    // The node's own session also makes requests.
    let is_one = |_| {
        let before = total();
        total() == before + 1
    };
    assert!((0..5).any(is_one));
}

#[test]
fn status_is_operator_only_and_bypasses_the_journal() {
    // [NKY-15]
    let node = Node::start(
        "[limits]\naddress-journal-max = 1\n[[route]]\ntarget = \"0xI:**\"\nto = \"local:echo\"\n",
    );
    let before = status(&node)["journal"]["entries"].clone();
    // This address has used up its quota, and the status request is not journalled.
    assert_eq!(status(&node)["journal"]["entries"], before);
    let node = Node::start("");
    let home = Home::new();
    let token = node.grant(&home.did, &["--read", "0xI:**"]);
    for target in ["0xI:status", "0xI:status:sessions"] {
        let asked = home.cmtp(["call", &node.url(target), "--pin", &node.did, "--token", &token]);
        assert_eq!(asked.exited(1).out(), "");
        let error = asked.err();
        assert!(error.contains("403") && error.contains("only the node's operator"), "{error}");
    }
}

#[tokio::test]
async fn status_works_with_an_offline_root_key() {
    // [NKY-15]
    let (node, elsewhere) = (Node::start(""), tempfile::tempdir().unwrap());
    let file = elsewhere.path().join("root.key");
    let file = file.to_str().unwrap();
    node.cmtpd(&["keys", "export-root", file, "--no-passphrase"]).succeeded();
    assert_eq!(status(&node)["keys"]["list"], 1);
    // After an emergency rotation the node has a new persona.
    node.cmtpd(&["keys", "rotate", "--now", "--root", file]).succeeded();
    until("it takes them over", async || node.cmtpd(&["status"]).status.success()).await;
    assert_eq!(status(&node)["keys"]["list"], 2);
}

#[test]
fn session_is_listed_until_it_is_revoked() {
    let node = Node::start("");
    let home = logged_in(&node);
    let listed = || {
        let lines = node.cmtpd(&["sessions", "--json"]).succeeded().out();
        let all = lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        all.filter(|session| session["persona"] == *home.did).collect::<Vec<_>>()
    };
    let [session] = &listed()[..] else { panic!("there is one") };
    assert_eq!(session["address"], "127.0.0.1");
    assert!(session["begun"].as_u64() < session["ends"].as_u64());
    let grant = session["grant"].as_str().unwrap();
    let table = node.cmtpd(&["sessions"]).succeeded().out();
    assert!(table.contains(&home.did) && table.contains(grant), "{table}");
    assert!(table.lines().all(|line| line.chars().count() <= 80), "{table}");
    node.cmtpd(&["revoke", grant]).succeeded();
    assert_eq!(listed(), [] as [Value; 0]);
}

#[tokio::test]
async fn exit_code_reports_a_stopped_or_hung_node() {
    let mut node = Node::start("");
    node.signal("STOP");
    let hung = node.cmtpd(&["status"]);
    node.signal("CONT");
    assert_eq!(hung.exited(1).out(), "");
    assert!(hung.err().contains("did not respond"));
    until("it answers again", async || node.cmtpd(&["status"]).status.success()).await;
    // A killed node leaves its address file on disk.
    node.kill();
    for command in ["status", "sessions"] {
        let gone = node.cmtpd(&[command]);
        assert_eq!(gone.exited(3).out(), "");
        assert!(gone.err().contains("no node runs on"));
    }
}
