//! Messages that users see when a call, write or stream goes wrong.

use std::fs;
use std::io::{BufRead, BufReader, Read};
use std::net::TcpListener;
use std::process::{Child, Output, Stdio};

use cmtp_client::session::{Login, Sessions};
use cmtp_client::{Client, ClientConfig, Connection, Identity, Request, Trust};
use cmtp_codec::{Field, Fqmn, SigningKey};
use cmtp_spec::{FieldIndex, JournalMode, Status};
use cmtp_tests::wire::{Forge, Wire, signed};
use cmtp_tests::{Fixture, Home, Node, OutputExt};

/// Starts a node that the user knows, so that later calls print no first-contact notice.
fn start(config: &str) -> Fixture {
    let fixture = Fixture::start(config);
    fixture.succeeds("call", "0xS:echo", &[]);
    fixture
}

/// Exit code, standard output and standard error.
fn call(fixture: &Fixture, target: &str, more: &[&str]) -> (i32, String, String) {
    ended(fixture.call(target, more))
}

/// Starts a call in the background, with its output piped.
fn begin(fixture: &Fixture, target: &str, more: &[&str]) -> Child {
    let mut command = fixture.command("call", target, more);
    command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
}

fn run(home: &Home, arguments: &[&str]) -> (i32, String, String) {
    ended(home.cmtp(arguments))
}

fn ended(output: Output) -> (i32, String, String) {
    (output.status.code().unwrap(), output.out(), output.err())
}

fn nothing(exit: i32) -> (i32, String, String) {
    (exit, String::new(), String::new())
}

/// Waits for the first line of a command's output.
fn first_line(command: &mut Child) -> BufReader<std::process::ChildStdout> {
    let mut out = BufReader::new(command.stdout.take().unwrap());
    let mut line = String::new();
    out.read_line(&mut line).unwrap();
    assert!(line.ends_with('\n'), "{line}");
    out
}

#[test]
fn write_without_a_value_deletes_nothing() {
    let fixture = start("");
    let (write, read) = ("0xSW:0x001:color", "0xS:0x001:color");
    assert_eq!(call(&fixture, write, &["--data", "blue"]), nothing(0));
    // A value passed as an argument, and a missing --data.
    let (exit, _, said) = call(&fixture, write, &["red"]);
    assert!(
        exit == 1 && said.contains("400 bad-request") && said.contains("--data VALUE"),
        "{said}"
    );
    let (exit, _, said) = call(&fixture, write, &[]);
    assert!(exit == 1 && said.contains("nothing was changed"), "{said}");
    assert!(said.contains("--data VALUE") && said.contains("--delete"), "{said}");
    let (exit, _, said) = call(&fixture, "0xSW:0x001:size", &[]);
    assert!(exit == 1 && said.contains("404") && said.contains("--data VALUE"), "{said}");
    for repeated in
        [&["--retry", "5"][..], &["--pending", fixture.home.file("p").to_str().unwrap()]]
    {
        let (exit, _, said) = call(&fixture, write, repeated);
        assert!(exit == 1 && said.contains("nothing was changed"), "{said}");
    }
    assert_eq!(call(&fixture, read, &[]).1, "blue");
    // A read with a value does not write.
    let (exit, out, said) = call(&fixture, read, &["--data", "red"]);
    assert_eq!((exit, out.as_str()), (0, "blue"));
    assert!(said.contains("nothing was written") && said.contains(write), "{said}");
    let (exit, _, said) = call(&fixture, read, &["--delete"]);
    assert!(exit == 2 && said.contains("--delete is for writes"), "{said}");

    assert_eq!(call(&fixture, write, &["--delete"]), nothing(0));
    assert_eq!(call(&fixture, read, &[]).0, 1);
    // An empty value is a valid value.
    assert_eq!(call(&fixture, write, &["--data", ""]).0, 0);
    assert_eq!(call(&fixture, read, &[]), nothing(0));
    // A version condition shows that the caller knows the current value.
    let (exit, _, said) = call(&fixture, write, &["-H", "if-state-version: 3"]);
    assert_eq!((exit, said.as_str()), (0, ""));
    assert_eq!(call(&fixture, read, &[]).0, 1);
}

#[tokio::test]
async fn library_write_without_a_body_deletes() {
    let node = Node::start("");
    let caller = cmtp_tests::load::Caller::new(&node);
    let connection = caller.connect().await;
    let write = || Request::new(Fqmn::parse("0xSW:0x001:color").unwrap());
    let call = async |request| connection.call(request).await.unwrap().status();
    assert_eq!(call(write().body("blue")).await, Status::CREATED);
    assert_eq!(call(write()).await, Status::OK);
    assert_eq!(call(write()).await, Status::NOT_FOUND);
    // State does not ignore unknown conditions.
    for name in ["if_state_version", "if-match", "if-none-match"] {
        let request = write().body("red").field(Field::new(name, "99").unwrap());
        assert_eq!(call(request).await, Status::BAD_REQUEST, "{name}");
    }
}

#[test]
fn write_meant_for_a_service_is_not_stored() {
    let fixture = start(
        "[[route]]\ntarget = \"0xSW:orders:*\"\nto = \"local:hello\"\n\
         [[route]]\ntarget = \"0xS:prices:*\"\nto = \"local:hello\"\n\
         [[route]]\ntarget = \"0xSW:price:**\"\nto = \"local:state\"\n",
    );
    let data = ["--data", "{\"item\":\"desk\"}"];
    assert_eq!(call(&fixture, "0xSW:orders:create", &data).1, "Hello, world!");
    // A service needs no body.
    assert_eq!(call(&fixture, "0xSW:orders:create", &["Ada"]).1, "Hello, Ada!");
    for misspelt in ["order", "Orders", "ORDER"] {
        let (exit, _, said) = call(&fixture, &format!("0xSW:{misspelt}:create"), &data);
        assert!(exit == 1 && said.contains("404 not-found: this node has no route"), "{said}");
        assert!(said.contains("did you mean 0xSW:orders:create?"), "{said}");
    }
    let (exit, _, said) = call(&fixture, "0xSW:orders:create:desk", &data);
    assert!(exit == 1 && said.contains("did you mean 0xSW:orders:create?"), "{said}");
    let (exit, _, said) = call(&fixture, "0xSW:prices:list", &data);
    assert!(
        exit == 1 && said.contains("the service at 0xS:prices:list accepts no writes"),
        "{said}"
    );
    // Writes that are routed to State or address it directly are intentional.
    assert_eq!(call(&fixture, "0xSW:price:desk", &data).0, 0);
    assert_eq!(call(&fixture, "0xSW:0x001:order", &data), nothing(0));
    let (exit, _, said) = call(&fixture, "0xSW:0x001:order/", &data);
    assert!(exit == 0 && said.contains("a different key from 0xSW:0x001:order"), "{said}");
}

#[test]
fn cut_stream_is_reported() {
    // [QUI-26]
    let mut fixture = start("");
    let short = fixture.node.grant(&fixture.home.did, &["--read", "0xS:**", "--ttl", "10s"]);
    let long = std::mem::replace(&mut fixture.token, short);
    let (exit, out, said) = call(&fixture, "0xS:time:ticks", &["1000", "100"]);
    assert!(exit == 6 && out.ends_with("Z\n"), "{exit}: {said}");
    assert!(said.contains("the stream was cut before its end: you have no valid token"), "{said}");
    assert!(said.contains("cmtp login"), "{said}");

    // A node that stops.
    fixture.token = long;
    let mut call = begin(&fixture, "0xS:time:ticks", &["1000000", "20"]);
    let _out = first_line(&mut call);
    fixture.node.signal("TERM");
    let mut said = String::new();
    call.stderr.take().unwrap().read_to_string(&mut said).unwrap();
    assert_eq!(call.wait().unwrap().code(), Some(6), "{said}");
    assert!(said.contains("cut before its end: the node is stopping"), "{said}");
}

#[test]
fn saved_stream_records_that_it_was_cut() {
    let fixture = start("");
    let saved = fixture.home.file("cut.cmtp").to_str().unwrap().to_owned();
    let arguments = ["1000000", "20", "--timeout", "30", "--save", &saved];
    let mut call = begin(&fixture, "0xS:time:ticks", &arguments);
    let _out = first_line(&mut call);
    fixture.node.signal("TERM");
    assert_eq!(call.wait().unwrap().code(), Some(6));
    let (exit, out, said) = run(&fixture.home, &["verify", &saved]);
    assert!(exit == 0 && out.contains("the stream was cut before its end"), "{out}{said}");
}

#[test]
fn a_stream_lasts_as_long_as_its_session() {
    // [QUI-26]
    let (node, home) = (Node::start(SHORT_TOKENS), Home::new());
    let url = format!("cmtp://{}", node.address);
    assert_eq!(run(&home, &["login", &url, "--yes"]).0, 0);
    let (exit, out, said) = run(&home, &["call", &node.url("0xS:time:ticks"), "120", "100"]);
    assert_eq!((exit, out.lines().count(), said.as_str()), (0, 120, ""));
}

#[test]
fn idle_stream_lasts_as_long_as_its_session() {
    // [QUI-26]
    let (data, home) = (tempfile::tempdir().unwrap(), Home::new());
    fs::create_dir(data.path().join("policies")).unwrap();
    let all = "@id(\"all\") permit (principal, action, resource);";
    fs::write(data.path().join("policies/all.cedar"), all).unwrap();
    let node = Node::start_in(data.path(), SHORT_TOKENS, &[]);
    let login = ["login", &format!("cmtp://{}", node.address), "--yes"];
    assert_eq!(run(&home, &login).0, 0);
    let mut command = home.command();
    command.args(["call", &node.url("0xE:audit")]).stdout(Stdio::piped());
    let mut call = command.spawn().unwrap();
    // There are no other callers, so the only events are this session's renewals.
    let lines = BufReader::new(call.stdout.take().unwrap()).lines();
    assert_eq!(lines.take(8).filter(Result::is_ok).count(), 8);
    call.kill().unwrap();
    call.wait().unwrap();
}

#[tokio::test]
async fn library_reports_a_cut_stream() {
    let node = Node::start(SHORT_TOKENS);
    let connect = async |config| -> (Client, Connection) {
        let client = Client::new(config).unwrap();
        let trust = Trust::Pinned(node.did.parse().unwrap());
        let connection = client.connect(node.address.parse().unwrap(), "localhost", trust).await;
        (client, connection.unwrap())
    };
    let identity = std::sync::Arc::new(Identity::ephemeral().unwrap());
    let sessions = std::sync::Arc::new(Sessions::default());
    let config = ClientConfig {
        sessions: std::sync::Arc::clone(&sessions),
        login: Some(Login::default()),
        ..ClientConfig::new(std::sync::Arc::clone(&identity))
    };
    let ticks =
        |count: u32| Request::new(Fqmn::parse(&format!("0xS:time:ticks:[{count},100]")).unwrap());
    let (_client, connection) = connect(config).await;
    let ending = connection.open(ticks(120)).await.unwrap().finish().await.unwrap();
    assert_eq!((ending.status(), ending.is_cut(), ending.cut_because()), (Status::OK, false, None));

    // A token that is not renewed.
    let session = sessions.find(&node.did.parse().unwrap()).unwrap().unwrap();
    let renewed = connection.renew(&session).await.unwrap();
    let (_client, connection) = connect(ClientConfig::new(identity)).await;
    connection.show(&renewed.token);
    let answer = connection.call(ticks(1_000)).await.unwrap();
    assert!(answer.is_success() && answer.is_cut());
    assert!(answer.cut_because().unwrap().contains("no valid token"), "{answer:?}");
}

#[test]
fn call_frees_its_connection_slot_on_exit() {
    // Each call needs the previous call's slot. Without an explicit close, the node holds a slot
    // for 30 seconds.
    let fixture = start("[limits]\nconnections-per-address-max = 2\n");
    for _ in 0..6 {
        assert_eq!(call(&fixture, "0xS:echo", &["--data", "hi"]).1, "hi");
    }
    let mut held: Vec<_> = (0..2).map(|_| begin(&fixture, "0xS:time:ticks", &[])).collect();
    let _out: Vec<_> = held.iter_mut().map(first_line).collect();
    let (exit, _, said) = call(&fixture, "0xS:echo", &[]);
    assert!(exit == 3 && said.contains("This address may have too many connections"), "{said}");
    assert!(said.contains("connections-per-address-max"), "{said}");
    for call in &mut held {
        call.kill().unwrap();
        call.wait().unwrap();
    }
    drop(fixture);

    let fixture = start("[limits]\nconnections-per-address-max = 3\n");
    let url = fixture.node.url("0xS:echo");
    let bench = ["bench", &url, "--token", &fixture.token, "--connections", "5", "--seconds", "1"];
    let (exit, _, said) = run(&fixture.home, &bench);
    assert!(exit == 3 && said.contains("of 5 connections could be made: "), "{said}");
    assert_eq!(call(&fixture, "0xS:echo", &["--data", "hi"]).1, "hi");
}

#[test]
fn write_limit_error_names_the_limit() {
    // A service that accepts requests and never responds.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let to = format!("http://{}", silent.local_addr().unwrap());
    let route = format!("[[route]]\ntarget = \"0xSW:silent:*\"\nto = \"{to}\"\n");
    let fixture = start(&format!("{route}[limits]\nwrites-max = 1\n"));
    let write = |number: u32| call(&fixture, &format!("0xSW:0x001:{number}"), &["--data", "x"]);
    // Recorded writes no longer count as in flight.
    assert!((0..8).all(|number| write(number).0 == 0));
    let mut held = begin(&fixture, "0xSW:silent:order", &["--data", "x"]);
    let _taken = silent.accept().unwrap();
    let (exit, _, said) = write(9);
    assert!(exit == 1 && said.contains("503") && said.contains("writes-max"), "{said}");
    held.kill().unwrap();
    held.wait().unwrap();
}

#[test]
fn call_honours_its_timeout() {
    let fixture = start("");
    fixture.node.signal("STOP");
    let (exit, _, said) = call(&fixture, "0xS:echo", &["--timeout", "1"]);
    fixture.node.signal("CONT");
    assert!(exit == 3 && said.contains("no response within 1 s"), "{said}");
}

#[test]
fn a_text_may_begin_with_a_dash() {
    let fixture = start("");
    for text in ["-5", "- milk", "---\nname: x", "-----BEGIN", "-", "--"] {
        assert_eq!(call(&fixture, "0xS:echo", &["--data", text]).1, text);
    }
    assert_eq!(call(&fixture, "0xS:echo", &["--data=--json"]).1, "--json");
    // The value is missing.
    for option in ["--json", "--delete", "-v", "--token"] {
        let (exit, _, said) = call(&fixture, "0xS:echo", &["--data", option]);
        assert!(exit == 2 && said.contains(&format!("write --data={option}")), "{said}");
    }
}

#[test]
fn closed_output_pipe_stops_the_call() {
    let fixture = start("");
    let mut call = begin(&fixture, "0xS:time:ticks", &["1000000", "20"]);
    drop(first_line(&mut call));
    assert_eq!(call.wait().unwrap().code(), Some(0));
    // A response that has arrived still determines the exit code.
    let mut call = begin(&fixture, "0xS:nothere:x", &[]);
    drop(call.stdout.take());
    assert_eq!(call.wait().unwrap().code(), Some(1));
    // A closed standard error does not affect the exit code either.
    let url = fixture.node.url("0xS:echo");
    let verbose = ["call", &url, "--token", &fixture.token, "-v", "--data", "hi"];
    let rows =
        [(&verbose[..], 0), (&["verify", "/nowhere"], 2), (&["call", "cmtp://127.0.0.1:9"], 2)];
    for (arguments, exit) in rows {
        let mut command = fixture.home.command();
        command.args(arguments).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut call = command.spawn().unwrap();
        drop(call.stderr.take());
        assert_eq!(call.wait().unwrap().code(), Some(exit), "{arguments:?}");
    }
}

#[tokio::test]
async fn request_for_an_unknown_journal_mode_is_journalled_normally() {
    // [RCP-3] [JRN-3]
    let node = Node::start("");
    let (wire, key) = (Wire::connect(&node).await, SigningKey::from_seed(&[1; 32]).unwrap());
    let origin = wire.origin(&key, "0xS:echo").with_public(Field::octet(FieldIndex::JOURNAL, 7));
    let token = Forge::new(&node, key.public()).token();
    let answer = wire.exchange(&[wire.auth(&token, &key)], &signed(origin, &key)).await.answer();
    assert_eq!(answer.status(), Status::NOT_IMPLEMENTED);
    let receipt = answer.replay.message.seal.receipt.clone().unwrap();
    assert_eq!(receipt.statement.mode, JournalMode::WAL);
}

#[test]
fn not_found_and_forbidden_errors_suggest_spellings() {
    let fixture = start("[names]\n\"HelloWorld.mcom\" = \"0xS:echo\"\n");
    let (exit, _, said) = call(&fixture, "helloworld.mcom", &[]);
    let meant = "did you mean 0xR:HelloWorld.mcom?";
    assert!(exit == 1 && said.contains("404") && said.contains(meant), "{said}");
    call(&fixture, "0xSW:0x001:color", &["--data", "blue"]);
    let (exit, _, said) = call(&fixture, "0xS:0x001:color/", &[]);
    assert!(exit == 1 && said.contains("404") && said.contains("a trailing slash"), "{said}");

    // [POL-1] A missing target is reported as missing, with a similar target as a suggestion.
    let home = Home::new();
    assert_eq!(run(&home, &["login", &format!("cmtp://{}", fixture.node.address), "--yes"]).0, 0);
    let (exit, _, said) = run(&home, &["call", &fixture.node.url("echo")]);
    assert!(exit == 1 && said.contains("404") && said.contains("did you mean 0xS:echo?"), "{said}");
    let (exit, _, said) = run(&home, &["call", &fixture.node.url("0xS:nothere")]);
    assert!(exit == 1 && said.contains("404") && said.contains("cmtp ls URL"), "{said}");
    assert!(!said.contains("cmtpd grant"), "{said}");
}

/// Tokens that expire before a stream of 120 ticks finishes. Clients renew at half the lifetime,
/// which leaves a busy machine five seconds.
const SHORT_TOKENS: &str = "[session]\ntoken-seconds = 10\n";
