//! Backing up, restoring and moving nodes, and the effects on callers and auditors.

use std::fs::{self, Permissions};
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::thread;

use cmtp_codec::Digest;
use cmtp_tests::load::{Caller, Load, check};
use cmtp_tests::witness::{Site, Witness, http, until};
use cmtp_tests::{Home, Node, OutputExt, Volume, binary, copy, size_from};

/// Small logs, so that some are moved and others started during a backup.
const CONFIG: &str = "[journal]\nsegment-bytes = 1048576\n[log]\ninterval-ms = 20\n";
const FOLLOW: [&str; 4] = ["sh", "-c", "exec \"$@\" --follow-log", "sh"];

fn arg(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// Copies a node's data to a new directory.
fn backup(node: &Node, to: &Path) -> String {
    node.cmtpd(&["backup", arg(to)]).succeeded().both()
}

/// A caller with a token for everything in State.
struct Person {
    home: Home,
    token: String,
}

impl Person {
    fn new(node: &Node) -> Self {
        let home = Home::new();
        let grant = ["--read", "0xS:**", "--write", "0xS:**", "--read", "0xI:**"];
        Self { token: node.grant(&home.did, &grant), home }
    }

    /// Returns the exit code and output of a call.
    fn call(&self, node: &Node, target: &str, more: &[&str]) -> (Option<i32>, String) {
        let url = node.url(target);
        let call = ["call", &url, "--pin", &node.did, "--token", &self.token];
        let output = self.home.cmtp([&call, more].concat());
        (output.status.code(), output.both())
    }

    /// Calls until the node's initial checkpoint covers all earlier responses.
    fn knows_all(&self, node: &Node) {
        let (code, text) = self.call(node, "0xS:echo", &["--data", "x", "--receipt", "proof"]);
        assert_eq!(code, Some(0), "{text}");
        let (code, text) = self.call(node, "0xS:echo", &["--data", "x"]);
        assert_eq!(code, Some(0), "{text}");
    }

    /// Audits a directory and returns the exit code and output.
    fn audit(&self, folder: &Path, node: &Node) -> (Option<i32>, String) {
        let output = self.home.cmtp(["audit", "verify", arg(folder), "--pin", &node.did]);
        (output.status.code(), output.both())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backup_under_load_is_complete_and_starts() {
    let node = Node::start(CONFIG);
    let (load, caller) = (Arc::new(Load::default()), Arc::new(Caller::new(&node)));
    let writers: Vec<_> = (0..8)
        .map(|slot| {
            let target = format!("0xSW:0x001:slot{slot}");
            tokio::spawn(Arc::clone(&load).write(Arc::clone(&caller), target, slot))
        })
        .collect();
    let folder = tempfile::tempdir().unwrap();
    let rounds = size_from("CMTP_ROUNDS", 1, 3);
    for round in 0..rounds {
        load.reached(load.received().len() + 200 + round * 97 % 300).await;
        let received = load.received();
        let to = folder.path().join(round.to_string());
        backup(&node, &to);
        // A first-time auditor has no findings, and the backup contains every earlier response.
        let output = Home::empty().cmtp(["audit", "verify", arg(&to), "--pin", &node.did]);
        assert!(output.status.success(), "round {round}: {}", output.both());
        check(&Node::stopped(&to), &received, round);
        let copied = Node::start_in(&to, CONFIG, &[]);
        let person = Person::new(&copied);
        let (code, text) = person.call(&copied, "0xS:0x001:slot0", &[]);
        assert_eq!(code, Some(0), "round {round}: {text}");
        drop(copied);
        let output = Home::empty().cmtp(["audit", "verify", arg(&to), "--pin", &node.did]);
        assert!(output.exited(5).out().contains(", except for 1 restore\n"), "round {round}");
        fs::remove_dir_all(&to).unwrap();
    }
    load.stop();
    for writer in writers {
        writer.await.unwrap();
    }
}

#[test]
fn backup_matches_the_directory_and_is_private() {
    let mut node = Node::start(CONFIG);
    let data = node.data().to_owned();
    fs::write(data.join("notes.txt"), "the operator's own").unwrap();
    fs::set_permissions(data.join("notes.txt"), Permissions::from_mode(0o640)).unwrap();
    // As in Kubernetes, the file is a symlink to a file with another name.
    fs::create_dir(data.join("policies/..data")).unwrap();
    fs::write(
        data.join("policies/..data/own.cedar"),
        "forbid (principal, action, resource == Fqmn::\"0xS:x\");",
    )
    .unwrap();
    std::os::unix::fs::symlink("..data/own.cedar", data.join("policies/own.cedar")).unwrap();
    let _socket = std::os::unix::net::UnixListener::bind(data.join("a.sock")).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let to = folder.path().join("copy");
    let text = backup(&node, &to);
    for part in [
        &node.did,
        "anyone who has this directory can impersonate the node",
        "the node was running",
        "a.sock",
    ] {
        assert!(text.contains(part), "{part}: {text}");
    }
    let mode = |name: &str| fs::metadata(to.join(name)).unwrap().mode() & 0o777;
    let private = ["node.key", "online.keys", "journal/00000000000000000000.wal"];
    assert_eq!(private.map(mode), [0o600; 3]);
    assert_eq!((mode(""), mode("notes.txt")), (0o700, 0o640));
    let policy = fs::symlink_metadata(to.join("policies/own.cedar")).unwrap();
    assert!(policy.is_file(), "a link leads nowhere on another machine");
    for gone in ["address", "journal/lock", "a.sock", "unfinished"] {
        assert!(!to.join(gone).exists(), "{gone}");
    }
    // A stopped node cannot have added anything since the backup, so the copy resumes as it was.
    node.stop();
    let moved = folder.path().join("moved");
    let text = backup(&node, &moved);
    assert!(!text.contains("the node was running"), "{text}");
    let moved = Node::start_in(&moved, CONFIG, &[]);
    let person = Person::new(&moved);
    assert_eq!(person.call(&moved, "0xSW:0x001:color", &["--data", "red"]).0, Some(0));
    assert_eq!(fs::read_dir(moved.data().join("log")).unwrap().count(), 1, "the log that it had");
}

#[test]
fn backup_is_atomic_and_overwrites_nothing() {
    let node = Node::start(CONFIG);
    let folder = tempfile::tempdir().unwrap();
    let refused = |to: &Path, part: &str| {
        let output = node.cmtpd(&["backup", arg(to)]);
        output.exited(1);
        assert!(output.both().contains(part), "{part}: {}", output.both());
    };
    fs::write(folder.path().join("photo"), "mine").unwrap();
    refused(folder.path(), "not empty");
    refused(&node.data().join("copy"), "choose one outside it");
    refused(&folder.path().join("nowhere/copy"), "mount");
    let cut = folder.path().join("cut");
    fs::create_dir_all(cut.join("unfinished")).unwrap();
    refused(&cut, "was interrupted");
    // An empty directory is accepted, and `lost+found` is ignored.
    let empty = folder.path().join("empty");
    fs::create_dir_all(empty.join("lost+found")).unwrap();
    backup(&node, &empty);
    assert!(empty.join("online.keys").exists() && empty.join("lost+found").exists());
    refused(&empty, "not empty");
}

#[test]
fn erasure_during_a_backup_applies_to_the_backup() {
    // [ERA-2] [AUD-8]
    let node = Node::start(CONFIG);
    let person = Person::new(&node);
    let folder = tempfile::tempdir().unwrap();
    let mut erased = 0;
    for round in 0..6 {
        let target = format!("0xSW:0x001:{round}");
        assert_eq!(person.call(&node, &target, &["--data", "secret"]).0, Some(0));
        let entries = cmtp_tests::load::entries(&node);
        let written = entries.iter().rfind(|entry| entry["executed_write"] == true).unwrap();
        let index = written["index"].to_string();
        let to = folder.path().join(round.to_string());
        thread::scope(|scope| {
            scope.spawn(|| {
                let output = node.cmtpd(&["erase", "--forget", &index, "--yes"]);
                output.succeeded();
            });
            backup(&node, &to);
        });
        let output =
            Home::empty().cmtp(["audit", "verify", arg(&to), "--pin", &node.did, "--json"]);
        let view = output.json();
        assert_eq!(output.status.code(), Some(0), "round {round}: {view:#}");
        erased = view["counts"]["forgotten"].as_u64().unwrap();
        assert!(!to.join("journal/lock").exists());
    }
    assert!(erased >= 5, "{erased}");
}

#[test]
fn backup_made_by_root_belongs_to_the_nodes_user() {
    let mut node = Node::start(CONFIG);
    node.stop();
    let owned = Command::new("chown").args(["-R", "65534:65534", arg(node.data())]).status();
    assert!(owned.unwrap().success(), "this test needs root");
    let folder = tempfile::tempdir().unwrap();
    let to = folder.path().join("copy");
    backup(&node, &to);
    let found = Command::new("find").args([arg(&to), "!", "-uid", "65534"]).output().unwrap();
    assert_eq!(found.both(), "");
}

#[test]
fn full_disk_leaves_no_partial_backup() {
    let node = Node::start(CONFIG);
    let person = Person::new(&node);
    let large = person.home.file("large");
    fs::write(&large, vec![7; 4 << 20]).unwrap();
    for number in 0..4 {
        let data = format!("@{}", arg(&large));
        let (code, text) = person.call(&node, &format!("0xSW:0x001:{number}"), &["--data", &data]);
        assert_eq!(code, Some(0), "{text}");
    }
    let disk = Volume::new(12);
    let output = node.cmtpd(&["backup", arg(&disk.path().join("copy"))]);
    output.exited(1);
    assert!(output.both().contains("the partial backup was removed"), "{}", output.both());
    assert!(!disk.path().join("copy").exists());
    let output = node.cmtpd(&["backup", arg(disk.path())]);
    output.exited(1);
    let left: Vec<_> =
        fs::read_dir(disk.path()).unwrap().map(|it| it.unwrap().file_name()).collect();
    assert_eq!(left, ["lost+found"]);
}

#[test]
fn restored_backup_is_announced_once() {
    // [LOG-19]
    let mut node = Node::start(CONFIG);
    let person = Person::new(&node);
    let folder = tempfile::tempdir().unwrap();
    assert_eq!(person.call(&node, "0xSW:0x001:color", &["--data", "old"]).0, Some(0));
    backup(&node, &folder.path().join("copy"));
    let untouched = folder.path().join("untouched");
    copy(&folder.path().join("copy"), &untouched);
    assert_eq!(person.call(&node, "0xSW:0x001:color", &["--data", "new"]).0, Some(0));
    person.knows_all(&node);
    node.stop();
    let mut restored = Node::start_in(&folder.path().join("copy"), CONFIG, &[]);
    let (code, text) = person.call(&restored, "0xS:0x001:color", &[]);
    assert_eq!((code, text.contains("old")), (Some(0), true), "{text}");
    assert!(text.contains("restored from a backup"), "{text}");
    let (code, text) = person.call(&restored, "0xS:0x001:color", &[]);
    assert_eq!((code, text.as_str()), (Some(0), "old"), "it is said once");
    let (code, text) = person.call(&restored, "0xSW:0x001:color", &["--data", "newer"]);
    assert_eq!(code, Some(0), "{text}");
    let url = restored.url("");
    let login = person.home.cmtp(["login", &url, "--yes"]);
    login.succeeded();
    let hangup = restored.cmtpd(&["revoke", &person.home.did]);
    hangup.succeeded();
    // Restoring the same backup again starts a different log, so callers see no split view. A log
    // is identified by the second in which it starts.
    std::thread::sleep(std::time::Duration::from_secs(1));
    let again = Node::start_in(&untouched, CONFIG, &[]);
    let (code, text) = person.call(&again, "0xS:0x001:color", &[]);
    assert_eq!((code, text.contains("restored from a backup")), (Some(0), true), "{text}");
    drop(again);
    // After a restart it behaves like any other node.
    let logs = || fs::read_dir(folder.path().join("copy/log")).unwrap().count();
    let before = logs();
    restored.stop();
    restored.restart();
    let person = Person::new(&restored);
    assert_eq!(person.call(&restored, "0xSW:0x001:color", &["--data", "newer"]).0, Some(0));
    assert_eq!(logs(), before);
    // This auditor has not seen the lost entries.
    let (code, text) = person.audit(restored.data(), &restored);
    assert_eq!((code, text.contains("restore")), (Some(5), true), "{text}");
}

#[test]
fn log_loss_is_reported_and_the_remainder_verifies() {
    // [AUD-9]
    let mut node = Node::start(CONFIG);
    let person = Person::new(&node);
    let folder = tempfile::tempdir().unwrap();
    person.knows_all(&node);
    node.stop();
    copy(node.data(), folder.path());
    node.restart();
    (0..5).for_each(|_| person.knows_all(&node));
    assert_eq!(person.audit(node.data(), &node).0, Some(0));
    node.stop();
    // Journal and log are equally old, so the node detects no loss and relies on the operator's
    // declaration.
    let mut restored = Node::start_in(folder.path(), CONFIG, &FOLLOW);
    let (code, text) = person.call(&restored, "0xS:echo", &["--data", "x"]);
    assert_eq!(code, Some(0), "{text}");
    assert!(text.contains("restored from a backup"), "{text}");
    person.knows_all(&restored);
    let (code, text) = person.audit(restored.data(), &restored);
    assert_eq!((code, text.contains("lost entries")), (Some(4), true), "{text}");
    person.home.cmtp(["audit", "accept", &restored.did]).succeeded();
    assert_eq!(person.audit(restored.data(), &restored).0, Some(0));
    restored.stop();
    let (code, text) = person.audit(node.data(), &node);
    assert_eq!((code, text.contains("a copy from before a restore")), (Some(5), true), "{text}");
}

#[test]
fn caller_accepts_a_rolled_back_log() {
    // [LOG-7]
    let mut node = Node::start(CONFIG);
    let person = Person::new(&node);
    let folder = tempfile::tempdir().unwrap();
    person.knows_all(&node);
    node.stop();
    copy(node.data(), folder.path());
    node.restart();
    (0..3).for_each(|_| person.knows_all(&node));
    node.stop();
    // The operator forgot to declare the restore.
    let restored = Node::start_in(folder.path(), CONFIG, &[]);
    let call = || person.call(&restored, "0xS:echo", &["--data", "x"]);
    let (code, text) = call();
    let command = format!("cmtp audit accept {}", restored.did);
    assert_eq!(code, Some(4), "{text}");
    assert!(text.contains(&command), "{text}");
    let (code, text) = person.audit(restored.data(), &restored);
    assert_eq!(code, Some(4), "a node that runs is no copy: {text}");
    let accept = |node: &str| person.home.cmtp(["audit", "accept", node]);
    let accepted = accept(&restored.did);
    accepted.succeeded();
    assert_eq!((call().0, call().0), (Some(0), Some(0)));
    assert_eq!(person.audit(restored.data(), &restored).0, Some(0));
    let known = fs::read_dir(person.home.file("evidence")).unwrap();
    let known =
        known.filter(|it| it.as_ref().unwrap().path().to_str().unwrap().contains("-known-"));
    assert!(known.count() > 0, "what the node signed once is kept");
    let stranger = accept("did:key:z6MkhaXgBZDvotDkL5257faiztiGiC2QtKLGpbnnEGta2doK");
    stranger.exited(2);
    let wrong = accept("http://node.example");
    assert!(wrong.both().contains("neither a DID"), "{}", wrong.both());
}

#[test]
fn older_archive_is_recognized_as_older() {
    // [AUD-9]
    let node = Node::start(CONFIG);
    let person = Person::new(&node);
    let folder = tempfile::tempdir().unwrap();
    let archive = folder.path().join("archive");
    person.knows_all(&node);
    let exported = person.home.cmtp(["audit", "export", arg(node.data()), arg(&archive)]);
    exported.succeeded();
    let audit_archive = || {
        let audit = ["audit", "verify", arg(&archive), "--pin", &node.did, "--log-only"];
        person.home.cmtp(audit).succeeded().both()
    };
    audit_archive();
    (0..3).for_each(|_| person.knows_all(&node));
    let (code, text) = person.audit(node.data(), &node);
    assert_eq!(code, Some(0), "{text}");
    assert!(text.contains("private keys"), "{text}");
    let text = audit_archive();
    assert!(text.contains("an older copy") && !text.contains("private keys"), "{text}");
    // The older archive does not lower the stored checkpoint that the node must satisfy.
    let kept = fs::read_to_string(person.home.file("audited").join(&node.did["did:key:".len()..]));
    let size: u64 = kept.unwrap().lines().nth(1).unwrap().parse().unwrap();
    let exported = fs::read_to_string(archive.join("log/0/checkpoint")).unwrap();
    assert!(size > exported.lines().nth(1).unwrap().parse().unwrap());
}

#[test]
fn file_by_file_copy_is_detected() {
    let node = Node::start(CONFIG);
    let person = Person::new(&node);
    let folder = tempfile::tempdir().unwrap();
    person.knows_all(&node);
    copy(&node.data().join("journal"), &folder.path().join("journal"));
    person.knows_all(&node);
    for rest in ["node.key", "online.keys"] {
        fs::copy(node.data().join(rest), folder.path().join(rest)).unwrap();
    }
    copy(&node.data().join("log"), &folder.path().join("log"));
    let config = folder.path().join("cmtpd.toml");
    fs::write(&config, CONFIG).unwrap();
    let copied = Node::stopped(folder.path());
    let serve = ["serve", "--listen", "127.0.0.1:0", "--config", arg(&config)];
    let refused = copied.cmtpd(&serve);
    for part in ["cmtpd backup", "--follow-log"] {
        assert!(refused.both().contains(part), "{part}: {}", refused.both());
    }
    let (code, text) = person.audit(folder.path(), &node);
    assert_eq!(code, Some(4), "{text}");
    assert!(text.contains("cmtpd backup"), "{text}");
    let node = Node::start_in(folder.path(), CONFIG, &FOLLOW);
    assert_eq!(Person::new(&node).call(&node, "0xS:echo", &["--data", "x"]).0, Some(0));
}

#[test]
fn sparse_copy_gets_its_reserved_space_back() {
    // [JRN-20]
    let mut node = Node::start(CONFIG);
    node.stop();
    let folder = tempfile::tempdir().unwrap();
    let copied = Command::new("cp")
        .args(["-a", "--sparse=always", arg(node.data())])
        .arg(folder.path().join("copy"))
        .status();
    assert!(copied.unwrap().success());
    let log = folder.path().join("copy/journal/00000000000000000000.wal");
    let holes = || {
        let found = fs::metadata(&log).unwrap();
        found.len().saturating_sub(found.blocks() * 512)
    };
    assert!(holes() > 0);
    let _node = Node::start_in(&folder.path().join("copy"), CONFIG, &[]);
    assert_eq!(holes(), 0);
}

#[test]
fn a_web_server_can_read_the_log_and_nothing_else() {
    // [LOG-6]
    let mut node = Node::start(CONFIG);
    Person::new(&node).knows_all(&node);
    node.stop();
    let mut folders = vec![node.data().join("log")];
    let mut files = 0;
    while let Some(folder) = folders.pop() {
        assert_eq!(fs::metadata(&folder).unwrap().mode() & 0o005, 0o005, "{}", folder.display());
        for entry in fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                folders.push(path);
            } else {
                files += 1;
                assert_eq!(
                    fs::metadata(&path).unwrap().mode() & 0o777,
                    0o644,
                    "{}",
                    path.display()
                );
            }
        }
    }
    assert!(files >= 3, "{files}");
    for file in fs::read_dir(node.data().join("journal")).unwrap() {
        assert_eq!(file.unwrap().metadata().unwrap().mode() & 0o077, 0);
    }
}

/// The response of a witness's front to every read: a status and a body.
type Served = Arc<Mutex<(u16, String)>>;

/// Proxies submissions to a witness but not reads, like a witness whose reads are served elsewhere, or
/// from a cache.
fn with_reads(witness: &Witness, served: &Served) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (listen, behind) = (listener.local_addr().unwrap().to_string(), witness.listen.clone());
    let served = Arc::clone(served);
    thread::spawn(move || {
        for stream in listener.incoming() {
            let Ok(mut stream) = stream else { return };
            let behind = behind.clone();
            let served = served.lock().unwrap().clone();
            thread::spawn(move || pass_on(&mut stream, &behind, served));
        }
    });
    listen
}

fn pass_on(stream: &mut TcpStream, behind: &str, (status, note): (u16, String)) {
    let (mut request, mut part) = (Vec::new(), [0; 4096]);
    let is_whole = |request: &[u8]| {
        let text = String::from_utf8_lossy(request).into_owned();
        let (head, body) = text.split_once("\r\n\r\n")?;
        let length = head
            .to_lowercase()
            .lines()
            .find_map(|line| line.strip_prefix("content-length: ")?.parse::<usize>().ok());
        (body.len() >= length.unwrap_or(0)).then(|| (head.to_owned(), body.to_owned()))
    };
    let (head, body) = loop {
        if let Some(whole) = is_whole(&request) {
            break whole;
        }
        match stream.read(&mut part) {
            Ok(read @ 1..) => request.extend_from_slice(&part[..read]),
            _ => return,
        }
    };
    if head.starts_with("GET") {
        // The note is of one log only.
        let name = Digest::of(note.lines().next().unwrap_or_default().as_bytes()).to_string();
        let status = if status == 200 && !head.contains(&name) { 404 } else { status };
        let length = note.len();
        let _gone = write!(
            stream,
            "HTTP/1.1 {status} x\r\ncontent-length: {length}\r\nconnection: close\r\n\r\n{note}"
        );
        return;
    }
    let length = body.len();
    let request = format!(
        "POST /add-checkpoint HTTP/1.1\r\nhost: x\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}"
    );
    if let Some((head, body)) = http(behind, request.as_bytes()) {
        let status = head.split(' ').nth(1).unwrap_or("500");
        let length = body.len();
        let head =
            format!("HTTP/1.1 {status} x\r\ncontent-length: {length}\r\nconnection: close\r\n\r\n");
        let _gone = stream.write_all(&[head.as_bytes(), &body].concat());
    }
}

#[test]
fn witness_is_queried_for_its_size_whatever_it_serves() {
    // [LOG-23]
    let site = Site::new();
    // One line, in the format of other tools, covers all of the node's logs.
    let mut witness = Witness::start(&format!("log {}", site.log_key(0)));
    let served = Arc::new(Mutex::new((404, String::new())));
    let front = with_reads(&witness, &served);
    let config = site.config(&[&witness]).replace(&witness.listen, &front);
    fs::create_dir_all(site.data()).unwrap();
    let mut node = Node::start_in(&site.data(), &config, &[]);
    let person = Person::new(&node);
    person.knows_all(&node);
    let key = site.log_key(0);
    let seen = |size: u64| {
        let seen =
            || witness.seen(key.name()).map(|it| it.untrusted().size).filter(|it| *it > size);
        until("it is cosigned", seen)
    };
    seen(4);
    let old = witness.seen(key.name()).unwrap().note().to_owned();
    node.stop();
    let backup = tempfile::tempdir().unwrap();
    copy(&site.data(), backup.path());
    node.restart();
    let before = seen(4);
    person.knows_all(&node);
    seen(before);
    node.stop();
    *served.lock().unwrap() = (200, old.clone());
    node.restart();
    node.stop();
    fs::remove_dir_all(site.data()).unwrap();
    copy(backup.path(), &site.data());
    // The old checkpoint fits the backup.
    for response in [(404, String::new()), (403, String::new()), (200, old)] {
        *served.lock().unwrap() = response;
        let refused = site.refused().both();
        for part in [witness.key.name(), "--follow-log"] {
            assert!(refused.contains(part), "{part}: {refused}");
        }
    }
    let followed = Node::start_in(&site.data(), &config, &FOLLOW);
    assert_eq!(person.call(&followed, "0xS:echo", &["--data", "x"]).0, Some(0));
    let key = site.log_key(1);
    until("the new log is cosigned", || witness.seen(key.name()));
    witness.kill();
    witness.restart();
    assert!(witness.seen(key.name()).is_some(), "its policy names the first log only");
}

#[test]
fn a_start_does_not_write_the_checksum_of_mounted_keys_in_place() {
    let mut node = Node::start(CONFIG);
    node.stop();
    let file = node.data().join("online.keys");
    let text = fs::read_to_string(&file).unwrap();
    let older =
        String::from_iter(text.split_inclusive('\n').filter(|it| !it.contains(" checksum")));
    assert_ne!(older, text);
    fs::write(&file, &older).unwrap();
    let mount = "mount --bind \"$0\" \"$0\" && exec \"$@\"";
    let _node =
        Node::start_in(node.data(), CONFIG, &["unshare", "-m", "sh", "-c", mount, arg(&file)]);
    assert_eq!(fs::read_to_string(&file).unwrap(), older);
}

#[test]
fn no_node_starts_with_keys_that_the_last_release_accepts() {
    // [NKY-17]
    let mut node = Node::start(CONFIG);
    node.stop();
    let file = node.data().join("online.keys");
    let text = fs::read_to_string(&file).unwrap();
    let (_, rest) = text.split_once('\n').unwrap();
    fs::write(&file, format!("cmtp-duplex-online-keys-v0\n{rest}")).unwrap();

    let read_only = "mount --bind -o ro \"$0\" \"$0\" && exec timeout 120 \"$@\"";
    let mut serve = Command::new("unshare");
    serve.args(["-m", "sh", "-c", read_only, arg(&file)]).arg(binary("cmtpd"));
    serve.args(["serve", "--listen", "127.0.0.1:0", "--data", arg(node.data())]);
    assert!(serve.output().unwrap().exited(1).err().contains("online.keys"));

    let mount = "mount --bind \"$0\" \"$0\" && exec \"$@\"";
    let _node =
        Node::start_in(node.data(), CONFIG, &["unshare", "-m", "sh", "-c", mount, arg(&file)]);
    assert_eq!(fs::read_to_string(&file).unwrap(), format!("cmtp-duplex-online-keys-v1\n{rest}"));
}
