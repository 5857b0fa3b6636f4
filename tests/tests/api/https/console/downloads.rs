//! Proofs, CSV and ZIP files.

use std::fs;
use std::io::{BufReader, Write};
use std::net::TcpStream;
use std::path::PathBuf;

use cmtp_tests::{OutputExt, files, python, stdout_of};
use serde_json::Value;

use super::super::super::duplex::scene::{ACCEPT, handshake};
use super::super::super::message::Message;
use super::super::super::upstream::{HOLD, Held};
use super::super::{authentic, with};
use super::{Console, SMALL_SEGMENTS, column, proof_of, request};

#[test]
fn a_zip_file_has_each_proof_or_says_why_not() {
    // [LOK-8]
    let console = Console::new(SMALL_SEGMENTS);
    console.allow("console/shop/my", "api_key/shop");
    let bob = console.customer("bob");
    console.call_as(&bob, "GET /a");
    console.call_with(with(&bob, "GET /large"), 200, &[], &vec![b'x'; 700_000]);
    console.call_with(with(&bob, "POST /=cmd()").body("pay"), 402, &[], b"no");
    let (mut open, _) = console.stream(with(&bob, "POST /events"));
    open.pass("data: 1\n\n");
    console.call_as(&console.key, "GET /other");

    let home = &console.scene.home;
    fs::write(home.file("proofs.zip"), console.get_as(&bob, "/shop/my/proofs").body).unwrap();
    stdout_of(
        python().args(["-m", "zipfile", "-e"]).args([home.file("proofs.zip"), home.file("proofs")]),
    );
    // Java's streaming reader rejects a small file that needs ZIP64, which is version 45.
    let version = "import sys, zipfile; print(max(it.extract_version for it in zipfile.ZipFile(sys.argv[1]).infolist()))";
    assert_eq!(stdout_of(python().args(["-c", version]).arg(home.file("proofs.zip"))).trim(), "20");
    let proofs = files(&home.file("proofs"), &["cmtp"]);
    assert_eq!(proofs.len(), 3);
    console.scene.verify(proofs);
    let list = fs::read_to_string(home.file("proofs/calls.csv")).unwrap();
    let lines = Vec::from_iter(list.lines());
    assert!(
        lines.len() == 5 && lines[1].ends_with("\"no proof: the call has not ended\""),
        "{list}"
    );
    let without_note = list.replace("\"no proof: the call has not ended\"", "");
    assert_eq!(console.get_as(&bob, "/shop/my/calls?format=csv").text(), without_note);

    let calls = console.calls("/shop/calls?user=api_key/bob");
    assert_eq!(column(&calls, "outcome"), ["open", "outcome-unknown", "", ""]);
    assert_eq!(calls[2]["response_bytes"], 700_000);
    assert_eq!(console.get(&proof_of(&calls[0])).status(), 409);
    let page = request(&console.admin, &proof_of(&calls[2])).header("accept", "text/html");
    assert!(console.send(&page).text().contains("Show the first 256000 bytes"));
    let partial = console.get(&(proof_of(&calls[0]) + "&partial=true"));
    assert!(partial.status() == 200 && partial.text().contains("data: 1"), "{partial}");
    open.upstream.chunk("");
    open.client.finish().unwrap();
    authentic(&console.scene.node.did, console.get(&proof_of(&calls[0])));
}

#[test]
fn a_proof_has_the_forms_of_its_link_whoever_has_called() {
    let console = Console::new("[log]\ninterval-ms = 100\n");
    let script = "<script>alert(1)</script>";
    let id = console.call_with(
        console.call("GET /a"),
        200,
        &[("content-type", "text/html")],
        script.as_bytes(),
    );
    let node = &console.scene.node;
    for scope in ["0xS:**", "0xS:echo"] {
        let token = node.grant(&console.scene.home.did, &["--read", scope]);
        console.scene.home.cmtp(["call", &node.url("0xS:shop:signed"), "--token", &token]);
    }
    let calls = console.calls("/shop/calls?");
    assert_eq!(column(&calls, "caller"), [&*console.scene.home.did, &console.scene.home.did, ""]);
    calls.iter().for_each(|call| drop(authentic(&node.did, console.get(&proof_of(call)))));

    let path = proof_of(&calls[2]);
    let page = console.send(&request(&console.admin, &path).header("accept", "text/html")).text();
    assert!(
        page.contains("&lt;script&gt;") && !page.contains(script) && page.contains(&id[..8]),
        "{page}"
    );
    let inclusion = console.get(&format!("{path}&format=tlog-proof"));
    assert!(inclusion.text().starts_with("c2sp.org/tlog-proof"), "{inclusion}");
}

#[test]
fn a_download_breaks_off_if_the_journal_is_unreadable() {
    // [LOK-8]
    let console = Console::new(SMALL_SEGMENTS);
    console.call_as(&console.key, "GET /a");
    console.summarize();
    let records = files(&console.scene.node.data().join("journal"), &["records"]);
    // [JRN-24] Damage costs only its own calls, and the result lists them.
    fs::File::options().write(true).open(&records[0]).unwrap().set_len(100).unwrap();
    let list = console.json("/shop/calls?text=none");
    assert!(list["unsearched"][0]["reason"].to_string().contains("damaged"), "{list}");
    fs::remove_file(&records[0]).unwrap();
    let list =
        request(&console.admin, "/shop/calls?format=csv&text=ok").try_to(&console.door.address);
    assert!(list.is_err(), "{list:?}");
    // A page may end before it reaches the file.
    let mut response = console.get("/shop/calls?text=none");
    while response.status() == 200 {
        let page: Value = serde_json::from_slice(&response.body).unwrap();
        let cursor = page["cursor"].as_str().expect("the list does not end");
        response = console.get(&format!("/shop/calls?text=none&cursor={cursor}"));
    }
    assert_eq!(response.status(), 503);
}

#[test]
fn a_list_counts_a_zeroed_key_as_damaged_and_not_as_erased() {
    // [JRN-24]
    let console = Console::new(SMALL_SEGMENTS);
    console.call_as(&console.key, "GET /zeroed");
    console.call_as(&console.key, "GET /erased");
    console.summarize();
    let node = &console.scene.node;
    let begin = console.search(&["--text", "zeroed"])[0]["begin"].as_u64().unwrap();
    node.cmtpd(&["erase", "--forget", "--yes", "--text", "/erased"]).succeeded();
    let path = node.data().join(format!("journal/{:020}.keys", 0));
    let intact = fs::read(&path).unwrap();
    let mut damaged = intact.clone();
    damaged[begin as usize * 64..][..64].fill(0);
    for (keys, expected) in [(damaged, [1, 1]), (intact, [1, 0])] {
        fs::write(&path, keys).unwrap();
        let list = console.json("/shop/calls?text=none");
        assert_eq!(["erased", "damaged"].map(|it| list[it].as_u64().unwrap()), expected, "{list}");
    }
}

/// Returns the names in a ZIP file, and its list of calls.
pub(super) fn unzip(console: &Console, path: &str) -> (Vec<PathBuf>, String) {
    let home = &console.scene.home;
    fs::write(home.file("all.zip"), console.get(path).body).unwrap();
    stdout_of(
        python().args(["-m", "zipfile", "-e"]).args([home.file("all.zip"), home.file("all")]),
    );
    (files(&home.file("all"), &["cmtp"]), fs::read_to_string(home.file("all/calls.csv")).unwrap())
}

/// Returns the client's socket and the upstream's, after the handshake.
pub(super) fn open_websocket(console: &Console, line: &str) -> (TcpStream, Held) {
    let call = handshake(console.call(line)).header(HOLD, "1");
    let headers = String::from_iter(
        call.0.headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")),
    );
    let mut client = TcpStream::connect(&console.door.address).unwrap();
    write!(client, "{}\r\nhost: shop\r\n{headers}\r\n", call.0.line).unwrap();
    let mut held = console.scene.upstream.held();
    write!(held.0, "{ACCEPT}\r\n").unwrap();
    assert_eq!(Message::read_head(&mut BufReader::new(&client)).unwrap().status(), 101);
    (client, held)
}

#[test]
fn an_open_websocket_is_listed_without_a_proof() {
    let console = Console::new("");
    let _open = open_websocket(&console, "GET /chat");

    assert_eq!(column(&console.calls("/shop/calls?"), "outcome"), ["open"]);
    let (proofs, list) = unzip(&console, "/shop/proofs");
    assert!(proofs.is_empty() && list.contains("no proof: the call has not ended"), "{list}");
}

#[test]
fn a_compression_bomb_is_reported_and_a_formula_is_text() {
    let console = Console::new("");
    // Each block repeats one byte 128 Ki times, which makes 10 GB.
    let bomb = [&b"\x28\xb5\x2f\xfd\0\x70"[..], &b"\x02\0\x10\0".repeat(100_000)].concat();
    console.call_with(console.call("GET /bomb"), 200, &[("content-encoding", "zstd")], &bomb);
    let page = console.json("/shop/calls?text=absent");
    assert_eq!(page["unsearched"][0]["path"], "/bomb", "{page}");
    let shown =
        request(&console.admin, &proof_of(&page["unsearched"][0])).header("accept", "text/html");
    assert!(console.send(&shown).body.len() < 4 << 20);

    // A caller chooses the first character of no cell.
    console.call_as(&console.key, "GET /=1?a,=2,%22,=3");
    let list = console.get("/shop/calls?format=csv").text();
    let read = "import csv, io, sys; print(*(it[:1] for row in csv.reader(io.StringIO(sys.argv[1])) for it in row))";
    let starts = stdout_of(python().args(["-c", read, &list]));
    assert!(list.contains("/=1") && !starts.contains(['=', '+', '-', '@']), "{list}");
}
