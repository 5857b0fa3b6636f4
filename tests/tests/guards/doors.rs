//! Unauthenticated attacks on the HTTP ports of a witness and a node.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Command, Output};

use cmtp_codec::Digest;
use cmtp_codec::log::SignedCheckpoint;
use cmtp_tests::witness::{Site, Witness, http, until};
use cmtp_tests::{Home, Node, OutputExt, copy};
use data_encoding::{BASE64, HEXLOWER};

/// Returns a forged signature line with the log's name, another key id, and a zero signature.
fn forged_line(note: &SignedCheckpoint) -> String {
    let origin = &note.untrusted().origin;
    format!("\u{2014} {origin} {}\n", BASE64.encode(&[&[1, 2, 3, 4][..], &[0; 64]].concat()))
}

/// Returns a witness request: the public checkpoint with a forged line before the real one.
fn with_forged_line(note: &SignedCheckpoint) -> String {
    let (text, lines) = note.note().split_once("\n\n").unwrap();
    format!("old {}\n\n{text}\n\n{}{lines}", note.untrusted().size, forged_line(note))
}

/// Returns the file in which a witness stores its state for a log.
fn memory(witness: &Witness, origin: &str) -> PathBuf {
    let name = HEXLOWER.encode(&Digest::of(origin.as_bytes()).0);
    witness.folder.path().join("data").join(name).join("checkpoint")
}

fn echo(home: &Home, node: &Node) {
    let token = node.grant(&home.did, &["--read", "0xS:echo"]);
    home.cmtp(["call", &node.url("0xS:echo"), "hi", "--token", &token]).succeeded();
}

/// Waits until the witness has the node's published checkpoint, with more than `size` entries.
fn cosigned(site: &Site, witness: &Witness, size: u64) -> SignedCheckpoint {
    until("it is cosigned", || {
        let published = site.published(0).filter(|it| it.untrusted().size > size)?;
        let seen = witness.seen(&published.untrusted().origin)?;
        (seen.untrusted() == published.untrusted()).then_some(published)
    })
}

#[test]
fn a_forged_signature_line_does_not_replace_the_logs_at_a_witness() {
    let (site, home) = (Site::new(), Home::new());
    let mut witness = Witness::start(&site.logs());
    let key = site.log_key(0);
    let mut node = site.start(&[&witness], &[]);
    echo(&home, &node);
    let before = cosigned(&site, &witness, 0).untrusted().size;
    node.stop();
    let backup = tempfile::tempdir().unwrap();
    copy(&site.data(), backup.path());
    node.restart();
    echo(&home, &node);
    let published = cosigned(&site, &witness, before);
    node.stop();
    let newest = witness.seen(key.name()).unwrap();
    assert!(newest.untrusted().size >= published.untrusted().size);
    let (status, answer) = witness.post(with_forged_line(&newest).as_bytes()).unwrap();
    assert_eq!(status, 200, "{answer}");
    // The witness still serves the log's signature, even after a restart.
    for _ in 0..2 {
        let seen = witness.seen(key.name()).unwrap();
        assert_eq!(seen.verify(&key).map(|it| it.size), Ok(newest.untrusted().size), "{seen}");
        witness.kill();
        witness.restart();
    }
    // The node can't roll back to a backup that lacks cosigned entries.
    fs::remove_dir_all(site.data()).unwrap();
    copy(backup.path(), &site.data());
    let refused = site.refused().err();
    for part in [witness.key.name(), "--follow-log"] {
        assert!(refused.contains(part), "{part}: {refused}");
    }
}

#[test]
fn a_witness_recognizes_its_stored_checkpoint_by_its_own_signature() {
    // An earlier release could store a forged line instead of the log's.
    let (site, home) = (Site::new(), Home::new());
    let mut witness = Witness::start(&site.logs());
    let key = site.log_key(0);
    let mut node = site.start(&[&witness], &[]);
    echo(&home, &node);
    cosigned(&site, &witness, 0);
    node.stop();
    witness.kill();
    let file = memory(&witness, key.name());
    let kept = SignedCheckpoint::parse(&fs::read_to_string(&file).unwrap()).unwrap();
    let (text, lines) = kept.note().split_once("\n\n").unwrap();
    let (_, own) = lines.split_once('\n').unwrap();
    fs::write(&file, format!("{text}\n\n{}{own}", forged_line(&kept))).unwrap();
    witness.restart();
    let seen = witness.seen(key.name()).unwrap();
    assert_eq!(seen.untrusted(), kept.untrusted());
    assert!(!seen.note().contains(&forged_line(&kept)), "{seen}");
    // The log's next checkpoint repairs the file.
    node.restart();
    let size = kept.untrusted().size;
    let mended = until("the log signs again", || {
        witness.seen(key.name()).filter(|it| it.untrusted().size > size)
    });
    mended.verify(&key).unwrap();
}

/// Opens a connection and sends an incomplete request head.
fn half_a_request(port: u16) -> TcpStream {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.write_all(b"GET /healthz HTTP/1.1\r\nhos").unwrap();
    stream
}

/// Returns the response to a GET with the given `Host` header.
fn ask_as(host: &str, port: u16, path: &str) -> String {
    let request = format!("GET {path} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n");
    let (head, body) = http(&format!("127.0.0.1:{port}"), request.as_bytes()).expect("an answer");
    format!("{head}\n{}", String::from_utf8(body).unwrap())
}

/// Sends echoes until the journal has started several new files, or one is rejected.
fn fill(home: &Home, node: &Node) -> Output {
    let (token, body) = (node.grant(&home.did, &["--read", "0xS:echo"]), "x".repeat(60_000));
    let call = || home.cmtp(["call", &node.url("0xS:echo"), "--data", &body, "--token", &token]);
    let mut calls = (0..CALLS).map(|_| call());
    calls.find(|output| !output.status.success()).unwrap_or_else(call)
}

#[test]
fn idle_http_connections_do_not_exhaust_file_descriptors() {
    let (site, home) = (Site::new(), Home::new());
    let node = site.start(&[], &["sh", "-c", "ulimit -n 96; exec \"$@\"", "sh"]);
    let mut idle: Vec<_> = (0..120).map(|_| half_a_request(site.http)).collect();
    // The newest connection is accepted, and the oldest is evicted for it.
    let health = ask_as("localhost", site.http, "/healthz");
    assert!(health.starts_with("HTTP/1.1 200"), "{health}");
    let _reset = idle[0].read_to_end(&mut Vec::new());
    let output = fill(&home, &node);
    output.succeeded();
    until("the log grows", || site.published(0).filter(|it| it.untrusted().size > CALLS));
}

#[test]
fn a_node_without_file_descriptors_does_not_blame_the_disk() {
    let (site, home) = (Site::new(), Home::new());
    let node = site.start(&[], &["sh", "-c", "ulimit -Sn 64; exec \"$@\"", "sh"]);
    let limits = fs::read_to_string(format!("/proc/{}/limits", node.id())).unwrap();
    let files = limits.lines().find(|line| line.starts_with("Max open files")).unwrap();
    let words: Vec<_> = files.split_whitespace().collect();
    assert_eq!(words[3], words[4], "the soft limit is the hard one: {files}");
    let limit = |files: &str| {
        let (id, files) = (node.id().to_string(), format!("--nofile={files}:"));
        assert!(Command::new("prlimit").args(["--pid", &id, &files]).status().unwrap().success());
    };
    // Connect now, because new connections will fail later.
    let mut health = TcpStream::connect(("127.0.0.1", site.http)).unwrap();
    let mut ask = || {
        health.write_all(b"GET /healthz HTTP/1.1\r\nhost: localhost\r\n\r\n").unwrap();
        let mut answer = [0; 4096];
        let read = health.read(&mut answer).unwrap();
        String::from_utf8_lossy(&answer[..read]).into_owned()
    };
    assert!(ask().starts_with("HTTP/1.1 200"));
    limit("3");
    let refused = fill(&home, &node).err();
    assert!(refused.contains("503") && refused.contains("cannot open a file"), "{refused}");
    let answer = ask();
    assert!(answer.starts_with("HTTP/1.1 503") && answer.contains("too many open"), "{answer}");
    limit(words[4]);
    let output = fill(&home, &node);
    output.succeeded();
    assert!(ask().starts_with("HTTP/1.1 200"));
}

#[test]
fn a_web_page_can_not_read_metrics_under_its_own_name() {
    let site = Site::new();
    fs::create_dir_all(site.data()).unwrap();
    let config = site.config(&[]).replace("[http]\n", "[http]\nhosts = [\"node.example\"]\n");
    let _node = Node::start_in(&site.data(), &config, &[]);
    for path in ["/healthz", "/metrics"] {
        let refused = ask_as("evil.example:9433", site.http, path);
        assert!(refused.starts_with("HTTP/1.1 421") && refused.contains("http.hosts"), "{refused}");
        for host in ["localhost", "127.0.0.1:1", "[::1]:1", "node.example"] {
            let answer = ask_as(host, site.http, path);
            assert!(answer.starts_with("HTTP/1.1 200"), "{host}{path}: {answer}");
        }
    }
    // The log is public under any host name that a proxy uses.
    until("the log is served", || {
        Some(ask_as("evil.example", site.http, "/log/0/checkpoint"))
            .filter(|it| it.contains(" 200 "))
    });
}

/// Each call has 60,000 bytes and is journalled twice, which fills several 1 MiB files.
const CALLS: u64 = 20;
