//! Text files as editors save them, and the lines of a batch.

use std::fs::{self, File};
use std::process::{Command, Output};

use cmtp_tests::{Fixture, OutputExt, binary};

fn cmtp(fixture: &Fixture, command: &str, target: &str, more: &[&str], input: &[u8]) -> Output {
    let path = fixture.home.file("input");
    fs::write(&path, input).unwrap();
    fixture.command(command, target, more).stdin(File::open(path).unwrap()).output().unwrap()
}

fn get(fixture: &Fixture, key: &str) -> String {
    cmtp(fixture, "get", key, &[], b"").out()
}

/// Returns each form of `text`, with its name and the cause for which it is rejected.
fn saved_forms(text: &str) -> Vec<(&'static str, Vec<u8>, Option<&'static str>)> {
    let crlf = text.replace('\n', "\r\n");
    let marked = format!("\u{feff}{crlf}");
    let utf16 =
        |text: &str, order: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(order).collect();
    let utf32 = marked.chars().flat_map(|it| u32::from(it).to_le_bytes()).collect();
    let (nul, cr) = (Some("line 1: has a NUL byte"), Some("line 1: has a carriage return"));
    vec![
        ("UTF-8", text.into(), None),
        ("no final newline", text.trim_end_matches('\n').into(), None),
        ("CRLF", crlf.clone().into(), None),
        ("mixed endings", text.replacen('\n', "\r\n", 1).into(), None),
        ("UTF-8 with a mark", marked.clone().into(), None),
        ("UTF-16LE", utf16(&marked, u16::to_le_bytes), None),
        ("UTF-16BE", utf16(&marked, u16::to_be_bytes), None),
        ("unmarked LE", utf16(&crlf, u16::to_le_bytes), nul),
        ("unmarked BE", utf16(&crlf, u16::to_be_bytes), nul),
        ("UTF-32", utf32, nul),
        ("NUL", text.replacen('\n', "\0\n", 1).into(), nul),
        ("CR", text.replace('\n', "\r").into(), cr),
        ("one CR", text.replacen('\n', "\r ", 1).into(), cr),
        ("Latin-1", text.chars().map(|it| it as u8).collect(), Some("line 1: not UTF-8")),
    ]
}

#[test]
fn each_saved_form_is_read_correctly_or_rejected_with_its_cause() {
    let fixture = Fixture::start("");
    let cmtpd = |arguments: &[&str], name: &str, file: &[u8]| {
        fs::write(fixture.home.file(name), file).unwrap();
        let mut command = Command::new(binary("cmtpd"));
        command.args(arguments).current_dir(fixture.home.file("")).env("CMTPD_DATA", "data");
        command.output().unwrap()
    };
    let configuration = |_: &str, file: &[u8]| cmtpd(&["check-config", "a.toml"], "a.toml", file);
    let policy = |_: &str, file: &[u8]| cmtpd(&["policy", "check", "."], "a.cedar", file);
    let batch = |name: &str, file: &[u8]| {
        let parent = format!("0x001:{name}");
        let written = cmtp(&fixture, "batch", &parent, &[], file);
        if !written.status.success() {
            return written;
        }
        assert_eq!(get(&fixture, &format!("{parent}:order")), "{\"qty\": 5}");
        cmtp(&fixture, "get", &format!("{parent}:name"), &[], b"")
    };
    let events = |name: &str, file: &[u8]| {
        let published = cmtp(&fixture, "pub", name, &["--lines"], file);
        if !published.status.success() {
            return published;
        }
        assert_eq!(published.out(), "1\n2\n");
        cmtp(&fixture, "sub", name, &["--from", "1", "--count", "2"], b"")
    };
    let readers: [(Reader<'_>, &str, &str); 4] = [
        (&configuration, "[names] # Zoë\nzoe = \"0xS:Zoë\"\n", "zoe = \"0xS:Zoë\"\n"),
        (&policy, "// Zoë\n@id(\"all\") permit (principal, action, resource);\n", "\n  all\n"),
        (&batch, "put name 'Zoë M'\n{\"key\": \"order\", \"value\": {\"qty\": 5}}\n", "Zoë M"),
        (&events, " Zoë \n\na\tb\t\t\n", " Zoë \na\tb\t\t\n"),
    ];
    for (read, text, expected) in readers {
        for (index, (form, file, cause)) in saved_forms(text).into_iter().enumerate() {
            // [POL-7] The digest covers the bytes of a file, so a policy is not converted.
            let is_wide_policy = text.contains("permit") && form.starts_with("UTF-16");
            let output = read(&format!("form{index}"), &file);
            let is_right = match cause.or(is_wide_policy.then_some("must be in UTF-8")) {
                None => output.status.success() && output.out().contains(expected),
                Some(cause) => {
                    !output.status.success()
                        && output.out().is_empty()
                        && output.err().contains(cause)
                }
            };
            assert!(is_right, "{text:?} as {form}: {output:?}");
        }
    }
}

/// Takes an unused name and a file. Returns the output that shows its content, or the error.
type Reader<'a> = &'a dyn Fn(&str, &[u8]) -> Output;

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
fn publishing_stops_at_a_line_that_is_not_text() {
    let fixture = Fixture::start("");
    let output = cmtp(&fixture, "pub", "rows", &["--lines"], b"ok\ncaf\xe9\nlater\n");
    assert!(!output.status.success() && output.err().contains("line 2: not UTF-8"), "{output:?}");
    assert_eq!(output.out(), "1\n");
}
