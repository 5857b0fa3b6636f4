//! Output of `cmtp sub`, `watch` and `list` to pipes and terminals.

use std::fs;

use cmtp_tests::{Fixture, OutputExt, binary, python};
use serde_json::Value;

use super::program::Program;

/// Words are separated by `|`, and `~` is the node's URL.
fn arguments(fixture: &Fixture, line: &str) -> Vec<String> {
    let line = format!("{line}|--token|{}", fixture.token).replace('~', &fixture.node.url(""));
    line.split('|').map(str::to_owned).collect()
}

fn piped(fixture: &Fixture, line: &str) -> String {
    fixture.home.cmtp(arguments(fixture, line)).succeeded().out()
}

fn on_a_terminal(fixture: &Fixture, line: &str) -> String {
    let mut command = python();
    command.args(["-c", "import pty, sys; pty.spawn(sys.argv[1:])"]).arg(binary("cmtp"));
    command.args(arguments(fixture, line)).env("CMTP_HOME", fixture.home.file(""));
    command.output().unwrap().out()
}

#[test]
fn a_pipe_gets_text_unchanged_and_a_terminal_no_controls() {
    let fixture = Fixture::start("");
    let text = "नमस्ते\t{\"a\":\"\u{2764}\u{fe0f}\\n\"}\u{200c}\u{1b}[2J ";
    piped(&fixture, &format!("pub|~news|{text}"));
    piped(&fixture, "pub|~news|two\r\nlines");
    piped(&fixture, &format!("put|~0x001:e\u{301}\u{200c}|{text}"));
    let (sub, watch) = ("sub|~news|--from|1|--count|2", "watch|~0x001|--count|0");
    assert_eq!(piped(&fixture, sub), format!("{text}\ntwo\\r\\nlines\n"));
    let put = format!("put 0xS:0x001:e\u{301}\u{200c}  version 1  {text}\ncaught-up\n");
    assert_eq!(piped(&fixture, watch), put);
    assert!(piped(&fixture, "list|~0x001").starts_with("0xS:0x001:e\u{301}\u{200c}  version 1"));
    for line in [sub, watch] {
        let shown = on_a_terminal(&fixture, line);
        let escaped = "नमस्ते\\t{\"a\":\"\u{2764}\u{fe0f}\\n\"}\\u{200c}\\u{1b}[2J ";
        assert!(shown.contains(escaped), "{shown:?}");
    }
    assert!(on_a_terminal(&fixture, "list|~0x001").contains("e\u{301}\\u{200c}"));
}

#[test]
fn the_audit_stream_is_no_channel() {
    let fixture = Fixture::start("");
    for line in ["sub|~0xE:audit", "sub|~audit|--from|1"] {
        let output = fixture.home.cmtp(arguments(&fixture, line));
        let error = output.err();
        assert_eq!(output.status.code(), Some(2), "{error}");
        assert!(error.contains("follow it with `cmtp call URL/0xE:audit`"), "{error}");
    }
}

#[test]
fn an_idle_follower_exits_when_its_output_is_closed() {
    let fixture = Fixture::start("");
    piped(&fixture, "pub|~news|first");
    for (line, first) in [("sub|~news|--from|1", "first"), ("watch|~0x001", "caught-up")] {
        let mut follower = Program::start(fixture.home.command().args(arguments(&fixture, line)));
        assert_eq!(follower.line(), first);
        follower.close_output();
        let said = "cmtp: stopped because standard output was closed\n".to_owned();
        assert_eq!(follower.wait(), (Some(0), said));
    }
}

#[test]
fn a_list_is_printed_page_by_page() {
    let fixture = Fixture::start("");
    assert_eq!(piped(&fixture, "list|~0x001|--json"), "[]\n");
    let batch = fixture.home.file("batch");
    // A page ends after 2,000 keys of this length.
    let long = format!(":{}", "x".repeat(62)).repeat(15);
    for keys in [0..1000, 1000..2000, 2000..2100] {
        fs::write(
            &batch,
            Vec::from_iter(keys.map(|key| format!("put {key:04}{long} x\n"))).concat(),
        )
        .unwrap();
        piped(&fixture, &format!("batch|~0x001|{}", batch.display()));
    }
    let text = piped(&fixture, "list|~0x001|--json");
    let rows: Value = serde_json::from_str(&text).unwrap();
    assert_eq!(
        (rows[2099]["target"].as_str(), &rows[2100]),
        (Some(format!("0xS:0x001:2099{long}").as_str()), &Value::Null)
    );
    assert_eq!(text, format!("{rows:#}\n"));
    // The first page is larger than a pipe's buffer, so the second is not requested yet and has a key that is written now.
    let mut list =
        Program::start(fixture.home.command().args(arguments(&fixture, "list|~0x001|--json")));
    assert_eq!(list.line(), "[");
    piped(&fixture, "put|~0x001:late|x");
    while !list.line().contains("0xS:0x001:late") {}
}
