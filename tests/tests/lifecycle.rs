//! Graceful shutdown and configuration reloads.

use std::os::unix::net::UnixDatagram;
use std::process::Command;

use bytes::{Bytes, BytesMut};
use cmtp_codec::{Frame, FrameReader, Layer, SigningKey};
use cmtp_spec::{CloseCode, Status};
use cmtp_tests::clock::Clock;
use cmtp_tests::wire::{Ending, Forge, Wire, salt, signed};
use cmtp_tests::{
    ACCESS_LOG, Home, NatsServer, Node, OutputExt, assert_has, binary, root, round_trip, until,
};
use futures::StreamExt;
use quinn::RecvStream;

fn key() -> SigningKey {
    SigningKey::from_seed(&[5; 32]).unwrap()
}

#[test]
fn the_service_manager_is_notified_of_start_reload_and_stop() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("notify");
    let manager = UnixDatagram::bind(&path).unwrap();
    let told = || {
        let mut bytes = [0; 200];
        let length = manager.recv(&mut bytes).unwrap();
        String::from_utf8_lossy(&bytes[..length]).lines().next().unwrap_or_default().to_owned()
    };
    let variable = format!("NOTIFY_SOCKET={}", path.display());
    let mut node = Node::start_in(folder.path(), "", &["env", &variable]);
    assert_eq!(told(), "READY=1");
    node.signal("HUP");
    assert_eq!([told(), told()], ["RELOADING=1", "READY=1"]);
    node.signal("TERM");
    assert_eq!(told(), "STOPPING=1");
    assert!(node.wait().success());
}

#[test]
fn the_systemd_unit_starts_a_node() {
    let unit = std::fs::read_to_string(root().join("cmtp-server/systemd/cmtpd.service")).unwrap();
    let command = unit.lines().find_map(|line| line.strip_prefix("ExecStart=")).unwrap();
    let (program, arguments) = command.split_once(' ').unwrap();
    assert!(program.ends_with("/cmtpd") && unit.contains("Type=notify"));
    // With --help appended, unknown flags are still rejected, but nothing starts.
    let flags = arguments.split(' ').chain(["--help"]);
    assert!(Command::new(binary("cmtpd")).args(flags).output().unwrap().status.success());
}

#[test]
fn options_after_the_image_override_its_addresses() {
    let file = std::fs::read_to_string(root().join("Containerfile")).unwrap();
    let entrypoint = file.lines().find_map(|line| line.strip_prefix("ENTRYPOINT ")).unwrap();
    let words: Vec<String> = serde_json::from_str(entrypoint).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let config = folder.path().join("cmtpd.toml");
    std::fs::write(&config, "").unwrap();
    let words =
        words.iter().map(|it| it.replace("/etc/cmtpd/cmtpd.toml", config.to_str().unwrap()));
    let http = format!("127.0.0.1:{}", cmtp_tests::reserve_port());
    let mut command = Command::new(binary("cmtpd"));
    command.args(words.skip(1)).args(["--listen", "127.0.0.1:0", "--http", &http]);
    let command = command.env("CMTPD_DATA", folder.path()).stdout(std::process::Stdio::piped());
    let mut node = command.spawn().unwrap();
    let mut line = String::new();
    std::io::BufRead::read_line(
        &mut std::io::BufReader::new(node.stdout.as_mut().unwrap()),
        &mut line,
    )
    .unwrap();
    let is_served = std::net::TcpStream::connect(&http).is_ok();
    node.kill().unwrap();
    node.wait().unwrap();
    assert!(line.contains("listens on 127.0.0.1:") && is_served, "{line}");
}

#[tokio::test]
async fn shutdown_completes_requests_in_flight_and_rejects_new_ones() {
    // [QUI-22] [QUI-24]
    let nats = NatsServer::start();
    let mut node = Node::start(&format!(
        "bus = \"nats={}\"\n[[route]]\ntarget = \"0xS:slow\"\nto = \"nats:slow\"\n",
        nats.url
    ));
    let service = async_nats::connect(&nats.url).await.unwrap();
    let mut requests = service.subscribe("slow").await.unwrap();
    round_trip(&service).await;
    let mut wire = Wire::connect(&node).await;
    let token = Forge::new(&node, key().public()).token();
    let origin = signed(wire.origin(&key(), "0xS:slow"), &key());
    let (mut send, recv) = wire.open().await;
    let mut bytes = BytesMut::new();
    wire.auth(&token, &key()).encode(&mut bytes);
    origin.encode(&mut bytes);
    send.write_all(&bytes).await.unwrap();
    send.finish().unwrap();
    // The service has the request when the node is told to stop.
    let request = requests.next().await.unwrap();
    node.signal("TERM");
    assert_eq!(wire.goaway().await, 4, "the one stream that was opened is below");
    let late = signed(wire.origin(&key(), "0xS:echo"), &key());
    let Ending::Reset(code) = wire.exchange(&[wire.auth(&token, &key())], &late).await else {
        panic!("a request after GOAWAY is not processed")
    };
    assert_eq!(code, CloseCode::NOT_PROCESSED);
    // A new connection is rejected.
    assert!(cmtp_tests::wire::dial(&node, cmtp_spec::binding::ALPN).await.is_err());
    // Service managers send SIGHUP after SIGTERM. It must not cut the drain short.
    node.signal("HUP");
    let late = signed(wire.origin(&key(), "0xS:echo"), &key());
    let Ending::Reset(_) = wire.exchange(&[wire.auth(&token, &key())], &late).await else {
        panic!("the connection stays")
    };
    service.publish(request.reply.unwrap(), "done".into()).await.unwrap();
    let answer = wire.read_answer(recv, &origin).await.answer();
    assert_eq!(
        (answer.status(), answer.last().data().unwrap().as_ref()),
        (Status::OK, &b"done"[..])
    );
    assert_eq!(wire.close_code().await, Some(CloseCode::NO_ERROR));
    assert_eq!(node.wait().code(), Some(0));
}

#[tokio::test]
async fn connections_are_spread_over_threads_and_all_are_drained() {
    let mut node = Node::start("threads = 3");
    let token = Forge::new(&node, key().public()).token();
    let mut wires = Vec::new();
    for _ in 0..40 {
        let wire = Wire::connect(&node).await;
        let origin = signed(wire.origin(&key(), "0xS:echo"), &key());
        let answer = wire.exchange(&[wire.auth(&token, &key())], &origin).await.answer();
        assert_eq!(answer.status(), Status::OK);
        wires.push(wire);
    }
    // Two threads besides the first. A handshake wakes a thread a few times. The chance that one of
    // three threads gets none of 40 connections is one in ten million.
    let wakes = node.wakes("cmtpd-quic");
    assert!(wakes.len() == 2 && wakes.iter().all(|&wakes| wakes > 8), "{wakes:?}");
    node.signal("TERM");
    for wire in &mut wires {
        assert_eq!(wire.goaway().await, 4);
        assert_eq!(wire.close_code().await, Some(CloseCode::NO_ERROR));
    }
    assert_eq!(node.wait().code(), Some(0));
    let check = node.cmtpd(&["journal", "check"]);
    assert!(check.status.success(), "{}", check.out());
}

#[tokio::test]
async fn a_stream_is_cut_when_the_node_stops() {
    // [PRC-5] [QUI-26]
    let mut node = Node::start("");
    let wire = Wire::connect(&node).await;
    let token = Forge::new(&node, key().public()).token();
    let origin = signed(wire.origin(&key(), "0xS:time:ticks"), &key());
    let (mut send, mut recv) = wire.open().await;
    let mut bytes = BytesMut::new();
    wire.auth(&token, &key()).encode(&mut bytes);
    origin.encode(&mut bytes);
    send.write_all(&bytes).await.unwrap();
    send.finish().unwrap();
    let first = recv.read_chunk(1, true).await.unwrap().unwrap();
    node.signal("INT");
    let answer = wire.read_answer_from(first.bytes, recv, &origin).await.answer();
    let last = answer.last();
    assert!(last.has(cmtp_spec::LayerFlags::CUT), "{last:?}");
    // Waiting for the process would keep this side from acknowledging.
    assert_eq!(wire.close_code().await, Some(CloseCode::NO_ERROR));
    assert_eq!(node.wait().code(), Some(0));
}

/// Starts a node that logs the steps of its stop.
fn start_with_log() -> Node {
    Node::start_wrapped("", &["env", "RUST_LOG=info"])
}

/// Requests an echo that exceeds the client's window, and reads only its first byte.
async fn begin_large_echo(node: &Node, wire: &Wire) -> (Layer, Bytes, RecvStream) {
    let token = Forge::new(node, key().public()).token();
    let origin = wire.origin(&key(), "0xS:echo").with_body(salt(), vec![7; 2_000_000]);
    let origin = signed(origin, &key());
    let mut recv = wire.send(&[wire.auth(&token, &key())], &origin).await;
    let first = recv.read_chunk(1, true).await.unwrap().unwrap().bytes;
    (origin, first, recv)
}

#[tokio::test]
async fn a_stop_gives_up_on_a_silent_client() {
    // [QUI-32]
    for is_in_call in [false, true] {
        let mut node = start_with_log();
        let wire = Wire::connect(&node).await;
        let _stream = if is_in_call {
            begin_large_echo(&node, &wire).await.2
        } else {
            let token = Forge::new(&node, key().public()).token();
            let origin = signed(wire.origin(&key(), "0xS:time:ticks"), &key());
            let mut recv = wire.send(&[wire.auth(&token, &key())], &origin).await;
            recv.read_chunk(1, true).await.unwrap().unwrap();
            recv
        };
        // This blocks the thread of the client, which therefore sends nothing.
        node.stop();
        assert_has(&node.log(), &[SILENT, "all requests have finished"]);
    }
}

#[tokio::test]
async fn a_stop_waits_for_a_live_client_that_does_not_read() {
    // [QUI-32]
    let mut node = start_with_log();
    let mut wire = Wire::connect(&node).await;
    let (origin, first, recv) = begin_large_echo(&node, &wire).await;
    node.signal("TERM");
    // More than a silent client gets.
    for _ in 0..22 {
        assert_eq!(wire.goaway().await, 4);
    }
    let answer = wire.read_answer_from(first, recv, &origin).await.answer();
    assert_eq!(answer.status(), Status::OK);
    assert_eq!(wire.close_code().await, Some(CloseCode::NO_ERROR));
    assert_eq!(node.wait().code(), Some(0));
    node.assert_log_lacks(SILENT);
}

const SILENT: &str = "the stop has not waited for a client that is silent";

#[tokio::test]
async fn a_reload_keeps_connections_and_a_bad_file_changes_nothing() {
    let node = Node::start("");
    let wire = Wire::connect(&node).await;
    let token = Forge::new(&node, key().public()).token();
    let call = async |target: &str| {
        let origin = signed(wire.origin(&key(), target).with_body(salt(), "x"), &key());
        wire.exchange(&[wire.auth(&token, &key())], &origin).await.answer().status()
    };
    assert_eq!(call("0xR:name").await, Status::NOT_FOUND);
    let file = node.data().join("cmtpd.toml");
    let write = |text: &str| {
        // Replace the file atomically: the node may still be handling the previous signal.
        std::fs::write(file.with_extension("new"), text).unwrap();
        std::fs::rename(file.with_extension("new"), &file).unwrap();
        node.signal("HUP");
    };
    write("[names]\nname = \"0xS:echo\"\n");
    // Signals are asynchronous. The old configuration applies until the node handles this one.
    until("the route is loaded", async || call("0xR:name").await == Status::OK).await;
    write("[names]\nname = 7\n");
    write("[names]\nother = \"0xS:echo\"\n");
    until("the route is loaded", async || call("0xR:other").await == Status::OK).await;
    assert_eq!(call("0xR:name").await, Status::NOT_FOUND);
    // A reload without changes adds no journal entry.
    let configs = || {
        let entries = cmtp_tests::load::entries(&node);
        entries.iter().filter(|entry| entry["type"] == "config").count()
    };
    assert_eq!(configs(), 3);
    node.signal("HUP");
    node.signal("HUP");
    write("[names]\nthird = \"0xS:echo\"\n");
    until("the route is loaded", async || call("0xR:third").await == Status::OK).await;
    assert_eq!(configs(), 4);
}

#[tokio::test]
async fn strangers_are_counted_but_get_no_journal_entry() {
    // [JRN-9] [STA-3]
    let mut node = Node::start("");
    let wire = Wire::connect(&node).await;
    let origin = wire.origin(&key(), "0xS:echo");
    for _ in 0..20 {
        let answer = wire.exchange(&[], &origin).await.answer();
        assert_eq!(answer.status(), Status::IDENTITY_REQUIRED);
        assert!(answer.replay.message.seal.unlogged);
    }
    let mut forged = Forge::new(&node, key().public());
    forged.seed = [9; 32];
    let refused = wire.exchange(&[wire.auth(&forged.token(), &key())], &origin).await.answer();
    assert_eq!(refused.status(), Status::TOKEN_INVALID);
    node.signal("TERM");
    assert_eq!(wire.close_code().await, Some(CloseCode::NO_ERROR));
    assert_eq!(node.wait().code(), Some(0));
    let entries = cmtp_tests::load::entries(&node);
    let types: Vec<_> = entries.iter().map(|entry| entry["type"].as_str().unwrap()).collect();
    // The outcome is the node's own session.
    assert_eq!(types, ["opened", "keys", "config", "policy", "outcome", "summary"]);
}

#[tokio::test]
async fn a_stream_is_sealed_incrementally_and_ends_with_its_token() {
    // [QUI-25] [QUI-26]
    let (clock, data) = (Clock::new(), tempfile::tempdir().unwrap());
    let node = clock.start(data.path(), "").unwrap();
    let wire = Wire::connect(&node).await;
    let mut short = Forge::new(&node, key().public());
    let now = cmtp_tests::wire::now() / 1_000_000;
    short.claims["exp"] = (now + 120).into();
    let origin = wire.origin(&key(), "0xS:time:ticks");
    let args = cmtp_codec::Field::bytes(cmtp_spec::FieldIndex::ARGS, "[1000000, 20]");
    let origin = signed(origin.with_private(salt(), args), &key());
    let mut recv = wire.send(&[wire.auth(&short.token(), &key())], &origin).await;
    let (mut reader, mut begun, mut seals) = (FrameReader::new(0), BytesMut::new(), 0);
    while seals < 5 {
        let chunk = recv.read_chunk(usize::MAX, true).await.unwrap().expect("the stream goes on");
        begun.extend_from_slice(&chunk.bytes);
        reader.push_bytes(chunk.bytes);
        while let Some(frame) = reader.next_frame().unwrap() {
            seals += usize::from(matches!(frame, Frame::Interim(_)));
        }
    }
    clock.set("+3m");
    let answer = wire.read_answer_from(begun.freeze(), recv, &origin).await.answer();
    assert!(answer.last().has(cmtp_spec::LayerFlags::CUT));
    let message = &answer.replay.message;
    let segments = message.links.len() - 3;
    assert!(segments > 5 && message.interims.len() == segments - 1, "{segments} segments");
}

#[tokio::test]
async fn the_log_contains_no_secret() {
    let mut node = Node::start_logging("");
    let wire = Wire::connect(&node).await;
    let token = Forge::new(&node, key().public()).token();
    let args = cmtp_codec::Field::bytes(cmtp_spec::FieldIndex::ARGS, "[\"secret-argument\"]");
    let field = cmtp_codec::Field::new("x-secret", "secret-value").unwrap();
    let origin = wire.origin(&key(), "0xS:echo").with_body(salt(), "secret-body");
    let origin = origin.with_private(salt(), args).with_private(salt(), field);
    let answer =
        wire.exchange(&[wire.auth(&token, &key())], &signed(origin, &key())).await.answer();
    assert_eq!(answer.status(), Status::OK);
    node.signal("TERM");
    wire.close_code().await;
    node.wait();
    let log = node.log();
    assert!(log.contains("answered") && log.contains("0xS:echo"), "{log}");
    for secret in ["secret-", &token, token.rsplit('.').next().unwrap()] {
        node.assert_log_lacks(secret);
    }
}

#[test]
fn requests_are_logged_only_with_the_access_log_flag() {
    for (wrapper, lines) in [(&[][..], 0), (&ACCESS_LOG, 1)] {
        let mut node = Node::start_wrapped("", wrapper);
        let home = Home::new();
        let token = node.grant(&home.did, &["--read", "0xS:**"]);
        let url = node.url("0xS:echo");
        let called = home.cmtp(["call", &url, "--token", &token, "--data", "a secret"]);
        called.succeeded();
        node.signal("TERM");
        node.wait();
        let log = node.log();
        let access: Vec<_> = log.lines().filter(|line| line.contains(" access: ")).collect();
        assert_eq!(access.len(), lines, "{log}");
        for part in ["0xS:echo", "200", "127.0.0.1", &home.did] {
            assert!(access.iter().all(|line| line.contains(part)), "{part}: {access:?}");
        }
        node.assert_log_lacks("a secret");
    }
}
