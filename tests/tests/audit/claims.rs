//! A zero and `sound` are claims: an audit makes them only for what it checked.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::Path;

use cmtp_spec::{EntryType, Status};
use cmtp_tests::archive::{Archive, KEYS_HEADER, Maker};
use cmtp_tests::witness::until;
use cmtp_tests::{Home, Node, OutputExt, binary, files, python, reserve_port};
use serde_json::Value;

use super::{CONFIG, DATA, arg, calls, receipt, verify};

/// One audit, in every form of output.
struct Outputs {
    json: Value,
    piped: String,
    terminal: String,
}

impl Outputs {
    /// Runs the audit once for each form, and asserts that all give the same verdict and caveats.
    fn of(arguments: &[&str]) -> Self {
        // [AUD-35]
        let auditor = Home::new();
        let report = auditor.file("report");
        let (exit, mut json) = verify(&auditor, &[arguments, &["--report", arg(&report)]].concat());
        let signed = Home::empty().cmtp(["verify", arg(&report), "--pin", &auditor.did]);
        let arguments = [&["audit", "verify"], arguments].concat();
        let piped = Home::empty().cmtp(&arguments);
        let (terminal_exit, terminal) = on_a_terminal(&arguments);
        let verdict = json["verdict"].as_str().unwrap();
        let codes = [("sound", 0), ("empty", 2), ("invalid", 4), ("consistent", 5)];
        let code = codes.iter().find(|(name, _)| *name == verdict).map(|(_, code)| *code);
        assert_eq!(
            [exit, piped.status.code(), terminal_exit, signed.status.code()],
            [code; 4],
            "{json:#}"
        );
        let piped = piped.out();
        for text in [&piped, &terminal, &signed.out()] {
            assert!(text.starts_with(&format!("{verdict}: ")), "{text}");
            for caveat in json["caveats"].as_array().unwrap() {
                assert!(text.contains(caveat.as_str().unwrap()), "no {caveat} in {text}");
            }
        }
        // [AUD-28] These two counts are always numbers in JSON.
        if json["checks"]["policies"] == false && json["checks"]["writes"] == false {
            assert_eq!(json["counts"]["decisions"].take(), 0);
        }
        if json["checks"]["policies"] == false {
            assert_eq!(json["counts"]["decisions-not-checked"].take(), json["period"]["calls"]);
        }
        for (name, count) in json["counts"].as_object().unwrap() {
            let count = count.as_u64().map_or("not checked".to_owned(), |it| it.to_string());
            assert!(piped.contains(&format!("\n  {name} {count}\n")), "{name} {count}: {piped}");
        }
        Self { json, piped, terminal }
    }

    fn kinds(&self, list: &str) -> Vec<&str> {
        self.json[list].as_array().unwrap().iter().map(|it| it["kind"].as_str().unwrap()).collect()
    }
}

fn on_a_terminal(arguments: &[&str]) -> (Option<i32>, String) {
    let spawn = "import os, pty, sys; sys.exit(os.waitstatus_to_exitcode(pty.spawn(sys.argv[1:])))";
    let home = Home::empty();
    let mut command = python();
    // Standard error has the progress bar.
    command.args(["-c", spawn, "sh", "-c", "exec \"$0\" \"$@\" 2>/dev/null"]);
    command.arg(binary("cmtp")).args(arguments);
    let output = command.env("CMTP_HOME", home.file("")).env("NO_COLOR", "1").output().unwrap();
    (output.status.code(), output.out())
}

/// Generates a data directory with three notes and `reads` calls. Equal calls get equal entries.
fn maker(folder: &Path, name: &str, reads: usize) -> Maker {
    let mut maker = Maker::new(&folder.join(name), DATA);
    for _ in 0..reads {
        maker.read(Status::OK);
        maker.commit();
    }
    maker
}

#[test]
fn every_count_is_true_or_marked_as_not_checked() {
    // [AUD-28]
    let port = reserve_port();
    let node = Node::start(&format!("{CONFIG}[http]\nlisten = \"127.0.0.1:{port}\"\n"));
    let home = Home::new();
    calls(&node, &home, 4);
    let erasures = [("--redact", "4"), ("--redact", "5"), ("--forget", "5"), ("--forget", "6")];
    for (degree, index) in erasures {
        node.cmtpd(&["erase", degree, index, "--yes"]).succeeded();
    }
    let data = arg(node.data());
    let truth = until("the log has every entry", || {
        let counts = verify(&Home::empty(), &[data, "--pin", &node.did]).1["counts"].take();
        (counts["logged"] == counts["entries"]).then_some(counts)
    });
    assert_eq!(["redacted", "forgotten", "signer-erased"].map(|it| &truth[it]), [1, 2, 1]);
    let [archive, keys] = ["archive", "keys"].map(|name| home.file(name));
    home.cmtp(["audit", "export", data, arg(&archive), "--with-keys", arg(&keys)]).succeeded();
    let list = archive.join("key-list");
    let url = format!("http://127.0.0.1:{port}/log/0");

    let commits = "commits open";
    let messages =
        "messages signed-by-caller signed-by-service vouched-by-node unproved clock-behind";
    let decisions = "decisions decisions-not-checked";
    let contracts = "executed not-executed";
    let writes = "writes-not-checked";
    let only_log = [commits, messages, decisions, contracts, writes];
    let table: [(&[&str], &[&str]); 8] = [
        (&[data], &[decisions, contracts, writes]),
        (&[data, "--policies", "journal"], &[contracts, writes]),
        (&[data, "--decide"], &["decisions-not-checked", contracts]),
        (&[data, "--execute"], &[decisions]),
        (&[data, "--log-only"], &only_log),
        (&[arg(&archive), "--keys", arg(&keys)], &[decisions, contracts, writes]),
        (&[arg(&archive)], &[messages, decisions, contracts, writes]),
        (&[&url, "--key-list", arg(&list)], &only_log),
    ];
    for (arguments, unchecked) in table {
        let audit = Outputs::of(&[arguments, &["--pin", &node.did]].concat());
        let verdict = if arguments == [arg(&archive)] { "consistent" } else { "sound" };
        assert_eq!(audit.json["verdict"], verdict, "{}", audit.piped);
        let counts = audit.json["counts"].as_object().unwrap();
        let nulls = counts.iter().filter(|(_, it)| it.is_null()).map(|(name, _)| name.as_str());
        let expected = BTreeSet::from_iter(unchecked.iter().flat_map(|it| it.split(' ')));
        assert_eq!(BTreeSet::from_iter(nulls), expected, "{arguments:?}");
        let ended = |counts: &Value| -> u64 {
            ["messages", "not-checked"].iter().filter_map(|it| counts[it].as_u64()).sum()
        };
        assert_eq!(ended(&audit.json["counts"]), ended(&truth), "{arguments:?}");
        for (name, count) in counts.iter().filter(|(name, _)| *name != "not-checked") {
            let is_unknown =
                count.is_null() || truth[name].is_null() || decisions.contains(name.as_str());
            assert!(is_unknown || *count == truth[name], "{name}: {}", audit.piped);
        }
        assert_eq!(audit.json["checks"]["messages"], !unchecked.contains(&messages));
        assert!(audit.terminal.contains("1 redacted, 2 forgotten"), "{}", audit.terminal);
        assert!(!audit.terminal.contains("clock-behind"), "{}", audit.terminal);
    }
    let (_, verbose) = on_a_terminal(&["audit", "verify", data, "-v"]);
    assert!(verbose.contains("clock-behind 0"), "{verbose}");
}

#[test]
fn sound_needs_entries_a_signature_and_every_receipt() {
    // [AUD-3] [AUD-27] [AUD-29]
    let folder = tempfile::tempdir().unwrap();
    let [long, short, unsigned, empty, cut] =
        [("long", 3), ("short", 1), ("unsigned", 1), ("empty", 0), ("cut", 3)]
            .map(|(name, reads)| maker(folder.path(), name, reads).finish());
    for archive in [&unsigned, &empty] {
        fs::remove_dir_all(archive.folder.join("log")).unwrap();
    }
    let truncate = |archive: &Archive, extension: &str, length: &dyn Fn(u64) -> u64| {
        let path = files(&archive.folder, &[extension]).remove(0);
        let file = File::options().write(true).open(path).unwrap();
        file.set_len(length(file.metadata().unwrap().len())).unwrap();
    };
    truncate(&empty, "records", &|_| KEYS_HEADER as u64);
    truncate(&empty, "entries", &|_| 0);
    truncate(&empty, "keys", &|_| 0);
    truncate(&cut, "records", &|length| length - 9);
    let last = receipt(&long, 5);
    let receipt = ["--receipt", arg(&last)];
    let none: &[&str] = &[];
    let table = [
        (&long, &receipt[..], "sound", none, none),
        (&short, &receipt, "consistent", none, &["after-end"]),
        (&cut, &receipt, "invalid", &["files"], &["after-damage"]),
        (&empty, none, "empty", none, none),
        (&unsigned, none, "consistent", none, none),
        (&unsigned, &["--log-only"], "invalid", &["checkpoint"], none),
        (&long, &["--max-age", "36500d"], "sound", none, none),
        (&long, &["--max-age", "1s"], "invalid", &["stale"], none),
    ];
    let did = long.node.to_string();
    for (archive, options, verdict, findings, unchecked) in table {
        let audit = Outputs::of(&[&[arg(&archive.folder), "--pin", &did], options].concat());
        assert_eq!(audit.json["verdict"], verdict, "{}", audit.piped);
        assert_eq!(audit.kinds("findings"), findings, "{}", audit.piped);
        assert_eq!(audit.kinds("unchecked_receipts"), unchecked, "{}", audit.piped);
        assert_eq!(audit.terminal.contains(arg(&last)), !unchecked.is_empty());
        assert_eq!(audit.terminal.contains("entries, the last at 2026-"), verdict != "empty");
    }
}

#[test]
fn notes_before_a_restore_are_a_loss_and_no_split_view() {
    // [AUD-26]
    let folder = tempfile::tempdir().unwrap();
    let backup = maker(folder.path(), "backup", 1).finish();
    let cited = |archive: &Archive| {
        let note = fs::read_to_string(archive.folder.join("log/0/checkpoint")).unwrap();
        format!("{}\n", note.split_once("\n\n").unwrap().0)
    };
    for (lost, notes) in [(1, 1), (1, 2), (2, 1), (2, 2)] {
        let old = maker(folder.path(), &format!("old-{lost}-{notes}"), 1 + lost).finish();
        let receipt = receipt(&old, backup.entries);
        let restore = |name: &str, cites: Option<&Archive>| {
            let mut maker = maker(folder.path(), &format!("{name}-{lost}-{notes}"), 1);
            (0..notes).for_each(|_| maker.note(EntryType::KEYS, &maker.key_list().to_bytes()));
            cites.into_iter().for_each(|it| maker.open_log(1, &cited(it)));
            maker.read(Status::NOT_FOUND);
            maker.finish()
        };
        let declared = restore("declared", Some(&old));
        let silent = restore("silent", Some(&backup));
        let forked = restore("forked", None);
        let table = [
            (&declared, "nothing", "lost"),
            (&silent, "nothing", ""),
            (&silent, "receipt", "omitted"),
            (&silent, "checkpoint", "lost"),
            (&forked, "receipt", "other-promised"),
            (&forked, "checkpoint", "other-root"),
        ];
        for (archive, known, expected) in table {
            let (home, did) = (Home::empty(), old.node.to_string());
            let mut arguments = vec![arg(&archive.folder), "--pin", &did];
            match known {
                "receipt" => arguments.extend(["--receipt", arg(&receipt)]),
                "checkpoint" => drop(verify(&home, &[arg(&old.folder), "--pin", &did])),
                _ => {}
            }
            let (_, view) = verify(&home, &arguments);
            let kinds = view["findings"].as_array().unwrap().iter();
            let kinds = Vec::from_iter(kinds.map(|it| it["kind"].as_str().unwrap()));
            assert_eq!(kinds.join(" "), expected, "{lost} lost, {notes} notes, {known}: {view:#}");
        }
        // The entries alone do not show what the restore cites.
        let (_, view) = verify(&Home::empty(), &[arg(&declared.folder), "--log-only"]);
        assert!(view["lost"].is_null() && view["restores"][0]["lost"].is_null(), "{view:#}");
    }
}
