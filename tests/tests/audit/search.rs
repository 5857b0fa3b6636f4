//! `cmtp audit search` and `cmtp audit show`. `api/audit.rs` has the main test.

use std::fs;
use std::io::Write;
use std::process::Output;

use cmtp_codec::{Field, Salt};
use cmtp_spec::{FieldIndex, Status, Step};
use cmtp_tests::archive::{Archive, KEYS_HEADER, Maker, Plan};
use cmtp_tests::cluster::succeeds;
use cmtp_tests::{Home, Node, OutputExt, binary, python, stdout_of};
use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::Value;

use super::{DATA, arg, code};

/// Runs a command, and prints its lines of output, its seconds and its peak memory in KiB.
const MEASURE: &str = "
import resource, subprocess, sys, time
start = time.monotonic()
with subprocess.Popen(sys.argv[1:], stdout=subprocess.PIPE) as child:
    lines = sum(1 for _ in child.stdout)
print(lines, time.monotonic() - start, resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss)
sys.exit(child.returncode)
";

/// Runs `cmtp` in its home directory.
fn cmtp(home: &Home, line: &str) -> Output {
    home.command().current_dir(home.file("")).args(line.split(' ')).output().unwrap()
}

#[track_caller]
fn passes(home: &Home, line: &str) -> String {
    let output = cmtp(home, line);
    assert!(output.status.success(), "{line}: {output:?}");
    output.out()
}

#[track_caller]
fn says(home: &Home, line: &str, exit: i32, error: &str) {
    let output = cmtp(home, line);
    assert!(code(&output) == Some(exit) && output.err().contains(error), "{line}: {output:?}");
}

fn column(lines: &str, name: &str) -> Vec<Value> {
    lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()[name].take()).collect()
}

#[test]
fn state_writes_have_methods_and_erased_ones_are_not_overlooked() {
    let (node, home) = (Node::start(""), Home::new());
    succeeds(&node, &["member", "add", "ada", &home.did]);
    let rights = ["--read", "0xS:**", "--write", "0xS:0x001", "--write", "0xS:0x001:**"];
    let (token, url) = (node.grant(&home.did, &rights), node.url(""));
    fs::write(home.file("batch"), "del 7\nput 8 x\n").unwrap();
    for (line, exit) in [
        ("put ~0x001:7 blue", 0),
        ("get ~0x001:7", 0),
        ("batch ~0x001 batch", 0),
        ("del ~0x001:8", 0),
        ("put ~0x002:7 denied", 1),
    ] {
        says(&home, &format!("{line} --token {token}").replace('~', &url), exit, "");
    }
    let [search, show] = ["search", "show"].map(|it| format!("audit {it} {}", arg(node.data())));
    let found =
        |filters: &str, name| column(&passes(&home, &format!("{search} {filters} --json")), name);
    assert_eq!(found("--member ada", "method"), ["PUT", "GET", "BATCH", "DELETE", "PUT"]);
    assert_eq!(found("--target 0x001:7 --writes", "method"), ["PUT", "BATCH"]);
    assert_eq!(found("--target 0x001:7 --method DELETE", "method"), ["BATCH"]);
    assert_eq!(found("--target 0x001:8 --method DELETE", "method"), ["DELETE"]);
    assert_eq!(found("--member ada --status 4xx", "status"), [403]);
    let id = found("--method BATCH", "message_id")[0].as_str().unwrap().to_owned();
    for id in [&id[..], &id[24..]] {
        assert_eq!(found(&format!("--id {id}"), "method"), ["BATCH"]);
    }
    for (filters, hint) in [
        ("--member Ada", "pass --member ada"),
        ("--member ada --member grace", "no member was named grace"),
        ("--target 7", "the journal has 0xS:0x001:7"),
        ("--status 401", "gets 401 and is not journalled"),
        ("--target 0x001 --writes", "left out 2 requests below"),
    ] {
        says(&home, &format!("{search} {filters}"), 0, hint);
    }
    assert_eq!(cmtp(&home, &format!("{search} --member ada --target 0x001:7")).err(), "");
    for filters in ["--target 0x001:7 --status 500", "--target 0x001:7 --until 2020-01-01"] {
        assert_eq!(cmtp(&home, &format!("{search} {filters}")).err(), "cmtp: no request matches\n");
    }
    let [put, get, _, del, denied]: [Value; 5] = found("--member ada", "index").try_into().unwrap();
    // [STT-9] [QUI-17]
    says(&home, &format!("{show} {get} --body response"), 1, "recorded only its hash");
    let shown = passes(&home, &format!("{show} {denied} --save denied.cmtp"));
    assert!(shown.contains("rejected the request without reading it"), "{shown}");
    // [FRM-17]
    assert!(passes(&home, "verify denied.cmtp").contains("status 403"));

    succeeds(&node, &["erase", "--redact", &put.to_string(), "--yes"]);
    succeeds(&node, &["erase", "--forget", &del.to_string(), "--yes"]);
    assert_eq!(found("--member ada", "content"), ["redacted", "readable", "readable", "readable"]);
    says(&home, &format!("{search} --target 0x001:7"), 0, "skipped 2 erased or expired requests");
    says(&home, &format!("{search} --member ada"), 0, "skipped 1 erased or expired request");
    says(&home, &format!("{search} --text nobody"), 0, "no request matches");
    says(&home, &format!("{search} --target 0xE:news"), 0, "no request matches");
    let shown = passes(&home, &format!("{show} {put} {del} --json"));
    assert_eq!(column(&shown, "content"), ["redacted", "forgotten"]);
    assert_eq!(column(&shown, "verdict"), ["authentic".into(), Value::Null]);
    says(&home, &format!("{show} {put} --body request"), 1, "the message is redacted");
    says(&home, &format!("{show} {del} --save del.cmtp"), 1, "the message is forgotten");
    assert!(!home.file("del.cmtp").exists());
}

#[test]
fn a_callers_text_is_no_formula_and_no_escape_sequence() {
    let home = Home::empty();
    let mut maker = Maker::new(&home.file("data"), DATA);
    // An invalid path comes from the dispatch layer.
    for (path, query) in
        [("/", "a;-2;\"+3,=4"), ("=1+1", "a"), ("\t=1\r\n\x1b[2J", "a"), ("/", "\x1b[2J")]
    {
        let origin = maker.origin("0xSW:orders");
        let origin = origin.with_private(Salt([1; 16]), Field::new("http-path", path).unwrap());
        let origin = origin.with_private(Salt([3; 16]), Field::new("http-query", query).unwrap());
        let origin = origin.with_body(Salt([2; 16]), "\x1b[2J\nverdict  authentic");
        let subject = Field::bytes(FieldIndex::SUBJECT, format!("0xS:orders:** POST {path}"));
        let dispatch = maker.layer(Step::DISPATCH).with_public(subject);
        let serve = maker.layer(Step::SERVE).with_status(Status::OK);
        maker.outcome(origin, vec![maker.layer(Step::ADMIT), dispatch, serve], None);
    }
    maker.finish();
    let csv = passes(&home, "audit search data --csv");
    let lines: Vec<_> = csv.split_terminator("\r\n").collect();
    assert!(lines.len() == 5 && lines[0].starts_with("index,begin,time,status,"), "{csv}");
    let cells = ["/?a;'-2;\"\"'+3,=4", "'=1+1?a", r"\t=1\r\n\u{1b}[2J?a", r"/?\u{1b}[2J"];
    for (line, cell) in lines[1..].iter().zip(cells) {
        assert!(line.contains(&format!(",\"0xSW:orders\",,\"{cell}\",\"did:key:")), "{line}");
    }
    let shown = passes(&home, "audit show data 6");
    assert!(!shown.contains('\x1b') && !shown.contains("\nverdict  authentic"), "{shown}");
}

#[test]
fn a_body_that_cannot_be_decoded_comes_with_the_way_to_read_it() {
    let home = Home::empty();
    let mut maker = Maker::new(&home.file("data"), DATA);
    let field = Field::new("content-encoding", "gzip").unwrap();
    let origin = maker.origin("0xSW:orders").with_private(Salt([1; 16]), field);
    let origin = origin.with_body(Salt([2; 16]), vec![0x1f_u8, 0x8b]);
    let serve = maker.layer(Step::SERVE).with_status(Status::OK);
    maker.outcome(origin, vec![maker.layer(Step::ADMIT), serve], None);
    maker.finish();
    let shown = passes(&home, "audit show data 3");
    assert!(shown.contains("damaged or cut; write it out with --body request"), "{shown}");
}

#[test]
fn compression_bombs_take_bounded_memory_and_are_reported() {
    let home = Home::empty();
    let mut maker = Maker::new(&home.file("data"), DATA);
    let gzip = |bytes: &[u8]| {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(bytes).unwrap();
        encoder.finish().unwrap()
    };
    let members = gzip(&vec![0; 1 << 20]).repeat(100);
    // Each block repeats one byte 128 Ki times, in a window of 16 MiB.
    let zstd = [&b"\x28\xb5\x2f\xfd\0\x70"[..], &b"\x02\0\x10\0".repeat(100_000)].concat();
    for (coding, bomb) in [("gzip", members), ("zstd", zstd)] {
        let field = Field::new("content-encoding", coding).unwrap();
        let origin = maker.origin("0xSW:orders").with_private(Salt([1; 16]), field);
        let origin = origin.with_body(Salt([2; 16]), bomb);
        let serve = maker.layer(Step::SERVE).with_status(Status::OK);
        maker.outcome(origin, vec![maker.layer(Step::ADMIT), serve], None);
    }
    maker.finish();
    // The bombs have 100 MB and 10 GB.
    for (line, said) in [("search data --text Müller", "entries 3, 4: "), ("show data 3 4", "")] {
        let mut audit = python();
        audit.args(["-c", MEASURE]).arg(binary("cmtp")).arg("audit").args(line.split(' '));
        let output = audit.current_dir(home.file("")).env("CMTP_HOME", home.file("")).output();
        let output = output.unwrap();
        let peak = output.succeeded().out().split_whitespace().last().unwrap().parse::<u64>();
        assert!(peak.unwrap() < 256 << 10, "{line}: {output:?}");
        assert!(output.err().contains(said), "{line}: {output:?}");
    }
}

#[test]
fn a_search_confirms_no_secret_that_an_older_record_has_in_clear() {
    // [WHD-11]
    let home = Home::empty();
    let mut maker = Maker::new(&home.file("data"), DATA);
    let login = r#"{"user": "clerk", "access_token": "hunter2"}"#;
    for (coding, body) in [("identity", login.into()), ("gzip", cmtp_tests::http::gzip(login))] {
        let origin = maker.origin("0xSW:login");
        let serve = maker.layer(Step::SERVE).with_status(Status::OK);
        let serve = serve.with_public(Field::new("content-encoding", coding).unwrap());
        let layers = vec![maker.layer(Step::ADMIT), serve.with_body(Salt([2; 16]), body)];
        maker.outcome(origin, layers, None);
    }
    let query = Field::new("referer", "/login?password=hunter2").unwrap();
    let origin = maker.origin("0xSW:login").with_private(Salt([3; 16]), query);
    let serve = maker.layer(Step::SERVE).with_status(Status::OK);
    let layers =
        vec![maker.layer(Step::ADMIT), serve.with_body(Salt([2; 16]), "clerk sent hunter2")];
    maker.outcome(origin, layers, None);
    maker.finish();
    // With a filter for the sender, one core does the search.
    for filter in ["", " --caller z6Mk"] {
        for (text, calls) in [("clerk", 3), ("hunter2", 0), ("hunt", 0)] {
            let found = cmtp(&home, &format!("audit search data --json --text {text}{filter}"));
            assert_eq!(found.out().lines().count(), calls, "{text}{filter}: {found:?}");
        }
    }
}

#[test]
fn an_archive_that_is_shorter_than_its_checkpoint_fails_a_search() {
    let home = Home::empty();
    let plan = Plan { entries: 60, file_entries: 20, commit_entries: 5, is_archive: true };
    let archive = Archive::make(&home.file("a"), plan);
    passes(&home, "audit search a");
    let last = format!("{:020}.", archive.files.last().unwrap());
    for file in fs::read_dir(archive.folder.join("journal")).unwrap().map(Result::unwrap) {
        if file.file_name().to_str().unwrap().starts_with(&last) {
            fs::remove_file(file.path()).unwrap();
        }
    }
    says(&home, "audit search a", 4, &format!("of its {} entries", archive.entries));
}

#[test]
fn mistakes_and_damage_are_explained() {
    let home = Home::empty();
    let archive = Archive::make(&home.file("a"), Plan { entries: 60, is_archive: true, ..DATA });
    let keys = "a --keys a/record-keys";
    let rows = passes(&home, &format!("audit search {keys} --json"));
    let encrypted = passes(&home, "audit search a --json");
    assert_eq!(column(&encrypted, "index"), column(&rows, "index"));
    assert!(column(&encrypted, "content").iter().all(|it| it == "encrypted"), "{encrypted}");
    // Every message is authentic, whether a read, a write or a stream.
    let all: Vec<_> = (3..archive.entries).map(|it| it.to_string()).collect();
    let show = format!("audit show {keys} --json --pin");
    let shown = passes(&home, &format!("{show} {} {}", archive.node, all.join(" ")));
    assert_eq!(column(&shown, "index"), column(&rows, "index"));
    assert!(column(&shown, "verdict").iter().all(|it| it == "authentic"), "{shown}");
    says(&home, &format!("{show} {} 3", Home::new().did), 4, "invalid");

    for (line, error) in [
        ("search a --member ada", "pass --keys FILE"),
        ("search a --unsearched", "such as --text"),
        ("search a --target /v1/orders/7", "shop/v1/orders/7"),
        ("search a --target orders:**:7", "last element"),
        ("search a --since 03/01/2026", "2026-12-24"),
        ("search a --since 2026-03-01 --until 2026-03-01", "pass the next day"),
        ("search a --status 599-400", "pass 400-599"),
        ("search a --target shop/orders?page=2", "have a query"),
        ("search a/record-keys", "unpack it first"),
        ("verify a/record-keys", "unpack it first"),
        ("show a 3", "pass --keys FILE"),
        ("show a --keys a/record-keys 1", "of type keys, not a message"),
        ("show a --keys a/record-keys 999", "there is no entry 999"),
        ("show a --keys a/record-keys 3 4 --save x", "take one entry"),
    ] {
        says(&home, &format!("audit {line}"), 2, error);
    }

    let mut bytes = fs::read(&archive.keys).unwrap();
    fs::write(home.file("old.keys"), &bytes[..KEYS_HEADER + 9 * 64]).unwrap();
    for command in ["search", "verify"] {
        says(&home, &format!("audit {command} a --keys old.keys"), 4, "from an earlier export");
    }
    bytes[KEYS_HEADER + 3 * 64 + 20] ^= 1;
    fs::write(&archive.keys, bytes).unwrap();
    says(&home, &format!("audit search {keys} --target echo"), 4, "entry 3 can't be decrypted");
    says(&home, &format!("audit show {keys} 3"), 4, "entry 3: a key does not decrypt");
}

/// Searches archives of a tenth and all of `CMTP_ENTRIES`, 1,000,000 by default.
#[test]
#[ignore = "takes minutes; run the suite audit-search"]
fn a_search_takes_linear_time_and_bounded_memory() {
    let largest = std::env::var("CMTP_ENTRIES").map_or(1_000_000, |it| it.parse::<u64>().unwrap());
    let peaks = [largest / 10, largest].map(|entries| {
        let home = Home::empty();
        let plan = Plan { entries, file_entries: 100_000, commit_entries: 400, is_archive: true };
        let archive = Archive::make(&home.file("archive"), plan);
        ["--target orders:7", "--csv"].map(|options| {
            let mut search = python();
            search.args(["-c", MEASURE]).arg(binary("cmtp")).args(["audit", "search"]);
            search.arg(&archive.folder).arg("--keys").arg(&archive.keys).args(options.split(' '));
            let measured = stdout_of(&mut search);
            let numbers: Vec<f64> = measured.split_whitespace().map(|it| it.parse().unwrap()).collect();
            let (lines, seconds, peak) = (numbers[0], numbers[1], numbers[2] / 1024.0);
            let each = seconds * 1e6 / entries as f64;
            println!("{entries} entries, {options}: {lines} lines, {seconds:.2} s, {each:.1} µs each, {peak:.1} MiB");
            peak
        })
    });
    for (small, large) in peaks[0].into_iter().zip(peaks[1]) {
        assert!(large < small + 8.0, "{small} MiB grew to {large} MiB");
    }
}
