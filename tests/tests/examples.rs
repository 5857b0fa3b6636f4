//! Runs every example of the crates and checks its behaviour.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Output, Stdio};

use cmtp_tests::{Home, NatsServer, Node, OutputExt, Running};

fn example(name: &str) -> Command {
    // `cargo test` builds the examples. See `cargo_default` in tests/target.sh.
    let target = std::env::var_os("CARGO_TARGET_DIR").expect("tests/run sets it");
    Command::new(Path::new(&target).join("default/debug/examples").join(name))
}

fn run(command: &mut Command) -> Output {
    command.stdin(Stdio::null()).output().unwrap()
}

#[test]
fn there_is_a_test_for_each_example() {
    let tests = fs::read_to_string(cmtp_tests::root().join("tests/tests/examples.rs")).unwrap();
    let mut count = 0;
    for member in ["cmtp-codec", "cmtp-client", "cmtp-server"] {
        for entry in fs::read_dir(cmtp_tests::root().join(member).join("examples")).unwrap() {
            let path = entry.unwrap().path();
            if path.extension().is_none_or(|extension| extension != "rs") {
                continue;
            }
            let name = path.file_stem().unwrap().to_str().unwrap();
            assert!(tests.contains(&format!("example(\"{name}\")")), "{name} is run by no test");
            count += 1;
        }
    }
    assert!(count >= 7, "only {count} examples were found");
}

#[test]
fn a_message_made_by_hand_is_verified_by_the_codec_alone() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("made.cmtp");
    let said = run(example("make").arg(&file)).succeeded().out();
    let (_, node) = said.trim().rsplit_once(' ').unwrap();
    let said = run(example("verify").arg(&file).arg(node)).succeeded().out();
    assert!(said.ends_with("authentic\n") && said.contains("signed by caller"), "{said}");
    // Our own tool, which uses the client library, agrees.
    let home = Home::empty();
    assert!(home.cmtp(["verify", file.to_str().unwrap(), "--pin", node]).status.success());
    // Verification fails for another node's DID, and for a changed byte.
    let stranger = Home::new().did;
    let output = run(example("verify").arg(&file).arg(&stranger));
    output.exited(1);
    let mut bytes = fs::read(&file).unwrap();
    let place = bytes.windows(5).rposition(|window| window == b"hello").unwrap();
    bytes[place] ^= 1;
    fs::write(&file, bytes).unwrap();
    let output = run(example("verify").arg(&file).arg(node));
    output.exited(1);
    assert!(output.err().contains("layer 2"), "{}", output.err());
}

#[test]
fn the_clients_examples_run() {
    let node = Node::start("");
    let home = Home::new();
    let scope = ["--read", "0xS:**", "--write", "0xS:**"];
    let token = node.grant(&home.did, &scope);
    let at = |command: &mut Command| {
        run(command.env("CMTP_HOME", home.file("")).env("CMTP_TOKEN", &token))
    };
    let file = home.file("answer.cmtp");
    let said =
        at(example("call").arg(node.url("0xS:echo")).arg("hello").arg(&file)).succeeded().out();
    assert!(said.starts_with("200 ok"), "{said}");
    let said = at(example("verify_file").arg(&file).arg(&node.did)).succeeded().out();
    assert!(said.contains("verdict  authentic"), "{said}");
    let output = at(example("verify_file").arg(&file).arg(&home.did));
    assert!(!output.status.success());
    // The node is now pinned. Another node at its address is rejected before anything is sent.
    let known = fs::read_to_string(home.file("known_nodes")).unwrap();
    assert!(known.contains(&node.did), "{known}");
    let other = node.url("0xS:echo").replace("cmtp://", &format!("cmtp://{}@", home.did));
    let refused = at(example("call").arg(&other).arg("hello").arg(&file)).err();
    assert!(refused.contains(&node.did) && refused.contains(&home.did), "{refused}");

    let url = node.url("0xSW:0x001:order");
    let pending = home.file("order.pending");
    let said = at(example("safe_retry").arg(&url).arg("one pizza").arg(&pending)).succeeded().out();
    assert!(said.starts_with("201 created") && !pending.exists(), "{said}");

    let output = at(example("subscribe").arg(node.url("0xS:time:ticks:[2,10]")));
    assert_eq!(output.succeeded().out().lines().count(), 2, "{output:?}");
    assert!(output.err().contains("200 ok"), "{}", output.err());
}

/// Starts a service and waits for its ready line.
fn serve(command: &mut Command) -> Running {
    let mut running = Running::start(command.stdout(Stdio::piped()));
    let lines = BufReader::new(running.stdout.take().unwrap()).lines();
    let ready = lines.map(Result::unwrap).find(|line| line.ends_with("is ready"));
    assert!(ready.is_some(), "the service ended before it was ready");
    running
}

#[test]
fn nats_services_respond_through_a_node() {
    let (server, home, service) = (NatsServer::start(), Home::new(), Home::new());
    let node = Node::start(&format!(
        r#"
        bus = "nats={}"
        [[route]]
        target = "0xS:layered"
        to = "nats:demo.hello"
        actors = ["{}"]
        [[route]]
        target = "0xS:plain"
        to = "nats:demo.hello"
        "#,
        server.url, service.did
    ));
    let token = node.grant(&home.did, &["--read", "0xS:**"]);
    let mut layered = example("layered_service");
    layered.args([&node.did, &server.url]).env("CMTP_HOME", service.file(""));
    let mut layered = serve(&mut layered);
    let call = |target| home.cmtp(["call", &node.url(target), "Dexter", "--token", &token]);
    let said = call("0xS:layered").succeeded().out();
    assert_eq!(said, format!("Hello, Dexter! You are {}.", home.did));
    // Ctrl-C drains it.
    let id = layered.id().to_string();
    assert!(Command::new("kill").args(["-s", "INT", &id]).status().unwrap().success());
    assert!(layered.wait().unwrap().success());
    assert!(call("0xS:layered").err().contains("503 unavailable"));
    let _plain = serve(example("plain_service").arg(&server.url));
    assert_eq!(call("0xS:plain").succeeded().out(), "Hello, Dexter!");
    // The response is rejected if the route pins another signer.
    assert!(call("0xS:layered").err().contains("502 bad-service-answer"));
}

#[test]
fn an_embedded_node_serves_an_in_process_service() {
    let (home, data) = (Home::new(), tempfile::tempdir().unwrap());
    let child =
        example("embedded").arg(data.path()).arg(&home.did).stdout(Stdio::piped()).spawn().unwrap();
    let mut running = Running::from(child);
    let mut lines = BufReader::new(running.stdout.take().unwrap()).lines();
    let (place, token) = (lines.next().unwrap().unwrap(), lines.next().unwrap().unwrap());
    let (address, did) = place.split_once(" as ").unwrap();
    let url = format!("cmtp://{did}@{address}/0xS:words");
    let said =
        home.cmtp(["call", &url, "--token", &token, "--data", "how many words"]).succeeded().out();
    assert_eq!(said, format!("3 words from {}", home.did));
    let output = home.cmtp(["call", &url, "--token", &token]);
    output.exited(1);
    assert!(output.err().contains("send the text as the body"), "{}", output.err());
    // Ctrl-C shuts it down gracefully.
    let id = running.id().to_string();
    assert!(Command::new("kill").args(["-s", "INT", &id]).status().unwrap().success());
    assert!(running.wait().unwrap().success());
}
