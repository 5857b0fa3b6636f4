//! Search and erasure reach the text that real clients sent and read.

use cmtp_tests::door::ApiDoor;
use cmtp_tests::{Home, Node, OutputExt, parity_python, reserve_port, stdout_of, until};
use serde_json::Value;

use super::{api_route, script};

#[tokio::test]
async fn text_is_found_with_gzip_and_the_defaults_of_requests_fetch_and_openai() {
    let port = reserve_port();
    let (node, home) = (Node::start(&api_route("app", port)), Home::new());
    let door = ApiDoor::start(&node, &home, "app", &[]);
    let ports = [port, door.port()].map(|port| port.to_string());
    stdout_of(parity_python().arg(script("search_calls.py")).args(ports));
    let audit = |command: &str, options: &[&str]| {
        home.cmtp([&["audit", command, node.data().to_str().unwrap()], options].concat())
    };
    let found = |options: &[&str]| {
        let lines = audit("search", &[&["--json", "--text"], options].concat()).succeeded().out();
        Vec::from_iter(lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()))
    };
    until("the stream has ended", async || !audit("search", &[]).out().contains("(open)")).await;

    for (options, path) in [
        (&["Müller"][..], "/v1/orders"),
        (&["Mu\u{308}ller"], "/v1/orders"),
        (&["MÜLLER", "--ignore-case"], "/v1/orders"),
        (&["ORD-2026-10441"], "/v1/orders"),
        (&["zoe@example.com"], "/v1/customers?"),
        (&["Lange Straße 5"], "/v1/customers?"),
        (&["INV-7713"], "/v1/chat/completions"),
    ] {
        let rows = found(options);
        let has_path = |row: &Value| row["path"].as_str().unwrap().starts_with(path);
        assert!(matches!(&rows[..], [row] if has_path(row)), "{options:?}: {rows:?}");
    }
    let said = audit("search", &["--text", "MÜLLER"]).err();
    assert!(said.starts_with("cmtp: no request matches\n") && !said.contains("warning"), "{said}");
    assert_eq!(audit("entries", &["--text", "INV-7713"]).out().lines().count(), 1);

    let shown = |text: &str, options: &[&str]| {
        let entry = found(&[text])[0]["index"].to_string();
        audit("show", &[&[&*entry], options].concat()).succeeded().out()
    };
    let order = shown("Müller", &[]);
    assert!(order.contains(" of gzip, decoded to ") && order.contains("ORD-2026-10441"), "{order}");
    let order: Value = serde_json::from_str(&shown("Müller", &["--json"])).unwrap();
    assert!(order["response"]["body_text"].as_str().unwrap().contains("ORD-2026-10441"), "{order}");
    let stream = shown("INV-7713", &[]);
    let joined =
        "joined from 3 events\n  answer:\n    Invoice INV-7713 is paid\nresponse events\n  data: {";
    assert!(stream.contains(joined), "{stream}");

    // [ERA-10] The compressed response names the person by their path.
    let erase = |options: &[&str]| node.cmtpd(&[&["erase", "--forget"], options].concat());
    let plan = erase(&["--of", "app/v1/users/zoe", "--dry-run", "--json"]).succeeded().out();
    let plan: Value = serde_json::from_str(&plan).unwrap();
    assert_eq!(plan["mentions"][0]["target"], "0xS:app:v1:customers", "{plan}");
    assert_eq!(erase(&["--text", "zoe@example.com", "--yes"]).succeeded().out().lines().count(), 1);
    assert!(found(&["/v1/users/zoe"]).is_empty() && found(&["Müller"]).len() == 1);
}
