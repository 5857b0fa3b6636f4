//! Files of lines for `cmtp batch` and `cmtp pub --lines`, as editors save them.

use std::fs::{self, File};
use std::process::Output;

use cmtp_tests::{Home, Node};
use serde_json::Value;

use super::text;

struct Scene {
    node: Node,
    home: Home,
    token: String,
}

impl Scene {
    fn new() -> Self {
        let (node, home) = (Node::start(""), Home::new());
        let read = ["--scope", "0xS:**", "--scope", "0xE:**"];
        let token =
            node.grant(&home.did, &[read, ["--write", "0xS:**", "--write", "0xE:**"]].concat());
        Self { node, home, token }
    }

    fn cmtp(&self, command: &str, target: &str, more: &[&str], input: &[u8]) -> Output {
        let path = self.home.file("input");
        fs::write(&path, input).unwrap();
        let mut cmtp = self.home.command();
        cmtp.args([command, &self.node.url(target), "--token", &self.token]).args(more);
        cmtp.stdin(File::open(path).unwrap()).output().unwrap()
    }

    fn get(&self, key: &str) -> String {
        text(&self.cmtp("get", key, &[], b"").stdout)
    }
}

/// Returns `text` with a byte-order mark and CRLF, as UTF-16, and with CR.
fn saved_forms(text: &str) -> [Vec<u8>; 3] {
    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let wide = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    [windows.into_bytes(), wide, text.replace('\n', "\r").into_bytes()]
}

#[test]
fn a_batch_is_read_in_each_form() {
    let scene = Scene::new();
    let lines = "put name 'Zoë M'\n{\"key\": \"order\", \"value\": {\"qty\": 5}}\n";
    for (index, file) in saved_forms(lines).iter().enumerate() {
        let output = scene.cmtp("batch", &format!("0x001:{index}"), &[], file);
        assert!(output.status.success() && !text(&output.stderr).contains("warning"), "{output:?}");
        assert_eq!(scene.get(&format!("0x001:{index}:name")), "Zoë M");
        assert_eq!(scene.get(&format!("0x001:{index}:order")), "{\"qty\": 5}");
    }
}

#[test]
fn a_batch_names_the_line_and_the_fix_if_a_value_is_changed_or_rejected() {
    let scene = Scene::new();
    for (line, code, says) in [
        (&br#"put a {"n":5}"#[..], 0, "into {n:5}; quote the value"),
        (br"put a D:\data", 0, "into D:data; quote the value"),
        (b"put a Room #4", 0, "#4 is skipped as a comment; quote the value"),
        (b"put a #00ff00", 2, "# starts a comment; quote the value"),
        (b"put a dark red", 2, "quote the value"),
        (b"put a D'Arcy", 2, "apostrophe"),
        (b"put a caf\xe9", 2, "save it as UTF-8"),
    ] {
        let output = scene.cmtp("batch", "0x001", &[], &[b"put b x\n", line].concat());
        let said = text(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{said}");
        assert!(said.contains("line 2: ") && said.contains(says), "{said}");
    }
}

#[test]
fn published_lines_lose_only_their_line_ending() {
    let scene = Scene::new();
    for (index, file) in saved_forms("a\tb\t\t\n\n Zoë \n").iter().enumerate() {
        let channel = format!("rows{index}");
        assert_eq!(text(&scene.cmtp("pub", &channel, &["--lines"], file).stdout), "1\n2\n");
        let events = scene.cmtp("sub", &channel, &["--from", "1", "--count", "2", "--json"], b"");
        let data = |line: &str| serde_json::from_str::<Value>(line).unwrap()["data"].clone();
        let events: Vec<_> = text(&events.stdout).lines().map(data).collect();
        assert_eq!(events, ["a\tb\t\t", " Zoë "]);
    }
    let output = scene.cmtp("pub", "legacy", &["--lines"], b"ok\ncaf\xe9\n");
    assert_eq!(text(&output.stdout), "1\n2\n");
    assert!(text(&output.stderr).contains("line 2 is published as binary data"), "{output:?}");
}
