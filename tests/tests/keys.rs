//! Key rotation on a running node, and an offline root key. See `cmtp-spec/spec/25-node-keys.md`.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cmtp_client::{Answer, Connection, LogSeen, Request};
use cmtp_codec::{Fqmn, PublicKey, Unverified, Verdict};
use cmtp_spec::{KeyUse, Status};
use cmtp_tests::archive::{Maker, Plan};
use cmtp_tests::load::{Caller, Load, check, entries, saved_proof};
use cmtp_tests::{Home, KillPoint, Node, OutputExt, PACE, size};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use serde_json::Value;
use tokio::net::UdpSocket;

/// Runs `cmtpd keys` with these arguments, and asserts success.
fn keys(node: &Node, arguments: &[&str]) -> String {
    node.cmtpd(&[&["keys"], arguments].concat()).succeeded().out()
}

/// Returns the output of `cmtpd keys list`.
fn listed(node: &Node) -> Value {
    serde_json::from_str(&keys(node, &["list", "--json"])).unwrap()
}

fn request(target: &str) -> Request {
    Request::new(Fqmn::parse(target).unwrap()).body("hello").valid_for(Duration::from_secs(60))
}

/// Waits until the connection has received the key list with this number.
async fn shown(connection: &Connection, number: u64) {
    while connection.keys().number < number {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Waits until the node signs with the keys of its latest recorded list.
async fn in_use(connection: &Connection) -> PublicKey {
    let newest = |key| {
        let keys = connection.keys();
        let layers = keys.keys.iter().filter(|listed| listed.key_use == KeyUse::LAYER);
        layers.max_by_key(|listed| listed.not_after).is_some_and(|listed| listed.key == key)
    };
    loop {
        let answer = connection.call(request("0xS:echo")).await.unwrap();
        let key = answer.replay().message.seal.key;
        if newest(key) {
            return key;
        }
    }
}

fn saved(answer: &Answer) -> bytes::Bytes {
    answer.to_saved().to_stored()
}

fn is_authentic(file: bytes::Bytes, node: &PublicKey) -> bool {
    Unverified::from_stored(file).unwrap().verify(Some(node)).unwrap().verdict == Verdict::Authentic
}

/// Checks that both auditors pass the data directory, and an archive of it without record keys.
fn is_sound(node: &Node) {
    let folder = tempfile::tempdir().unwrap();
    let data = node.data().to_str().unwrap();
    let archive = folder.path().join("archive");
    let archive = archive.to_str().unwrap();
    let export = Home::new().cmtp(["audit", "export", data, archive]);
    export.succeeded();
    for folder in [data, archive] {
        // Use a new home each time. The node keeps running, so a checkpoint remembered from one
        // source would be missing in the other.
        let audit = Home::new().cmtp(["audit", "verify", folder, "--pin", &node.did, "--json"]);
        let audit = audit.json();
        let reasons = if folder == archive { r#"["no-keys"]"# } else { "[]" };
        assert_eq!(audit["reasons"].to_string(), reasons, "{audit:#}");
        assert_eq!(audit["counts"]["findings"], 0, "{audit:#}");
    }
    node.read_by_peer();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_are_replaced_under_load_and_no_request_fails() {
    // [NKY-2] [NKY-5] [NKY-6] [NKY-7] [NKY-9] [QUI-6]
    let mut node = Node::start("");
    let did: PublicKey = node.did.parse().unwrap();
    let caller = Arc::new(Caller::new(&node));
    let connection = caller.connect().await;
    let LogSeen::Grew(before) = ({
        connection.call(request("0xS:echo")).await.unwrap();
        connection.log_seen().await.unwrap()
    }) else {
        panic!("the log does not grow");
    };

    let ends = Arc::new(AtomicBool::new(false));
    let read = |connection: Connection| {
        let ends = Arc::clone(&ends);
        tokio::spawn(async move {
            let mut files = Vec::new();
            while !ends.load(Ordering::Relaxed) {
                let answer = connection.call(request("0xS:echo")).await.unwrap();
                assert_eq!(answer.status(), Status::OK, "{answer:?}");
                files.push((answer.replay().message.seal.key, saved(&answer)));
                tokio::time::sleep(size(PACE, Duration::ZERO)).await;
            }
            files
        })
    };
    let readers: Vec<_> = (0..size(1, 4)).map(|_| read(connection.clone())).collect();
    let load = Arc::new(Load::default());
    let write = |slot| {
        let target = format!("0xSW:0x001:w{slot}");
        tokio::spawn(Arc::clone(&load).write(Arc::clone(&caller), target, slot))
    };
    let writers: Vec<_> = (0..size(1, 4)).map(write).collect();
    let mut ticks = connection.open(request("0xS:time:ticks")).await.unwrap();

    let mut sealers = vec![in_use(&connection).await];
    let lists = size(3, 5);
    for number in 2..=lists {
        keys(&node, &["rotate"]);
        shown(&connection, number).await;
        sealers.push(in_use(&connection).await);
        load.reached(load.received().len() + 20).await;
        assert!(ticks.next().await.unwrap().is_some());
        // A new connection gets the new list, and a certificate from that list.
        assert_eq!(caller.connect().await.keys().number, number);
        if number == 3 {
            is_sound(&node);
        }
    }
    // A signal triggers the reload immediately.
    keys(&node, &["rotate", "--use", "layer"]);
    node.signal("HUP");
    shown(&connection, lists + 1).await;
    in_use(&connection).await;
    drop(ticks);
    ends.store(true, Ordering::Relaxed);
    load.stop();
    for writer in writers {
        writer.await.unwrap();
    }
    let mut read = Vec::new();
    for reader in readers {
        read.extend(reader.await.unwrap());
    }
    for sealer in &sealers {
        assert!(read.iter().any(|(key, _)| key == sealer), "{sealer} sealed nothing");
    }
    sealers.dedup();
    assert_eq!(sealers.len() as u64, lists);
    println!("{} reads and {} writes over {lists} lists", read.len(), load.received().len());
    for (_, file) in read {
        assert!(is_authentic(file, &did));
    }

    // The log key is unchanged, so a client with an older checkpoint accepts the newest.
    let again = caller.connect().await;
    again.call(request("0xS:echo")).await.unwrap();
    let Some(LogSeen::Grew(after)) = again.log_seen().await else { panic!("the log was broken") };
    assert!(after.size > before.size && after.origin == before.origin);

    node.kill();
    node.restart();
    let noted = check(&node, &load.received(), 0);
    let noted = noted.iter().filter(|entry| entry["type"] == "keys").count();
    assert_eq!(noted as u64, lists + 1);
    is_sound(&node);
    let listed = listed(&node);
    assert_eq!(listed["number"], lists + 1);
    assert_eq!(listed["did"], node.did.as_str());
    let current = |it: &&Value| it["state"] == "current";
    assert_eq!(listed["keys"].as_array().unwrap().iter().filter(current).count(), 4);
}

#[tokio::test]
async fn a_token_of_a_replaced_key_is_valid_until_expiry_unless_the_key_was_stolen() {
    // [NKY-3] [NKY-8]
    let node = Node::start("");
    let caller = Caller::new(&node);
    let connection = caller.connect().await;
    let status = async |connection: &Connection| {
        connection.call(request("0xS:echo")).await.unwrap().status()
    };
    assert_eq!(status(&connection).await, Status::OK);
    keys(&node, &["rotate", "--use", "token"]);
    shown(&connection, 2).await;
    assert_eq!(status(&connection).await, Status::OK);
    assert_eq!(status(&caller.connect().await).await, Status::OK);
    assert_eq!(status(&Caller::new(&node).connect().await).await, Status::OK);

    let mut ticks = connection.open(request("0xS:time:ticks")).await.unwrap();
    assert!(ticks.next().await.unwrap().is_some());
    keys(&node, &["rotate", "--use", "token", "--now"]);
    shown(&connection, 3).await;
    assert_eq!(status(&connection).await, Status::TOKEN_INVALID);
    assert_eq!(status(&caller.connect().await).await, Status::TOKEN_INVALID);
    // The stream ends with a sealed status.
    let ending = ticks.finish().await.unwrap();
    assert_eq!(ending.verdict(), Verdict::Authentic);
    assert_eq!(status(&Caller::new(&node).connect().await).await, Status::OK);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_call_after_a_theft_was_declared_has_the_new_layer_key() {
    let node = Node::start("[log]\ninterval-ms = 50");
    let connection = Caller::new(&node).connect().await;
    let stolen = in_use(&connection).await;
    let printed = keys(&node, &["rotate", "--use", "layer", "--now"]);
    let response = connection.call(request("0xS:echo")).await.unwrap();
    assert_ne!(response.replay().message.seal.key, stolen, "{printed}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stolen_layer_key_is_retired_and_its_earlier_seals_stay_valid() {
    // [NKY-3] [NKY-6]
    let node = Node::start("[log]\ninterval-ms = 50");
    let did: PublicKey = node.did.parse().unwrap();
    let connection = Caller::new(&node).connect().await;
    let before = connection.call(request("0xS:echo")).await.unwrap();
    // A rotation waits only briefly for a checkpoint, and then marks the last one.
    let proof = format!("0xI:log:proof:[\"{}\"]", before.replay().message.seal.hash);
    let proof = connection.call(Request::new(Fqmn::parse(&proof).unwrap())).await.unwrap();
    assert_eq!(proof.status(), Status::OK);
    keys(&node, &["rotate", "--now"]);
    shown(&connection, 2).await;
    let sealer = in_use(&connection).await;
    assert_ne!(before.replay().message.seal.key, sealer);
    assert!(is_authentic(saved(&before), &did));
    let home = Home::new();
    let token = node.grant(&home.did, &["--read", "0xS:**", "--read", "0xI:**"]);
    let exported = |index: &Value| {
        let file = home.file("proof.cmtp");
        fs::write(&file, saved_proof(node.data(), index).unwrap()).unwrap();
        let mut prove = home.command();
        prove.arg("prove").arg(&file).args([&node.url(""), "--token", &token]);
        prove.output().unwrap().succeeded();
        is_authentic(fs::read(file).unwrap().into(), &did)
    };
    let connection = Caller::new(&node).connect().await;
    assert_eq!(connection.call(request("0xS:echo")).await.unwrap().status(), Status::OK);
    // Exports also verify with the newest list and the node's proof, except for entries that can't
    // be distinguished from a thief's.
    let marked = listed(&node)["marks"][0]["size"].as_u64().unwrap();
    let entries = entries(&node);
    let exchanges = entries.iter().filter(|entry| entry["type"] == "exchange");
    let (proved, later): (Vec<_>, Vec<_>) =
        exchanges.partition(|entry| entry["index"].as_u64().unwrap() < marked);
    assert!(!proved.is_empty() && proved.iter().all(|entry| exported(&entry["index"])));
    assert!(exported(&later.last().unwrap()["index"]), "sealed by the new key");
    is_sound(&node);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_runs_without_its_root_key() {
    // [NKY-1]
    let mut node = Node::start("");
    let elsewhere = tempfile::tempdir().unwrap();
    let file = elsewhere.path().join("root.key");
    let file = file.to_str().unwrap();
    let caller = Caller::new(&node);
    let connection = caller.connect().await;
    let written = caller.write(&connection, "0xSW:0x001:color", "blue");
    let written = connection.send(&written).await.unwrap();
    let seal = written.replay().message.seal.hash.to_string();
    keys(&node, &["export-root", file, "--no-passphrase"]);
    assert!(!node.data().join("node.key").exists());

    node.kill();
    node.restart();
    let connection = caller.connect().await;
    let answer = connection.call(request("0xS:echo")).await.unwrap();
    assert_eq!(answer.status(), Status::OK);
    for arguments in [&["keys", "rotate"][..], &["erase", "--redact", &seal, "--yes"]] {
        let output = node.cmtpd(arguments);
        let said = output.both();
        assert_eq!(output.status.code(), Some(1), "{said}");
        assert!(said.contains(file) && said.contains("--root FILE"), "{said}");
    }
    keys(&node, &["rotate", "--root", file]);
    shown(&connection, 2).await;
    in_use(&connection).await;
    let output = node.cmtpd(&["erase", "--redact", &seal, "--yes", "--root", file]);
    output.succeeded();
    is_sound(&node);
}

#[tokio::test]
async fn a_crash_between_lists_loses_nothing() {
    // [NKY-5]
    let mut node = Node::start("");
    let caller = Arc::new(Caller::new(&node));
    let load = Arc::new(Load::default());
    let mut slots: FuturesUnordered<_> = (0..2)
        .map(|slot| {
            let target = format!("0xSW:0x001:w{slot}");
            tokio::spawn(Arc::clone(&load).write(Arc::clone(&caller), target, slot))
        })
        .collect();
    for round in 0..4 {
        load.reached(load.received().len() + 10).await;
        // Kill the node once the list is on disk, once it is loaded, or once it is sent to callers.
        let file = [node.data().join("online.keys")];
        let on_reading = (round % 3 == 1).then(|| KillPoint::arm(node.id(), "close", 1, &file));
        keys(&node, &["rotate"]);
        if let Some(kill) = on_reading {
            tokio::task::spawn_blocking(|| kill.wait()).await.unwrap();
        } else if round % 3 == 2 {
            shown(&caller.connect().await, round + 2).await;
        }
        node.kill();
        node.restart();
    }
    load.reached(load.received().len() + 10).await;
    load.stop();
    while let Some(slot) = slots.next().await {
        slot.unwrap();
    }
    assert!(caller.interrupted() > 0, "no kill hit a write in flight");
    assert_eq!(listed(&node)["number"], 5);
    check(&node, &load.received(), 0);
    is_sound(&node);
}

#[tokio::test]
async fn an_older_data_directory_still_works() {
    // [NKY-2]
    let folder = tempfile::tempdir().unwrap();
    let plan = Plan { entries: 40, file_entries: 1_000, commit_entries: 8, is_archive: false };
    let mut maker = Maker::new(folder.path(), plan);
    while maker.next_index() < plan.entries {
        maker.message();
    }
    let archive = maker.finish();
    // The generated log is signed by a different key than a node would use.
    fs::remove_dir_all(folder.path().join("log")).unwrap();
    let seed = format!("cmtp-node-key-v0 {}\n", "01".repeat(32));
    fs::write(folder.path().join("node.key"), seed).unwrap();

    let node = Node::start_in(folder.path(), "", &[]);
    assert_eq!(node.did, archive.node.to_string());
    assert_eq!(listed(&node)["number"], 2);
    let connection = Caller::new(&node).connect().await;
    let answer = connection.call(request("0xS:echo")).await.unwrap();
    assert_ne!(answer.replay().message.seal.key, archive.node);
    assert!(is_authentic(saved(&answer), &archive.node));
    assert!(has_online_keys(folder.path()));
    let output = Home::new().cmtp([
        "audit",
        "verify",
        folder.path().to_str().unwrap(),
        "--pin",
        &archive.node.to_string(),
    ]);
    output.succeeded();
}

fn has_online_keys(data: &Path) -> bool {
    data.join("online.keys").exists() && data.join("node.key").exists()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handshake_survives_the_revocation_of_its_tls_key() {
    // [NKY-16]
    let node = Node::start("");
    let witness = Caller::new(&node).connect().await;
    let [front, back] = [(); 2].map(|()| UdpSocket::bind("127.0.0.1:0"));
    let (front, back) = (front.await.unwrap(), back.await.unwrap());
    back.connect(&node.address).await.unwrap();
    let caller = Caller::new(&node);
    caller.set_addresses(&front.local_addr().unwrap().to_string());
    let relay = async {
        let (mut up, mut down, mut client) = ([0; 65_536], [0; 65_536], None);
        loop {
            tokio::select! {
                Ok((length, from)) = front.recv_from(&mut up) => {
                    client = Some(from);
                    back.send(&up[..length]).await.unwrap();
                }
                Ok(length) = back.recv(&mut down) => {
                    // The node has begun the handshake with the old certificate.
                    if witness.keys().number == 1 {
                        keys(&node, &["rotate", "--use", "tls", "--now"]);
                        shown(&witness, 2).await;
                    }
                    front.send_to(&down[..length], client.unwrap()).await.unwrap();
                }
            }
        }
    };
    tokio::select! {
        () = async { shown(&caller.connect().await, 2).await } => {}
        never = relay => never,
    }
}
