//! Files of lines for `cmtp batch` and `cmtp pub --lines`, as editors save them.

use std::fs::{self, File};
use std::process::Output;

use cmtp_tests::{Fixture, OutputExt};
use serde_json::Value;

fn cmtp(fixture: &Fixture, command: &str, target: &str, more: &[&str], input: &[u8]) -> Output {
    let path = fixture.home.file("input");
    fs::write(&path, input).unwrap();
    fixture.command(command, target, more).stdin(File::open(path).unwrap()).output().unwrap()
}

fn get(fixture: &Fixture, key: &str) -> String {
    cmtp(fixture, "get", key, &[], b"").out()
}

/// Returns `text` with a byte-order mark and CRLF, as UTF-16, and with CR.
fn saved_forms(text: &str) -> [Vec<u8>; 3] {
    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let wide = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    [windows.into_bytes(), wide, text.replace('\n', "\r").into_bytes()]
}

#[test]
fn a_batch_is_read_in_each_form() {
    let fixture = Fixture::start("");
    let lines = "put name 'Zoë M'\n{\"key\": \"order\", \"value\": {\"qty\": 5}}\n";
    for (index, file) in saved_forms(lines).iter().enumerate() {
        let output = cmtp(&fixture, "batch", &format!("0x001:{index}"), &[], file);
        assert!(output.status.success() && !output.err().contains("warning"), "{output:?}");
        assert_eq!(get(&fixture, &format!("0x001:{index}:name")), "Zoë M");
        assert_eq!(get(&fixture, &format!("0x001:{index}:order")), "{\"qty\": 5}");
    }
}

#[test]
fn a_batch_names_the_line_and_the_fix_if_a_value_is_changed_or_rejected() {
    let fixture = Fixture::start("");
    for (line, code, says) in [
        (&br#"put a {"n":5}"#[..], 0, "into {n:5}; quote the value"),
        (br"put a D:\data", 0, "into D:data; quote the value"),
        (b"put a Room #4", 0, "#4 is skipped as a comment; quote the value"),
        (b"put a #00ff00", 2, "# starts a comment; quote the value"),
        (b"put a dark red", 2, "quote the value"),
        (b"put a D'Arcy", 2, "apostrophe"),
        (b"put a caf\xe9", 2, "save it as UTF-8"),
    ] {
        let output = cmtp(&fixture, "batch", "0x001", &[], &[b"put b x\n", line].concat());
        let said = output.err();
        assert_eq!(output.status.code(), Some(code), "{said}");
        assert!(said.contains("line 2: ") && said.contains(says), "{said}");
    }
}

#[test]
fn published_lines_lose_only_their_line_ending() {
    let fixture = Fixture::start("");
    for (index, file) in saved_forms("a\tb\t\t\n\n Zoë \n").iter().enumerate() {
        let channel = format!("rows{index}");
        assert_eq!(cmtp(&fixture, "pub", &channel, &["--lines"], file).out(), "1\n2\n");
        let events =
            cmtp(&fixture, "sub", &channel, &["--from", "1", "--count", "2", "--json"], b"");
        let data = |line: &str| serde_json::from_str::<Value>(line).unwrap()["data"].clone();
        let events: Vec<_> = events.out().lines().map(data).collect();
        assert_eq!(events, ["a\tb\t\t", " Zoë "]);
    }
    let output = cmtp(&fixture, "pub", "legacy", &["--lines"], b"ok\ncaf\xe9\n");
    assert_eq!(output.out(), "1\n2\n");
    assert!(output.err().contains("line 2 is published as binary data"), "{output:?}");
}
