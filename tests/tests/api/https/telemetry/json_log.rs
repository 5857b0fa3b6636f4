//! With `--log json`, every line of both streams is JSON.

use std::fs::{self, File};
use std::net::TcpListener;
use std::process::Command;

use cmtp_tests::shared_door::DoorState;
use cmtp_tests::witness::until;
use cmtp_tests::{Home, Node, OutputExt, Running, binary, reserve_port};
use serde_json::Value;

use super::json_lines;
use crate::api::scene::SHOP;

fn serve(home: &Home) -> Command {
    let mut command = Command::new(binary("cmtpd"));
    command.args(["serve", "--log", "json", "--listen", "127.0.0.1:0", "--data"]);
    command.arg(home.file("data"));
    command
}

/// Runs a server until it listens, stops it, and returns the lines of both of its streams.
fn lines_of(command: &mut Command, home: &Home) -> Vec<Value> {
    let path = home.file("output");
    let output = File::options().create(true).append(true).open(&path).unwrap();
    let mut server = Running::start(command.stdout(output.try_clone().unwrap()).stderr(output));
    let read = || fs::read_to_string(&path).unwrap();
    until("it listens", || read().contains(" listens on ").then_some(()));
    assert!(server.interrupt().success(), "{}", read());
    json_lines(&read())
}

#[track_caller]
fn assert_line(lines: &[Value], level: &str, text: &str) {
    let has_text = |it: &&Value| it["fields"]["message"].as_str().unwrap().contains(text);
    let line = lines.iter().find(has_text).unwrap_or_else(|| panic!("{text}: {lines:#?}"));
    assert_eq!(line["level"], level, "{line}");
}

#[test]
fn a_nodes_notes_are_json() {
    let home = Home::empty();
    let host = format!("localhost:{}", reserve_port());
    let mut command = serve(&home);
    command.args(["--api", "shop=http://127.0.0.1:1", "--https", &host]).env("RUST_LOG", "info");
    let lines = lines_of(&mut command, &home);
    for text in ["serving shop", "create an API key", "trust the certificate", "cmtpd listens on"] {
        assert_line(&lines, "INFO", text);
    }
}

#[test]
fn a_doors_notes_are_json() {
    let home = Home::empty();
    let node = Node::start(&SHOP.replace("UPSTREAM", "http://127.0.0.1:1"));
    let state = DoorState::new("shop");
    // With --node, the door prints its policy, which has several lines.
    let url = format!("cmtp://{}", node.address);
    let mut command = state.command(&["--log", "json", "--plain", "--listen", "127.0.0.1:0"]);
    command.args(["--node", &url, "--pin", &node.did]).arg("--data").arg(home.file("none"));
    let lines = lines_of(&mut command, &home);
    for text in ["creating a door", "@door(\"shop\")", "create an API key", "listens on http://"] {
        assert_line(&lines, "INFO", text);
    }
}

#[test]
fn fatal_errors_and_panics_are_json_with_any_filter() {
    let home = Home::empty();
    let port = TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = port.local_addr().unwrap().to_string();
    let config = home.file("cmtpd.toml");
    fs::write(&config, "acess-log = true").unwrap();
    let fails = |command: &mut Command, code: i32, text: &str| {
        let output = command.output().unwrap();
        assert_line(&json_lines(&output.exited(code).both()), "ERROR", text);
    };
    // These fail before the log has started.
    fails(serve(&home).env("RUST_LOG", "off").arg("--config").arg(&config), 1, "acess-log");
    fails(serve(&home).env("RUST_LOG", "a=b=c"), 1, "invalid filter");
    fails(serve(&home).env("RUST_LOG", "off").args(["--http", &taken]), 1, "can't serve HTTP");
    let state = DoorState::new("shop");
    let mut door = state.command(&["--log", "json", "--plain", "--listen", &taken]);
    fails(door.env("RUST_LOG", "off").arg("--data").arg(home.file("data")), 1, "can't listen");

    // OpenTelemetry's SDK panics if it can't allocate its queue.
    let mut panicking = serve(&home);
    panicking.env("RUST_LOG", "off").env("OTEL_EXPORTER_OTLP_ENDPOINT", format!("http://{taken}"));
    fails(panicking.env("OTEL_BSP_MAX_QUEUE_SIZE", (1_u64 << 62).to_string()), 101, "panicked");
}
