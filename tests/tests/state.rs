//! State from the command line and under concurrent writes. `cmtp-spec/spec/27-state.md`.

mod routing;

use std::sync::Arc;

use cmtp_client::{Answer, Request, Status};
use cmtp_codec::{Field, Fqmn};
use cmtp_spec::FieldIndex;
use cmtp_tests::load::Caller;
use cmtp_tests::{Fixture, Home, Node, OutputExt, text, witness};
use futures::future::join_all;
use serde_json::Value;

#[test]
fn a_delete_with_a_body_stores_nothing() {
    // [STT-14]
    let fixture = Fixture::start("");
    fixture.succeeds("put", "0x001:color", &["blue"]);
    let deleted = fixture.run("call", "0xSW:0x001:color", &["-X", "DELETE", "--data", "{}"]);
    assert!(deleted.exited(1).err().contains("a DELETE with a body"));
    assert_eq!(fixture.run("get", "0x001:color", &[]).succeeded().out().trim(), "blue");
}

#[test]
fn values_have_versions_conditions_and_expiry() {
    // [STT-2] [STT-4]
    let mut fixture = Fixture::start("");
    let color = "0x001:color";
    assert_eq!(fixture.succeeds("put", color, &["blue"]), "version 1");
    assert_eq!(fixture.succeeds("put", color, &["red", "--if-version", "1"]), "version 2");
    assert!(fixture.fails("put", color, &["green", "--if-version", "1"]).contains("412"));
    assert!(fixture.fails("put", color, &["green", "--if-absent"]).contains("412"));
    assert_eq!(fixture.succeeds("del", color, &[]), "version 3");
    assert!(fixture.fails("get", color, &[]).contains("404"));
    assert_eq!(fixture.succeeds("put", color, &["green", "--if-absent"]), "version 4");
    // The results are the same when read from disk.
    for round in 0..2 {
        assert_eq!(fixture.succeeds("get", color, &[]), "green");
        assert_eq!(fixture.succeeds("get", color, &["--version", "2"]), "red", "{round}");
        assert!(fixture.fails("get", color, &["--version", "3"]).contains("404"));
        let history: Value =
            serde_json::from_str(&fixture.succeeds("history", color, &["--json"])).unwrap();
        let versions: Vec<_> =
            history.as_array().unwrap().iter().map(|it| &it["version"]).collect();
        assert_eq!(versions, [4, 3, 2, 1]);
        assert_eq!(history[1]["size"], Value::Null);
        fixture.node.kill();
        fixture.node.restart();
    }
    fixture.succeeds("put", "0x001:lease", &["mine", "--ttl", "3600"]);
    fixture.succeeds("put", "0x001:plain", &["kept"]);
    fixture.node.kill();
    fixture.node.restart();
    let listed: Value =
        serde_json::from_str(&fixture.succeeds("list", "0x001", &["--json"])).unwrap();
    let ends: Vec<_> =
        listed.as_array().unwrap().iter().map(|it| it.get("expires").is_some()).collect();
    assert_eq!(ends, [false, true, false], "{listed}");
    fixture.succeeds("put", "0x001:lock", &["me", "--ttl", "1"]);
    witness::until("the lock expires", || {
        (!fixture.run("get", "0x001:lock", &[]).status.success()).then_some(())
    });
    assert_eq!(fixture.succeeds("put", "0x001:lock", &["you", "--if-absent"]), "version 2");
}

#[test]
fn list_shows_only_what_its_caller_may_read() {
    // [STT-5]
    let fixture = Fixture::start("");
    for (key, value) in [("a:mine", "1"), ("a:mine:deep", "22"), ("a:yours", "3"), ("ab", "4")] {
        fixture.succeeds("put", &format!("0x001:{key}"), &[value]);
    }
    fixture.succeeds("put", "0x001:a:gone", &["5"]);
    fixture.succeeds("del", "0x001:a:gone", &[]);
    let listed = |scope: &[&str], above: &str| {
        let output = fixture.run_with_grant(scope, "list", above, &["--json"]);
        let rows = output.succeeded().json();
        let targets = rows.as_array().unwrap().iter().map(|row| row["target"].as_str().unwrap());
        targets.map(|it| it.trim_start_matches("0xS:0x001:").to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(listed(ALL, "0x001"), ["a:mine", "a:mine:deep", "a:yours", "ab"]);
    assert_eq!(listed(ALL, "0x001:a"), ["a:mine", "a:mine:deep", "a:yours"]);
    let some = ["--read", "0xS:0x001:a", "--read", "0xS:0x001:a:mine:**"];
    assert_eq!(listed(&some, "0x001:a"), ["a:mine:deep"]);
    assert_eq!(fixture.run_with_grant(&some, "list", "0x001", &[]).status.code(), Some(1));
}

#[test]
fn name_belongs_to_the_first_registrant() {
    // [NAM-1] [NAM-2] [NAM-4] [NAM-5] [NAM-6]
    let mut fixture = Fixture::start(
        "[names]\n\"operator.mcom\" = \"0xS:echo\"\n[[route]]\ntarget = \"0xS:0x001:hello_world\"\nto = \"local:hello\"\n",
    );
    let hello = "0xS:0x001:hello_world";
    for name in ["helloWorld.mcom", "helloWorldExample.mcom"] {
        let said = fixture.succeeds("name register", name, &[hello]);
        assert!(said.contains("stands for 0xS:0x001:hello_world"), "{said}");
    }
    assert_eq!(fixture.succeeds("call", "helloworld.mcom", &["Dexter"]), "Hello, Dexter!");
    // Another caller is told who owns the name.
    let first = fixture.switch_user(Home::new());
    let refused = fixture.fails("name register", "helloworld.mcom", &["0xS:echo"]);
    assert!(refused.contains("412") && refused.contains(&first.did), "{refused}");
    assert!(fixture.fails("name release", "helloworld.mcom", &[]).contains(&first.did));
    assert!(fixture.fails("name register", "operator.mcom", &["0xS:echo"]).contains("operator"));
    assert!(fixture.fails("call", "google.com", &[]).contains("404"));
    let other = fixture.switch_user(first);
    fixture.succeeds("name transfer", "helloworldexample.mcom", &[&other.did]);
    assert!(fixture.succeeds("name list", "", &[]).starts_with("helloworld.mcom stands"));
    // The registration cannot be erased, and it survives a crash.
    fixture.node.kill();
    fixture.node.restart();
    let said: Value =
        serde_json::from_str(&fixture.succeeds("name whois", "helloworld.mcom", &["--json"]))
            .unwrap();
    assert_eq!(
        (&said["owner"], &said["target"]),
        (&fixture.home.did.as_str().into(), &hello.into())
    );
    let erased = fixture.node.cmtpd(&["erase", "--yes", "--redact", said["by"].as_str().unwrap()]);
    assert!(erased.err().contains("release"), "{}", erased.err());
    assert!(fixture.succeeds("name release", "helloworld.mcom", &[]).contains("free"));
    assert!(fixture.fails("call", "helloworld.mcom", &[]).contains("404"));
    fixture.switch_user(other);
    fixture.succeeds("name register", "helloworld.mcom", &["0xS:echo"]);
    assert_eq!(fixture.succeeds("call", "helloworld.mcom", &["--data", "mine"]), "mine");
    fixture.succeeds("name register", "münchen.mcom", &["0xS:echo"]);
    assert!(fixture.succeeds("name whois", "xn--mnchen-3ya.mcom", &[]).contains("0xS:echo"));
}

#[test]
fn events_reach_authorized_followers_in_order() {
    // [EVT-1] [EVT-2] [EVT-3]
    let mut fixture = Fixture::start("");
    let begun = fixture.node.url("0xS:0x001");
    let token = fixture.node.grant(&fixture.home.did, ALL);
    let mut watching = fixture.home.command();
    watching.args(["sub", &begun, "--from", "0", "--count", "2", "--token", &token]);
    let watching = watching.stdout(std::process::Stdio::piped()).spawn().unwrap();
    assert_eq!(fixture.succeeds("pub", "alarms:kitchen", &["smoke"]), "1");
    assert_eq!(fixture.succeeds("pub", "alarms:kitchen", &["fire"]), "2");
    assert_eq!(fixture.succeeds("pub", "alarms:cellar", &["water"]), "1");
    fixture.node.kill();
    fixture.node.restart();
    assert_eq!(fixture.succeeds("pub", "alarms:kitchen", &["\u{1b}[2Jout"]), "3");
    let all = fixture.succeeds("sub", "alarms:kitchen", &["--from", "1", "--count", "3", "--json"]);
    let events: Vec<Value> = all.lines().map(|it| serde_json::from_str(it).unwrap()).collect();
    let data: Vec<_> = events.iter().map(|it| it["data"].as_str().unwrap()).collect();
    assert_eq!(data, ["smoke", "fire", "\u{1b}[2Jout"]);
    assert_eq!(events[2]["from"], fixture.home.did.as_str());
    let shown = fixture.succeeds("sub", "alarms:kitchen", &["--from", "3", "--count", "1"]);
    assert_eq!(shown, "\u{1b}[2Jout", "a pipe gets the text unchanged");
    // The follower lost its connection in the meantime and resubscribed.
    fixture.succeeds("put", "0x001:color", &["blue"]);
    fixture.succeeds("put", "0x002:color", &["red"]);
    fixture.succeeds("del", "0x001:color", &[]);
    let watched = watching.wait_with_output().unwrap().out();
    let lines: Vec<_> = watched.lines().collect();
    let changes =
        ["0xS:0x001:color is at version 1, 4 bytes", "0xS:0x001:color was removed, version 2"];
    assert_eq!(lines, changes);
    // A token for all events does not cover other callers' stored values.
    let events = ["--read", "0xE:**"];
    let refused = fixture.run_with_grant(&events, "sub", "0xS:0x001", &["--from", "0"]);
    assert!(refused.err().contains("403"), "{}", refused.err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_writes_to_one_key_are_serialized() {
    // [STT-1]
    let mut node = Node::start("");
    let caller = Arc::new(Caller::new(&node));
    let connection = caller.connect().await;
    let target = Fqmn::parse_target("0xSW:0x001:counter").unwrap();
    let write = |number: usize| {
        let expected = Field::number(FieldIndex::IF_STATE_VERSION, (number / 2) as u64);
        let request = Request::new(target.clone()).body(number.to_string());
        // Every second write has a condition, which at most one can meet.
        if number.is_multiple_of(2) { request } else { request.field(expected) }
    };
    let answers = join_all((0..200).map(|number| connection.call(write(number)))).await;
    let answers: Vec<Answer> = answers.into_iter().map(Result::unwrap).collect();
    let done = answers.iter().filter(|answer| answer.is_success());
    let mut versions: Vec<u64> = done.map(version).collect();
    versions.sort_unstable();
    assert!(versions.len() >= 100);
    assert_eq!(versions, (1..=versions.len() as u64).collect::<Vec<_>>());
    let refused = answers.iter().filter(|answer| !answer.is_success());
    assert!(refused.into_iter().all(|it| it.status() == Status::VERSION_CONFLICT));
    let newest =
        answers.iter().position(|it| it.is_success() && version(it) == versions.len() as u64);
    node.kill();
    node.restart();
    let read = Fqmn::parse_target("0xS:0x001:counter").unwrap();
    let kept = caller.connect_to(&node).await.call(Request::new(read)).await.unwrap();
    assert_eq!(kept.body().unwrap(), newest.unwrap().to_string());
}

fn version(answer: &Answer) -> u64 {
    answer.number(FieldIndex::STATE_VERSION).unwrap()
}

const ALL: &[&str] = &[
    "--read", "0xS:**", "--read", "0xR:**", "--read", "0xE:**", "--write", "0xS:**", "--write",
    "0xR:**", "--write", "0xE:**",
];

#[tokio::test]
async fn log_follower_sees_each_name_registration_rejection_and_call() {
    let node = Node::start(
        "[[route]]\ntarget = \"0xS:0x001:hello_world\"\nto = \"local:hello\"\n[[route]]\ntarget = \"0xS:0x001:0xS:hello\"\nto = \"local:hello\"\n",
    );
    let connection = Caller::allowed(&node, ALL).connect().await;
    let follow = Request::new(Fqmn::parse("0xE:audit:[0]").unwrap());
    let mut followed = connection.open(follow).await.unwrap();
    let mut steps = Vec::new();
    for (target, status, says) in [
        ("0xRW:register:helloworld.mcom:0xS:0x001:hello_world", Status::CREATED, "\"owner\""),
        ("0xRW:register:helloworldexample.mcom:0xS:0x001:0xS:hello", Status::CREATED, "\"owner\""),
        ("0xR:helloworld.mcom:[\"Dexter\"]", Status::OK, "Hello, Dexter!"),
        ("0xR:google.com", Status::NOT_FOUND, ""),
        // A target within a target.
        ("0xS:0x001:0xS:hello:[\"Ada\"]", Status::OK, "Hello, Ada!"),
        ("0xR:helloworldexample.mcom:[\"Ada\"]", Status::OK, "Hello, Ada!"),
    ] {
        let answer = connection.call(Request::new(Fqmn::parse(target).unwrap())).await.unwrap();
        assert_eq!(answer.status(), status, "{target}: {answer:?}");
        let body = answer.body().unwrap_or_default();
        assert!(text(&body).contains(says), "{target}: {}", text(&body));
        steps.push(answer.replay().message.seal.hash);
    }
    let other = Caller::allowed(&node, ALL).connect().await;
    let taken = Fqmn::parse("0xRW:register:helloworld.mcom:0xS:echo").unwrap();
    let answer = other.call(Request::new(taken)).await.unwrap();
    assert_eq!(answer.status(), Status::VERSION_CONFLICT, "{answer:?}");
    steps.push(answer.replay().message.seal.hash);
    let mut seen = String::new();
    while !steps.is_empty() {
        let chunk = followed.next().await.unwrap().unwrap();
        seen += &text(&chunk.data);
        let whole = seen.rfind('\n').map_or(0, |end| end + 1);
        let lines: String = seen.drain(..whole).collect();
        for line in lines.lines() {
            let entry = line.split_once(' ').unwrap().1;
            let entry = data_encoding::BASE64.decode(entry.as_bytes()).unwrap();
            // Each entry ends in F.
            steps.retain(|step| entry[36..] != step.0);
        }
    }
}
