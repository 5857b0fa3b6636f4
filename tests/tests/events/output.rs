//! Output of `cmtp sub`, `watch` and `list` to pipes and terminals.

use std::fs;

use cmtp_tests::{Home, Node, binary, python};
use serde_json::Value;

use super::ALL;
use super::program::Program;

struct Scene {
    node: Node,
    home: Home,
    token: String,
}

impl Scene {
    fn new() -> Self {
        let (node, home) = (Node::start(""), Home::new());
        Self { token: node.grant(&home.did, &ALL), node, home }
    }

    /// Words are separated by `|`, and `~` is the node's URL.
    fn arguments(&self, line: &str) -> Vec<String> {
        let line = format!("{line}|--token|{}", self.token).replace('~', &self.node.url(""));
        line.split('|').map(str::to_owned).collect()
    }

    fn piped(&self, line: &str) -> String {
        let output = self.home.cmtp(self.arguments(line));
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn on_a_terminal(&self, line: &str) -> String {
        let mut command = python();
        command.args(["-c", "import pty, sys; pty.spawn(sys.argv[1:])"]).arg(binary("cmtp"));
        command.args(self.arguments(line)).env("CMTP_HOME", self.home.file(""));
        String::from_utf8(command.output().unwrap().stdout).unwrap()
    }
}

#[test]
fn a_pipe_gets_text_unchanged_and_a_terminal_no_controls() {
    let scene = Scene::new();
    let text = "नमस्ते\t{\"a\":\"\u{2764}\u{fe0f}\\n\"}\u{200c}\u{1b}[2J ";
    scene.piped(&format!("pub|~news|{text}"));
    scene.piped("pub|~news|two\r\nlines");
    scene.piped(&format!("put|~0x001:e\u{301}\u{200c}|{text}"));
    let (sub, watch) = ("sub|~news|--from|1|--count|2", "watch|~0x001|--count|0");
    assert_eq!(scene.piped(sub), format!("{text}\ntwo\\r\\nlines\n"));
    let put = format!("put 0xS:0x001:e\u{301}\u{200c}  version 1  {text}\ncaught-up\n");
    assert_eq!(scene.piped(watch), put);
    assert!(scene.piped("list|~0x001").starts_with("0xS:0x001:e\u{301}\u{200c}  version 1"));
    for line in [sub, watch] {
        let shown = scene.on_a_terminal(line);
        let escaped = "नमस्ते\\t{\"a\":\"\u{2764}\u{fe0f}\\n\"}\\u{200c}\\u{1b}[2J ";
        assert!(shown.contains(escaped), "{shown:?}");
    }
    assert!(scene.on_a_terminal("list|~0x001").contains("e\u{301}\\u{200c}"));
}

#[test]
fn the_audit_stream_is_no_channel() {
    let scene = Scene::new();
    for line in ["sub|~0xE:audit", "sub|~audit|--from|1"] {
        let output = scene.home.cmtp(scene.arguments(line));
        let error = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{error}");
        assert!(error.contains("follow it with `cmtp call URL/0xE:audit`"), "{error}");
    }
}

#[test]
fn an_idle_follower_exits_when_its_output_is_closed() {
    let scene = Scene::new();
    scene.piped("pub|~news|first");
    for (line, first) in [("sub|~news|--from|1", "first"), ("watch|~0x001", "caught-up")] {
        let mut follower = Program::start(scene.home.command().args(scene.arguments(line)));
        assert_eq!(follower.line(), first);
        follower.close_output();
        let said = "cmtp: stopped because standard output was closed\n".to_owned();
        assert_eq!(follower.wait(), (Some(0), said));
    }
}

#[test]
fn a_list_is_printed_page_by_page() {
    let scene = Scene::new();
    assert_eq!(scene.piped("list|~0x001|--json"), "[]\n");
    let batch = scene.home.file("batch");
    for keys in [0..1000, 1000..1100] {
        fs::write(&batch, Vec::from_iter(keys.map(|key| format!("put {key:04} x\n"))).concat())
            .unwrap();
        scene.piped(&format!("batch|~0x001|{}", batch.display()));
    }
    let text = scene.piped("list|~0x001|--json");
    let rows: Value = serde_json::from_str(&text).unwrap();
    assert_eq!(
        (rows[1099]["target"].as_str(), &rows[1100]),
        (Some("0xS:0x001:1099"), &Value::Null)
    );
    assert_eq!(text, format!("{rows:#}\n"));
    // The first page is larger than a pipe's buffer, so the second is not requested yet and has a key that is written now.
    let mut list = Program::start(scene.home.command().args(scene.arguments("list|~0x001|--json")));
    assert_eq!(list.line(), "[");
    scene.piped("put|~0x001:late|x");
    while !list.line().contains("0xS:0x001:late") {}
}
