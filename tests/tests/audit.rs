//! `cmtp audit` on the data of real nodes, and on generated data of faulty or dishonest nodes.

mod arguments;
mod claims;
mod gaps;
mod kept;
mod search;
mod theft;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Output;

use cmtp_codec::log::{NoteKind, VerifierKey};
use cmtp_codec::{Digest, Entry, Unverified};
use cmtp_spec::{EntryType, Opcode, Status};
use cmtp_tests::archive::{Archive, Maker, Plan};
use cmtp_tests::load::saved_proof;
use cmtp_tests::{Home, Node, OutputExt, reserve_port};
use serde_json::Value;

/// Small log files, so that they get moved, and frequent checkpoints.
const CONFIG: &str = "[journal]\nsegment-bytes = 65536\n[log]\ninterval-ms = 20\n";

/// A plan that generates a node's data directory.
const DATA: Plan = Plan { entries: 0, file_entries: 1_000, commit_entries: 20, is_archive: false };

fn code(output: &Output) -> Option<i32> {
    output.status.code()
}

fn arg(path: &Path) -> &str {
    path.to_str().expect("a path is text")
}

/// Runs `verify --json` and returns its exit code and output.
fn verify(home: &Home, arguments: &[&str]) -> (Option<i32>, Value) {
    let output = home.cmtp([&["audit", "verify", "--json"], arguments].concat());
    let view = serde_json::from_slice(&output.stdout);
    (code(&output), view.unwrap_or_else(|_| panic!("{}", output.err())))
}

/// Returns the index and kind of the first finding.
fn first(view: &Value) -> (Option<u64>, String) {
    let first = &view["first"];
    (first["index"].as_u64(), first["kind"].as_str().unwrap_or_default().to_owned())
}

/// Makes calls until the log contains their responses. Returns the saved files.
fn calls(node: &Node, home: &Home, count: usize) -> Vec<PathBuf> {
    let token = node.grant(&home.did, &["--read", "0xS:**"]);
    let call = |number: usize| {
        let path = home.file(&format!("{number}.cmtp"));
        let (url, data) = (node.url("0xS:echo"), format!("hello {number}"));
        let arguments = ["call", &url, "--data", &data, "--token", &token, "--save", arg(&path)];
        let output = home.cmtp(arguments);
        output.succeeded();
        path
    };
    (0..count).map(call).collect()
}

#[test]
fn running_node_and_its_archive_are_sound() {
    // [AUD-1] [AUD-9] [AUD-10] [AUD-12]
    let port = reserve_port();
    let node = Node::start(&format!("{CONFIG}[http]\nlisten = \"127.0.0.1:{port}\"\n"));
    let (home, data) = (Home::new(), node.data().to_owned());
    let saved = calls(&node, &home, 20);
    let size = node.checkpoint().untrusted().size;
    let (exit, view) = verify(
        &home,
        &[arg(&data), "--pin", &node.did, "--receipt", arg(&saved[3]), arg(&saved[9])],
    );
    assert_eq!((exit, &view["verdict"]), (Some(0), &Value::from("sound")), "{view:#}");
    let counts = &view["counts"];
    assert_eq!((&counts["receipts"], &counts["findings"]), (&Value::from(2), &Value::from(0)));
    assert!(counts["messages"].as_u64() >= Some(20) && counts["logged"].as_u64() >= Some(size));
    // The caller's requests, plus the consent of the node's own session.
    assert_eq!(counts["signed-by-caller"].as_u64(), Some(21), "{view:#}");
    assert_eq!(view["completeness"], "not checked");

    // An untrusted node is never reported as sound.
    let (exit, view) = verify(&Home::empty(), &[arg(&data)]);
    assert_eq!((exit, &view["verdict"]), (Some(5), &Value::from("consistent")));
    let printed = Home::empty().cmtp(["audit", "verify", arg(&data)]).out();
    assert!(printed.contains("from its operator") && !printed.contains("--pin did:"), "{printed}");
    let other = Home::new().did;
    let output = home.cmtp(["audit", "verify", arg(&data), "--pin", &other]);
    assert_eq!(code(&output), Some(4), "{}", output.err());

    let (archive, keys, report) = (home.file("archive"), home.file("keys"), home.file("report"));
    let output =
        home.cmtp(["audit", "export", arg(&data), arg(&archive), "--with-keys", arg(&keys)]);
    assert_eq!(code(&output), Some(0), "{}", output.err());
    let again = home.cmtp(["audit", "export", arg(&data), arg(&archive)]);
    assert_eq!(code(&again), Some(2), "an archive is not written over");
    drop(node);

    let (exit, view) = verify(&home, &[arg(&archive)]);
    assert_eq!((exit, &view["reasons"][0]), (Some(5), &Value::from("no-keys")), "{view:#}");
    assert_eq!(verify(&home, &[arg(&archive), "--log-only"]).0, Some(0));
    assert_eq!(view["counts"]["messages"], Value::Null);
    assert!(view["counts"]["not-checked"].as_u64() >= Some(20), "{view:#}");
    let output = home.cmtp(["audit", "verify", arg(&archive)]);
    assert!(output.err().contains("messages were not read; pass --keys FILE"), "{output:?}");
    let (exit, view) =
        verify(&home, &[arg(&archive), "--keys", arg(&keys), "--report", arg(&report)]);
    assert_eq!(exit, Some(0), "the node was called before, and so is known: {view:#}");
    assert!(view["counts"]["messages"].as_u64() >= Some(20), "{view:#}");
    let note = fs::read_to_string(&report).expect("a report");
    assert!(note.starts_with("cmtp audit report v1\nnode did:key:"), "{note}");
    assert!(note.contains("\nverdict sound\nentries "), "{note}");
    assert!(note.contains(&format!("\n\n\u{2014} {} ", home.did)), "{note}");
}

#[test]
fn erased_entries_are_counted_and_verify() {
    // [AUD-8]
    let node = Node::start(CONFIG);
    let home = Home::new();
    let saved = calls(&node, &home, 3);
    for (degree, index) in [("--redact", "4"), ("--forget", "5")] {
        node.cmtpd(&["erase", degree, index, "--yes"]).succeeded();
    }
    node.checkpoint();
    // [AUD-27] A caller's saved receipt still matches the entry, but its call is gone.
    let data = arg(node.data()).to_owned();
    let (exit, view) = verify(&home, &[&data, "--receipt", arg(&saved[0])]);
    let count = |name: &str| view["counts"][name].as_u64();
    assert_eq!((exit, count("receipts")), (Some(5), Some(1)), "{view:#}");
    assert_eq!(
        (count("redacted"), count("forgotten"), count("not-checked")),
        (Some(1), Some(1), Some(1))
    );
}

#[test]
fn served_log_is_enough_to_audit() {
    // [AUD-3]
    let port = reserve_port();
    let node = Node::start(&format!("{CONFIG}[http]\nlisten = \"127.0.0.1:{port}\"\n"));
    let home = Home::new();
    let saved = calls(&node, &home, 3);
    node.checkpoint();
    let archive = home.file("archive");
    let output = home.cmtp(["audit", "export", arg(node.data()), arg(&archive)]);
    assert_eq!(code(&output), Some(0), "{}", output.err());
    let url = format!("http://127.0.0.1:{port}/log/0");
    let list = archive.join("key-list");
    let (exit, view) = verify(
        &home,
        &[&url, "--key-list", arg(&list), "--pin", &node.did, "--receipt", arg(&saved[2])],
    );
    assert_eq!(exit, Some(0), "{view:#}");
    assert_eq!(view["counts"]["receipts"], 1, "{view:#}");
    let output = home.cmtp(["audit", "verify", &url]);
    assert_eq!(code(&output), Some(2), "{}", output.err());
    let policy = home.file("policy");
    let key = cmtp_codec::SigningKey::from_seed(&[9; 32]).expect("a seed").public();
    let witness = VerifierKey::new("w", NoteKind::Cosignature, key).expect("a good name");
    fs::write(&policy, format!("witness w {witness}\nquorum w\n")).expect("written");
    let (exit, view) =
        verify(&home, &[&url, "--key-list", arg(&list), "--witnesses", arg(&policy)]);
    assert_eq!((exit, first(&view)), (Some(4), (None, "checkpoint".to_owned())), "{view:#}");
    drop(node);
    let output = home.cmtp(["audit", "verify", &url, "--key-list", arg(&list)]);
    assert_eq!(code(&output), Some(3), "{}", output.err());
}

#[test]
fn search_filters_entries() {
    let node = Node::start(CONFIG);
    let home = Home::new();
    calls(&node, &home, 5);
    node.checkpoint();
    let run = |arguments: &[&str]| {
        let output = home.cmtp([&["audit"], arguments].concat());
        assert_eq!(code(&output), Some(0), "{}", output.err());
        output.out()
    };
    let data = arg(node.data()).to_owned();
    assert_eq!(run(&["entries", &data, "-n", "3"]).lines().count(), 3);
    assert!(run(&["entries", &data]).contains("0xS:echo"));
    assert_eq!(run(&["entries", &data, "--type", "opened"]).lines().count(), 1);
    assert_eq!(run(&["entries", &data, "--text", "hello 3"]).lines().count(), 1);
    assert_eq!(run(&["entries", &data, "--opcode", "0xSW"]), "");
    assert_eq!(
        run(&["entries", &data, "--status", "200-299", "--target", "echo"]).lines().count(),
        5
    );
    assert_eq!(run(&["entries", &data, "--until", "2020-01-01T00:00:00Z"]), "");
    let caller = home.did.clone();
    let by = |caller: &str| run(&["entries", &data, "--caller", caller, "--type", "exchange"]);
    assert_eq!(by(&caller).lines().count(), 5);
    let shown = by(&caller).split_whitespace().nth(4).expect("a caller").to_owned();
    assert!(shown.len() == 12 && by(&shown) == by(&caller), "{shown}");
    assert_eq!(by("did:key:z6MkNobody"), "");
    assert!(run(&["entries", &data]).lines().all(|line| line.len() <= 80));
    let rows =
        run(&["entries", &data, "--since", "2020-01-01T00:00:00Z", "--opcode", "0xS", "--json"]);
    let row: Value = serde_json::from_str(rows.lines().next().expect("a row")).expect("JSON");
    assert_eq!((&row["type"], &row["target"]), (&"exchange".into(), &"0xS:echo".into()));
    assert_eq!(row["caller"], caller);
    // Finding no match differs from reading nothing.
    let archive = arg(&home.file("archive")).to_owned();
    run(&["export", &data, &archive]);
    let output = home.cmtp(["audit", "entries", &archive, "--caller", &caller]);
    assert_eq!(code(&output), Some(2));
    assert!(output.err().contains("--keys FILE"), "{}", output.err());
}

#[test]
fn exchange_is_shown_step_by_step() {
    let node = Node::start("");
    let home = Home::new();
    let saved = calls(&node, &home, 1);
    let output = home.cmtp(["audit", "replay", arg(&saved[0])]);
    let shown = output.out();
    assert_eq!(code(&output), Some(0), "{}", output.err());
    for part in
        ["0 origin", "hashed: prev", "1 admit", "2 serve", "seal", "R0 path", "verdict  authentic"]
    {
        assert!(shown.contains(part), "{part}\n{shown}");
    }
    let page = home.file("page.html");
    let output = home.cmtp(["audit", "replay", arg(&saved[0]), "--html", arg(&page)]);
    assert_eq!(code(&output), Some(0), "{}", output.err());
    let page = fs::read_to_string(&page).expect("a page");
    assert!(page.starts_with("<!DOCTYPE html>") && page.contains("2 serve"), "{page}");
}

/// Returns the index and kind of each finding in a data directory that `make` fills.
fn found(
    make: impl FnOnce(&mut Maker),
    change: impl FnOnce(&Archive),
) -> Vec<(Option<u64>, Option<u32>, &'static str)> {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let mut maker = Maker::new(folder.path(), DATA);
    make(&mut maker);
    let archive = maker.finish();
    change(&archive);
    let mut options = cmtp_client::audit::AuditOptions::default();
    options.pin = Some(archive.node);
    let mut audit = cmtp_client::audit::Audit::open(&archive.folder, &options).expect("it opens");
    while audit.step().expect("the files can be read") {}
    let (_, findings) = audit.finish(u64::MAX).expect("the files can be read");
    findings.iter().map(|it| (it.index, it.layer, it.what.kind())).collect()
}

#[test]
fn unfinished_writes_are_reported_once_the_log_advances() {
    // [AUD-7]
    let open = |maker: &mut Maker| {
        maker.write(false);
        maker.commit();
    };
    assert_eq!(found(open, |_| ()), [], "what is under way is no fault");
    let on = |maker: &mut Maker| {
        open(maker);
        maker.time += 2 * 3_600_000_000;
        maker.read(Status::OK);
    };
    assert_eq!(found(on, |_| ()), [(Some(3), None, "no-outcome")]);
}

#[test]
fn skipped_step_is_reported_despite_valid_hashes() {
    // [AUD-6]
    assert_eq!(found(Maker::read_unadmitted, |_| ()), [(Some(3), None, "process")]);
}

#[test]
fn log_must_start_with_its_own_origin() {
    // [AUD-1]
    let node = cmtp_codec::SigningKey::from_seed(&[1; 32]).expect("a seed").public();
    let origin = Digest::of(cmtp_codec::log::log_origin(&node, 0).as_bytes());
    let kinds = |entry: Entry| {
        let mut auditor = cmtp_codec::audit::Auditor::new(node);
        auditor.entries(&[entry.to_bytes()]);
        let (_, findings) = auditor.finish(0);
        findings.iter().map(|it| it.what.kind()).collect::<Vec<_>>()
    };
    let opened = Entry { seal: origin, ..Maker::entry(EntryType::OPENED) };
    assert!(kinds(opened).is_empty());
    assert_eq!(kinds(Entry { entry_type: EntryType::CONFIG, ..opened }), ["not-opened"]);
    assert_eq!(kinds(Entry { seal: Digest::ZERO, ..opened }), ["not-opened"]);
}

#[test]
fn notes_must_match_their_entries() {
    // [AUD-4]
    let other = |entry_type| {
        move |maker: &mut Maker| {
            let seal = Digest::of(b"another text");
            maker.entry_of(Entry { seal, ..Maker::entry(entry_type) });
        }
    };
    assert_eq!(found(other(EntryType::CONFIG), |_| ()), [(Some(3), None, "other-note")]);
    let list = |maker: &mut Maker| maker.note(EntryType::KEYS, b"no list");
    assert_eq!(found(list, |_| ()), [(Some(3), None, "bad-key-list")]);
    let another = |maker: &mut Maker| {
        let list = cmtp_codec::KeyList::sign_single(maker.node());
        maker.note(EntryType::KEYS, &list.to_bytes());
    };
    // The checkpoint's log key is not in that list.
    assert_eq!(found(another, |_| ()), [(None, None, "checkpoint")]);
}

#[test]
fn a_file_without_entries_is_read_once() {
    // A newly started log has no entries.
    let begin = |archive: &Archive, first: u64| {
        let path = |ending| archive.folder.join(format!("journal/{first:020}.{ending}"));
        let header = cmtp_codec::journal::header(&archive.node, first);
        for (ending, bytes) in [("records", &header[..]), ("entries", &[]), ("keys", &[])] {
            fs::write(path(ending), bytes).expect("written");
        }
    };
    let one = |maker: &mut Maker| maker.read(Status::OK);
    assert_eq!(found(one, |archive| begin(archive, archive.entries)), []);
    let missing = found(one, |archive| {
        begin(archive, archive.entries);
        begin(archive, archive.entries + 1);
    });
    assert_eq!(missing, [(Some(4), None, "files")]);
}

#[test]
fn a_layer_from_the_past_is_named_but_is_no_fault() {
    // [RCP-15]
    // Seconds between the commits that precede a read's entry, and that entry if its time is doubtful.
    let cases: [(&[u64], Option<u64>); 9] = [
        (&[299], None),
        (&[200, 200], Some(5)),
        (&[86_400], Some(4)),
        (&[1, 86_400], Some(5)),
        (&[86_400, 299], Some(5)),
        (&[86_400, 200, 200], Some(6)),
        (&[200, 0, 200], Some(6)),
        (&[200, 0, 200, 299], Some(7)),
        (&[200, 0, 200, 200, 200], Some(8)),
    ];
    for (later, entry) in cases {
        let folder = tempfile::tempdir().unwrap();
        let mut maker = Maker::new(folder.path(), DATA);
        maker.commit();
        maker.read_later(Status::OK, &Vec::from_iter(later.iter().map(|it| it * 1_000_000)));
        let archive = maker.finish();
        let arguments = [arg(&archive.folder), "--pin", &archive.node.to_string()];
        let (exit, view) = verify(&Home::empty(), &arguments);
        assert_eq!(exit, Some(0), "{view:#}");
        assert_eq!(view["counts"]["clock-behind"], u64::from(entry.is_some()), "{later:?}");
        let caveats = view["caveats"].to_string();
        assert_eq!(caveats.contains("doubtful time: 1;"), entry.is_some(), "{caveats}");
        if let Some(entry) = entry {
            assert!(caveats.contains(&format!("the first is entry {entry}, layer 1")), "{caveats}");
        }
    }
}

#[test]
fn a_layer_from_the_future_is_a_fault() {
    // [RCP-15]
    let ahead = |seconds: u64| {
        let make = |maker: &mut Maker| {
            maker.commit();
            maker.read_ahead(seconds * 1_000_000);
        };
        found(make, |_| ())
    };
    assert_eq!(ahead(299), []);
    assert_eq!(ahead(302), [(Some(3), Some(1), "skew")]);
}

/// Zeroes an entry's content key and, with `cores`, the key of its cores.
fn erase(archive: &Archive, index: usize, cores: bool) {
    let path = archive.folder.join("journal/00000000000000000000.keys");
    let mut keys = fs::read(&path).expect("keys");
    keys[index * 64..index * 64 + if cores { 64 } else { 32 }].fill(0);
    fs::write(path, keys).expect("written");
}

#[test]
fn erasures_must_match_erasure_entries() {
    // [AUD-8]
    let says = |entry_type: EntryType| {
        move |maker: &mut Maker| {
            maker.read(Status::OK);
            let erased = maker.last_entry();
            maker.commit();
            let Entry { seal, message_id, opcode, .. } = erased;
            let entry = Maker::entry(entry_type);
            maker.entry_of(Entry { seal, message_id, opcode, ..entry });
        }
    };
    let nothing = |maker: &mut Maker| maker.read(Status::OK);
    assert_eq!(found(nothing, |it| erase(it, 3, false)), [(Some(3), None, "erased-silently")]);
    assert_eq!(found(nothing, |it| erase(it, 3, true)), [(Some(3), None, "forgotten-silently")]);
    let (redacted, forgotten) = (EntryType::REDACTED, EntryType::FORGOTTEN);
    assert_eq!(found(says(redacted), |it| erase(it, 3, false)), []);
    assert_eq!(found(says(forgotten), |it| erase(it, 3, true)), []);
    assert_eq!(
        found(says(redacted), |it| erase(it, 3, true)),
        [(Some(3), None, "forgotten-silently")]
    );
    assert_eq!(found(says(redacted), |_| ()), [(Some(4), None, "not-erased")]);
    // [AUD-5] A node does not start if either key of the note is damaged.
    for offset in [0, 32] {
        let damage = |archive: &Archive| {
            erase(archive, 3, false);
            let path = archive.folder.join("journal/00000000000000000000.keys");
            let mut keys = fs::read(&path).expect("keys");
            keys[4 * 64 + offset] ^= 1;
            fs::write(path, keys).expect("written");
        };
        assert_eq!(found(says(redacted), damage), [(Some(4), None, "other-record")]);
    }
    assert_eq!(
        found(says(forgotten), |it| erase(it, 3, false)),
        [(Some(4), None, "not-erased"), (Some(3), None, "erased-silently")]
    );
    let other = |maker: &mut Maker| {
        maker.read(Status::OK);
        let seal = maker.last_entry().seal;
        maker.commit();
        let entry = Maker::entry(redacted);
        maker.entry_of(Entry { seal, opcode: Opcode::IW, ..entry });
    };
    assert_eq!(found(other, |it| erase(it, 3, false)), [(Some(4), None, "other-erased")]);
}

/// Saves the call at `index` as its caller got it, without an inclusion proof.
fn receipt(archive: &Archive, index: u64) -> PathBuf {
    let saved = Unverified::from_stored(saved_proof(&archive.folder, index).unwrap()).unwrap();
    let mut message = saved.verify(None).unwrap().message.clone();
    message.seal.proof = None;
    let path = archive.folder.join(format!("{index}.cmtp"));
    fs::write(&path, message.to_stored()).unwrap();
    path
}

#[test]
fn receipts_prove_omissions_and_split_views() {
    // [AUD-10] [AUD-11]
    let folder = tempfile::tempdir().expect("a temporary directory");
    let make = |name: &str, status: Status, (more, later): (usize, u64)| {
        let mut maker = Maker::new(&folder.path().join(name), DATA);
        maker.read(status);
        maker.commit();
        maker.time += later;
        (0..more).for_each(|_| maker.read(Status::OK));
        maker.finish()
    };
    let (one, two) = (make("one", Status::OK, (8, 0)), make("two", Status::NOT_FOUND, (0, 0)));
    let three = make("three", Status::NOT_FOUND, (1, 600_000_000));
    let node = one.node.to_string();
    let (mine, other, late) = (receipt(&one, 3), receipt(&two, 3), receipt(&one, 8));
    let run = |data: &Archive, receipts: &[&PathBuf]| {
        let receipts = receipts.iter().flat_map(|path| ["--receipt", arg(path)]);
        let arguments = [arg(&data.folder), "--pin", &node];
        // Use an empty home: previously seen checkpoints are tested elsewhere.
        verify(&Home::empty(), &arguments.into_iter().chain(receipts).collect::<Vec<_>>())
    };
    let (exit, view) = run(&one, &[&mine, &late]);
    assert_eq!((exit, &view["counts"]["receipts"]), (Some(0), &Value::from(2)), "{view:#}");
    let (exit, view) = run(&two, &[&mine]);
    assert_eq!((exit, first(&view)), (Some(4), (Some(3), "other-promised".to_owned())), "{view:#}");
    // The copy may predate the receipt's deadline, in which case it proves no omission.
    let (exit, view) = run(&two, &[&other, &late]);
    assert_eq!((exit, &view["counts"]["receipts-pending"]), (Some(5), &Value::from(1)), "{view:#}");
    let (exit, view) = run(&three, &[&late]);
    assert_eq!((exit, first(&view)), (Some(4), (Some(8), "omitted".to_owned())), "{view:#}");
    let (exit, view) = run(&one, &[&mine, &other]);
    assert_eq!(exit, Some(4));
    assert!(view.to_string().contains("\"equivocation\""), "{view:#}");
}

#[test]
fn log_that_shrank_or_changed_since_last_audit_is_reported() {
    // [AUD-9]
    let folder = tempfile::tempdir().expect("a temporary directory");
    let home = Home::empty();
    let make = |name: &str, status: Status, count: usize| {
        let mut maker = Maker::new(&folder.path().join(name), DATA);
        (0..count).for_each(|_| maker.read(status));
        maker.finish()
    };
    let (long, short) = (make("long", Status::OK, 300), make("short", Status::OK, 100));
    let fork = make("fork", Status::NOT_FOUND, 400);
    let run = |data: &Archive| verify(&home, &[arg(&data.folder), "--pin", &data.node.to_string()]);
    assert_eq!(run(&short).0, Some(0));
    let (exit, view) = run(&long);
    assert_eq!(exit, Some(0), "it only grew: {view:#}");
    let (exit, view) = run(&short);
    assert_eq!((exit, &view["known"]), (Some(5), &Value::from(303)), "a copy of before: {view:#}");
    let (exit, view) = run(&fork);
    assert_eq!((exit, first(&view)), (Some(4), (None, "other-root".to_owned())), "{view:#}");
    assert_eq!(run(&long).0, Some(0), "what did not hold is no measure");
}
