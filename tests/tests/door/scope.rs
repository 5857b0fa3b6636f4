//! `--read` applies to the resolved target of a request, however it is spelled.

use cmtp_tests::Node;

use super::scene::{Answer, Door};

fn get(door: &Door, target: &str, headers: &str) -> Answer {
    door.ask(&format!("GET /{target} HTTP/1.1\nhost: d{headers}"), b"")
}

/// Runs `cmtp` as the door's owner, with all rights. `~` is the node's URL.
fn run(node: &Node, door: &Door, line: &str) {
    let token = node.grant(&door.home.did, &["--write", "0xS:**", "--write", "0xR:**"]);
    let line = format!("{line} --token {token}").replace('~', &node.url(""));
    let output = door.home.cmtp(line.split(' '));
    assert!(output.status.success(), "{line}: {output:?}");
}

#[test]
fn a_name_reaches_nothing_beyond_the_scope() {
    let node = Node::start("");
    let door = Door::open(&node, &["--read", "0xS:0x001:public", "--read", "0xR:**"]);
    for line in [
        "put ~0x001:secret hunter2",
        "put ~0x001:public hello",
        "name register ~any.mcom 0xS:0x001",
        "name register ~chain.mcom 0xR:any.mcom",
        "name register ~ticks.mcom 0xS:time:ticks",
    ] {
        run(&node, &door, line);
    }
    for name in ["any.mcom", "chain.mcom"] {
        assert_eq!(get(&door, &format!("{name}:public"), "").text(), "hello");
    }
    for (target, headers) in [
        ("any.mcom:secret", ""),
        ("chain.mcom:secret", ""),
        ("any.mcom:secret", "\naccept: application/cmtp"),
        // Neither a 304 nor a 404 may reveal anything about a key.
        ("any.mcom:secret", "\nif-none-match: \"state-1\""),
        ("any.mcom:missing", ""),
        // An endless stream.
        ("ticks.mcom", ""),
    ] {
        let answer = get(&door, target, headers);
        assert_eq!((answer.status, answer.header("etag")), (403, None), "{target} {headers}");
        assert!(!answer.text().contains("hunter2"), "{answer:?}");
    }
}

#[test]
fn a_change_feed_needs_the_keys_that_it_names() {
    let node = Node::start("");
    let scope = ["--read", "0xE:**", "--read", "0xS:0x001", "--read", "0xS:0x002:**"];
    let door = Door::open(&node, &scope);
    for (feed, missing) in [("0xE:0xS:0x001", "'0xS:0x001:**'"), ("0xE:0xR:a.mcom", "'0xR:a.mcom'")]
    {
        let detail = get(&door, feed, "").problem("detail").to_string();
        assert!(detail.contains(&format!("--read {missing}")), "{detail}");
    }
    // The door forwards this one. The node rejects it, because the owner's token excludes events.
    let passed = get(&door, "0xE:0xS:0x002:a", "");
    assert!(passed.status == 403 && passed.header("cmtp-message-id").is_some(), "{passed:?}");
}
