//! Conventions that hold for every `cmtp` command: the default node in `CMTP_URL`, and `--json`.

mod input;
mod links;
mod writes;

use std::fs;
use std::io::{self, BufRead, BufReader, Write};
use std::net::TcpListener;
use std::process::{Command, Output};
use std::thread;

use cmtp_tests::help::{Help, all_help, commands};
use cmtp_tests::modules::module;
use cmtp_tests::{CONTRACT_PRIORITY, Home, Node, OutputExt};
use serde_json::{Value, json};

/// Commands without `--json`, and why.
const WITHOUT_JSON: [(&str, &str); 5] = [
    ("man", "prints a manual page"),
    ("completions", "prints a shell script"),
    ("door", "is a server"),
    ("jetstream export", "runs until it is stopped, and prints no result"),
    ("jetstream import", "runs until it is stopped, and prints no result"),
];

/// A node, and a user who has a token for it. Commands run in the user's home directory.
struct User {
    node: Node,
    home: Home,
    token: String,
}

impl User {
    fn new() -> Self {
        Self::with_config("")
    }

    fn with_config(config: &str) -> Self {
        Self::on(Node::start(config))
    }

    fn on(node: Node) -> Self {
        let home = Home::new();
        let patterns = ["0xS:**", "0xE:**", "0xR:**", "0xA:**", "0xA:code:**"];
        let scope = patterns.map(|pattern| ["--read", pattern, "--write", pattern]);
        let token = node.grant(&home.did, scope.as_flattened());
        Self { node, home, token }
    }

    /// Runs `cmtp LINE` with `CMTP_URL` set to `default`.
    fn run_with(&self, default: &str, line: &str) -> Output {
        self.command(line).env("CMTP_URL", default).output().unwrap()
    }

    /// Returns `cmtp LINE`, with the node as the default.
    fn command(&self, line: &str) -> Command {
        let mut command = self.home.command();
        command.current_dir(self.home.file("")).args(line.split(' '));
        command.env("CMTP_URL", self.node.url("")).env("CMTP_TOKEN", &self.token);
        command
    }

    /// Runs `cmtp LINE` with the node as the default.
    fn run(&self, line: &str) -> Output {
        self.run_with(&format!("cmtp://{}", self.node.address), line)
    }

    /// Runs `cmtp LINE --json`, which must succeed and print exactly one JSON document.
    #[track_caller]
    fn json(&self, line: &str) -> Value {
        self.run(&format!("{line} --json")).succeeded().json()
    }
}

/// Returns the standard error of a command that must exit with `code` and print no result.
#[track_caller]
fn error(output: &Output, code: i32) -> String {
    assert_eq!((output.status.code(), output.stdout.len()), (Some(code), 0), "{output:?}");
    output.err()
}

#[test]
fn every_command_has_json_or_a_reason() {
    let mut without = Vec::new();
    for Help { path, text } in all_help("cmtp") {
        let has_json = text.lines().any(|line| line.trim() == "--json");
        if !has_json && commands(&text).is_empty() {
            without.push(path.join(" "));
        }
    }
    let mut exempt = WITHOUT_JSON.map(|(command, _reason)| command);
    without.sort();
    exempt.sort_unstable();
    assert_eq!(without, exempt);
}

#[test]
fn default_node_completes_bare_targets_and_missing_urls() {
    let user = User::new();
    assert_eq!(user.run("call 0xS:echo --data hi").stdout, b"hi");
    for key in ["0x001:color", "config:color", "users:ada@example.org", "0xS:files:a/b"] {
        assert_eq!(user.json(&format!("put {key} blue"))["version"], 1, "{key}");
        assert_eq!(user.json(&format!("get {}", user.node.url(key)))["value"], "blue", "{key}");
    }
    assert_eq!(user.json("name register shop.mcom 0xS:0x001:color")["name"], "shop.mcom");
    assert_eq!(user.run("call shop.mcom").stdout, b"blue");
    assert_eq!(user.json("name list")["names"][0]["name"], "shop.mcom");
    assert_eq!(user.json("contract list"), json!([]));
    assert!(user.json("ls")[0]["target"].is_string());

    let session = user.json("login --yes --token=");
    assert_eq!(session["node"], user.node.did);
    // `sessions` without a URL still lists the local sessions, and never reads the variable.
    assert_eq!(user.run_with("?", "sessions --json").succeeded().json()["over"], false);
    assert_eq!(user.json("logout --token=")["grant"], session["grant"]);
}

#[test]
fn default_did_pins_its_address_unless_another_is_given() {
    let user = User::new();
    let wrong_did = format!("cmtp://{}@{}", user.home.did, user.node.address);
    for argument in ["0xS:echo", &user.node.url("0xS:echo")] {
        let output = user.run_with(&wrong_did, &format!("call {argument}"));
        assert!(error(&output, 3).contains("CMTP_URL"));
    }
    let with_did = format!("cmtp://{}@{}/0xS:echo", user.node.did, user.node.address);
    let pinned = format!("0xS:echo --pin {}", user.node.did);
    let without_scheme = format!("{}/0xS:echo", user.node.address);
    let other_node = format!("cmtp://{}@127.0.0.1:1", user.home.did);
    for (default, argument) in
        [(&wrong_did, with_did), (&wrong_did, pinned), (&other_node, without_scheme)]
    {
        let output = user.run_with(default, &format!("call {argument} --data hi"));
        assert_eq!(output.stdout, b"hi", "{output:?}");
    }
    let output = user.run_with("?", &format!("call {} --data hi", user.node.url("0xS:echo")));
    assert_eq!(output.stdout, b"hi", "{output:?}");
}

#[test]
fn target_that_parses_as_host_and_port_goes_to_the_default_node() {
    let user = User::new();
    assert!(user.run("put 0x001:2024/report done").status.success());
    assert_eq!(user.run("get 0x001:2024/report").stdout, b"done");
}

#[test]
fn mistyped_url_never_reaches_the_default_node() {
    let user = User::new();
    let address = &user.node.address;
    for argument in [
        &format!("ftp://{address}/0xS:echo"),
        &format!("cmtp:/{address}/0xS:echo"),
        &format!("cmtp:{address}"),
        &format!("cmtp://{address}"),
        &format!("{address}:0xS:echo"),
        &format!("{}@{address}", user.node.did),
        address,
        "127.0.0.1:99999/0xS:echo",
        "localhost",
        "[::1]:4433",
        "/0xS:echo",
    ] {
        let line = format!("call {argument}");
        let message = error(&user.run(&line), 2);
        assert_eq!(message, error(&user.run_with("", &line), 2));
        assert!(!message.contains("CMTP_URL"), "{message}");
    }
}

#[test]
fn missing_or_invalid_default_node_is_named() {
    let user = User::new();
    for line in ["get 0x001:color", "ls", "door"] {
        let message = error(&user.run_with("", line), 2);
        assert!(
            message.contains("cmtp://127.0.0.1") && message.contains("set CMTP_URL"),
            "{message}"
        );
        for value in ["http://127.0.0.1", "cmtp://127.0.0.1:0", &user.node.url("0xS:echo")] {
            let message = error(&user.run_with(value, line), 2);
            assert!(message.contains(&format!("invalid CMTP_URL {value:?}")), "{message}");
        }
    }
}

#[test]
fn inspect_reports_malformed_known_nodes_as_a_usage_error() {
    let user = User::new();
    user.json("call 0xS:echo --data hi --save hi.cmtp");
    fs::write(user.home.file("known_nodes"), "malformed\n").unwrap();
    let message = error(&user.run("inspect hi.cmtp --json"), 2);
    assert!(message.contains("known_nodes, line 1"), "{message}");
    let pinned = user.json(&format!("inspect hi.cmtp --pin {}", user.node.did));
    assert_eq!(pinned["verdict"], "authentic");
}

#[test]
fn wrong_did_in_a_url_suggests_a_url_that_works() {
    let user = User::new();
    let url = format!("cmtp://{}@{}/0xS:echo", user.home.did, user.node.address);
    let message = error(&user.run(&format!("call {url}")), 3);
    assert!(!message.contains("--pin"), "{message}");
    let suggested = message.split_whitespace().last().unwrap();
    assert_eq!(user.run(&format!("call {suggested} --data hi")).stdout, b"hi", "{message}");
}

/// Starts an HTTP service that responds to every request with `ok`. Returns its URL.
fn http_service() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            lines.take_while(|line| !line.is_empty()).for_each(drop);
            let response = b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\nconnection: close\r\n\r\nok";
            // Read the body too, because closing with unread data resets the connection.
            let _closed =
                stream.write_all(response).and_then(|()| io::copy(&mut stream, &mut io::sink()));
        }
    });
    url
}

#[test]
fn pub_and_sub_report_a_channel_that_is_routed_to_a_service() {
    let url = http_service();
    let route = |opcode| format!("[[route]]\ntarget = \"{opcode}:orders\"\nto = \"{url}\"\n");
    let user = User::with_config(&["0xE", "0xEW"].map(route).concat());
    let message = error(&user.run("pub orders new"), 0);
    assert!(message.contains("was delivered, but a service responded"), "{message}");
    assert_eq!(user.json("pub orders new"), json!({ "sequence": null }));
    let message = error(&user.run("sub orders"), 2);
    assert!(message.contains("a service responded instead of the event store"), "{message}");
}

#[test]
fn writes_print_json() {
    let user = User::new();
    assert_eq!(user.json("put 0x001:a x"), json!({ "target": "0xS:0x001:a", "version": 1 }));
    error(&user.run("put 0x001:a y --if-absent --json"), 1);
    assert_eq!(user.json("del 0x001:a"), json!({ "target": "0xS:0x001:a", "version": 2 }));
    fs::write(user.home.file("lines"), "put b x\nput c y\n").unwrap();
    assert_eq!(user.json("batch 0x001 lines")[1], json!({ "target": "0xS:0x001:c", "version": 1 }));

    assert_eq!(user.json("pub orders x --concurrency 2"), json!({ "sequence": 1 }));
    assert_eq!(user.json("pub orders y --concurrency 2"), json!({ "sequence": 2 }));
    assert_eq!(user.json("group seek orders billing 1")["created"], true);
    assert_eq!(user.json("sub orders --group billing --count 1 --concurrency 1")["data"], "x");
    assert_eq!(user.json("group retry orders billing 1")["not_dead"], json!([1]));
    assert_eq!(user.json("group drop orders billing 2")["events"], json!([2]));
    assert_eq!(user.json("group remove orders billing")["removed"], true);
}

#[test]
fn evidence_commands_print_json() {
    let user = User::new();
    user.json("call 0xS:echo --data hi --save hi.cmtp");
    assert_eq!(user.json("prove hi.cmtp")["verdict"], "authentic");
    assert_eq!(user.json("audit replay hi.cmtp")["verdict"], "authentic");
    let copy = user.json("disclose hi.cmtp -o copy.cmtp");
    assert_eq!((&copy["file"], &copy["disclosed"]), (&json!("copy.cmtp"), &json!(0)));

    let export = user.json(&format!("audit export {} archive", user.node.data().display()));
    assert!(export["logged"].as_u64().unwrap() > 0, "{export}");
    user.json("audit verify archive --log-only");
    error(&user.run("audit accept"), 2);
    let accepted = user.json(&format!("audit accept {}", user.node.did));
    assert_eq!(accepted["node"], user.node.did);
    assert!(fs::exists(accepted["logs"][0]["evidence"].as_str().unwrap()).unwrap());
}

#[test]
fn identity_commands_print_json() {
    let user = User::new();
    let work = user.json("id persona add work");
    assert_eq!(work["did"], user.json("id show work")["did"]);
    assert_eq!(user.json("id persona default work"), work);
    assert_eq!(user.json("id backup")["words"].as_array().unwrap().len(), 24);
    assert_eq!(user.json("id passphrase --no-passphrase")["encrypted"], false);
    assert_eq!(user.json("id unlock")["encrypted"], false);
    assert_eq!(user.json("id lock")["unlocked"], false);
    // The default node gets no revocation: only `--at` sends one.
    let revoked = user.json("id revoke work --file work.revocation");
    assert_eq!((&revoked["did"], &revoked["nodes"]), (&work["did"], &json!([])));

    assert_eq!(user.json("id export work -o work.persona")["file"], "work.persona");
    assert_eq!(user.json("id new --force")["personas"][0]["name"], "main");
    assert_eq!(user.json("id import work.persona"), work);
}

#[test]
fn contract_commands_print_json() {
    let user = User::on(Node::start_wrapped("", &CONTRACT_PRIORITY));
    assert_eq!(user.json("contract new greeter")["source"], "greeter/contract.ts");

    fs::write(user.home.file("empty.wasm"), module("", "")).unwrap();
    let calls = "ada instantiate {}\nada query {\"count\":[]} => 7\n";
    fs::write(user.home.file("calls.txt"), calls).unwrap();
    let tested = user.run("contract test empty.wasm --json").exited(1).json();
    let failure = json!({ "line": 2, "expected": "7", "actual": "" });
    assert_eq!(tested, json!({ "passed": 1, "failed": 1, "failures": [failure] }));

    assert_eq!(user.json("contract deploy empty empty.wasm")["name"], "empty");
    assert_eq!(user.json("contract list"), json!(["empty"]));
    assert_eq!(user.json("contract call empty greet")["data"], "");
    assert_eq!(user.json("contract query empty count"), json!({ "status": 200, "data": "" }));
}
