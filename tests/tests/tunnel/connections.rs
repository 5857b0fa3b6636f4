//! The life of a tunnel's connection.

use std::time::Duration;

use cmtp_spec::{CloseCode, Status, binding, limits};
use cmtp_tests::tunnel::{Tunnel, Upgrade};
use cmtp_tests::wire::Wire;
use cmtp_tests::{Node, OutputExt, reserve_port, until};
use futures::future::join_all;
use rustls::pki_types::CertificateDer;
use tokio::io::{self, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

use super::{WireCaller, await_end, await_metric, metrics_table};

const TEXT: u8 = 0x81;
const BINARY: u8 = 0x82;
const PING: u8 = 0x89;

/// Returns a client's frame. Its mask is zero, and changes nothing.
fn frame(first: u8, payload: &[u8]) -> Vec<u8> {
    let length = match payload.len() {
        short @ ..126 => vec![0x80 | short as u8],
        medium @ ..65_536 => [&[0xfe][..], &(medium as u16).to_be_bytes()].concat(),
        long => [&[0xff][..], &(long as u64).to_be_bytes()].concat(),
    };
    [&[first][..], &length, &[0; 4], payload].concat()
}

async fn open(node: &Node) -> TcpStream {
    Upgrade::request(&node.address, &[]).await.opened()
}

/// Passes bytes on as a proxy does, and keeps a copy.
async fn record(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    seen: &mut Vec<u8>,
) {
    loop {
        let start = seen.len();
        assert!(from.read_buf(seen).await.unwrap() > 0);
        to.write_all(&seen[start..]).await.unwrap();
    }
}

#[tokio::test]
async fn an_invalid_message_closes_only_its_tunnel() {
    // [TUN-3]
    let node = Node::start_with_tunnel("");
    let caller = WireCaller::new(&node);
    let other = Tunnel::open(&node.address, &[]).await;
    let wire = other.wire().await;
    let too_long = [0, 1, 7].repeat(limits::TUNNEL_MESSAGE_MAX as usize / 3 + 1);
    let (first_half, second_half) = too_long.split_at(too_long.len() / 2);
    let large_datagram = [&[0x20, 0][..], &[7; 0x2000]].concat();
    for (name, bytes) in [
        ("text", frame(TEXT, b"\0\x01x")),
        ("empty", frame(BINARY, b"")),
        ("half a length", frame(BINARY, b"\0")),
        ("truncated", frame(BINARY, b"\0\x01x\0\x02y")),
        ("a large datagram", frame(BINARY, &large_datagram)),
        ("too long", frame(BINARY, &too_long)),
        ("too long in fragments", [frame(0x02, first_half), frame(0x80, second_half)].concat()),
        ("a huge length", [&[BINARY, 0xff][..], &(1_u64 << 62).to_be_bytes(), &[0; 4]].concat()),
        ("no mask", vec![BINARY, 3, 0, 1, 7]),
        ("compressed", frame(BINARY | 0x40, b"\0\x01x")),
    ] {
        // The tunnel has its connection, so no deadline closes it.
        let (near, far) = io::duplex(1 << 16);
        let tunnel = Tunnel::over(near);
        let (mut from_client, mut to_client) = io::split(far);
        let (mut from_node, mut to_node) = open(&node).await.into_split();
        let connecting = tunnel.wire();
        let _wire = tokio::select! {
            wire = connecting => wire,
            ended = io::copy(&mut from_client, &mut to_node) => panic!("{ended:?}"),
            ended = io::copy(&mut from_node, &mut to_client) => panic!("{ended:?}"),
        };
        let _or_reset = to_node.write_all(&bytes).await;
        // Sooner than the idle timeout.
        let ended = tokio::time::timeout(Duration::from_secs(25), await_end(from_node)).await;
        assert!(ended.is_ok(), "{name}");
        caller.echo(&wire, name.as_bytes()).await;
    }
}

#[tokio::test]
async fn a_tunnel_has_one_connection_which_outlasts_the_timeouts() {
    // [TUN-14] [TUN-15]
    let config =
        "[https]\nplain = true\nidle-timeout-ms = 5000\n[limits]\nidle-timeout-ms = 8000\n";
    let node = Node::start_with_tunnel(config);
    let tunnel = Tunnel::open(&node.address, &[]).await;
    let wire = tunnel.wire().await;
    // These get ten seconds for their handshake, whatever else they send.
    let silent = await_end(open(&node).await);
    let (reader, mut writer) = open(&node).await.into_split();
    let busy = async {
        let noise = [frame(PING, b""), frame(BINARY, b"\0\x01x")].concat();
        until("the node closes the tunnel", async || writer.write_all(&noise).await.is_err()).await;
    };
    let second = async {
        let dialled = tunnel.dial(binding::ALPN).await;
        assert!(dialled.is_err(), "a tunnel has a second connection");
        std::future::pending::<()>().await;
    };
    tokio::select! {
        _ = async { tokio::join!(silent, busy, await_end(reader)) } => {}
        () = second => {}
    }
    WireCaller::new(&node).echo(&wire, b"still open").await;
    wire.connection.close(0_u32.into(), b"");
    tunnel.closed().await;
}

#[tokio::test]
async fn a_proxy_reads_nothing_and_its_replay_runs_nothing() {
    const SECRET: &[u8] = b"the proxy must not see this";
    let node = Node::start_with_tunnel("access-log = true\n");
    let caller = WireCaller::new(&node);
    let (near, far) = io::duplex(1 << 16);
    let tunnel = Tunnel::over(near);
    let (from_client, to_client) = io::split(far);
    let (from_node, to_node) = open(&node).await.into_split();
    let mut sent = Vec::new();
    let mut received = Vec::new();
    tokio::select! {
        () = record(from_client, to_node, &mut sent) => {}
        () = record(from_node, to_client, &mut received) => {}
        () = async { caller.echo(&tunnel.wire().await, SECRET).await } => {}
    }
    // The node's frames have no mask, and its response repeats the secret.
    assert!(!received.windows(SECRET.len()).any(|it| it == SECRET));
    let mut replay = open(&node).await;
    replay.write_all(&sent).await.unwrap();
    // The node takes the first datagram for a new handshake, which the rest cannot finish.
    assert_eq!(replay.read_u8().await.unwrap(), BINARY);
    await_end(replay).await;
    assert_eq!(node.log().matches("0xS:echo").count(), 1, "{}", node.log());
}

#[tokio::test]
async fn a_client_that_stops_reading_loses_its_tunnel() {
    // [TUN-5] [TUN-14]
    let port = reserve_port();
    let node = Node::start_with_tunnel(&format!(
        "[limits]\nidle-timeout-ms = 5000\n{}",
        metrics_table(port)
    ));
    let caller = WireCaller::new(&node);
    let (near, far) = io::duplex(1 << 16);
    let tunnel = Tunnel::over(near);
    let (mut from_client, mut to_client) = io::split(far);
    let (mut from_node, mut to_node) = open(&node).await.into_split();
    tokio::spawn(async move {
        let _or_reset = io::copy(&mut from_client, &mut to_node).await;
    });
    let connecting = async {
        let wire = tunnel.wire().await;
        caller.echo(&wire, b"").await;
        wire
    };
    let wire = tokio::select! {
        wire = connecting => wire,
        ended = io::copy(&mut from_node, &mut to_client) => panic!("{ended:?}"),
    };
    let auth = caller.auth(&wire);
    let requests = Vec::from_iter((0..8).map(|_| caller.echo_request(&wire, &[7; 200_000])));
    let unread = async {
        let _streams = join_all(requests.iter().map(|it| wire.send(&auth, it))).await;
        std::future::pending::<()>().await;
    };
    let others = async {
        let other = Tunnel::open(&node.address, &[]).await;
        caller.echo(&other.wire().await, &[7; 200_000]).await;
        drop(other);
        await_metric(port, "cmtpd_tunnels 0").await;
        await_metric(port, "cmtp_door_connections 0").await;
    };
    tokio::select! {
        () = unread => {}
        () = others => {}
    }
}

#[tokio::test]
async fn a_new_tunnel_has_the_rotated_key() {
    // [QUI-3]
    let node = Node::start_with_tunnel("");
    let key_of = |wire: &Wire| {
        let chain = wire.connection.peer_identity().unwrap();
        let chain = chain.downcast::<Vec<CertificateDer>>().unwrap();
        let has = |key: &[u8; 32]| chain[0].windows(32).any(|it| it == key);
        wire.keys.keys.iter().find(|it| has(&it.key.0)).expect("a listed key").key
    };
    let old = Tunnel::open(&node.address, &[]).await;
    let before = old.wire().await;
    node.cmtpd(&["keys", "rotate"]).succeeded();
    node.reload();
    let new = Tunnel::open(&node.address, &[]).await;
    let after = key_of(&new.wire().await);
    assert_ne!(after, key_of(&before));
    until("UDP has that key", async || key_of(&Wire::connect(&node).await) == after).await;
}

#[tokio::test]
async fn a_stop_keeps_a_tunnel_for_the_drain_of_quic() {
    // [TUN-16]
    let mut node = Node::start_with_tunnel("");
    let caller = WireCaller::new(&node);
    let idle = Tunnel::open(&node.address, &[]).await;
    let idle_wire = idle.wire().await;
    let tunnel = Tunnel::open(&node.address, &[]).await;
    let mut wire = tunnel.wire().await;
    // More than the client's window, so the node waits until the client reads.
    let request = caller.echo_request(&wire, &vec![7; 2_000_000]);
    let mut response = wire.send(&caller.auth(&wire), &request).await;
    let begun = response.read_chunk(1, true).await.unwrap().unwrap().bytes;
    node.signal("TERM");
    wire.goaway().await;
    // The listener's own connections get 12.5 seconds in all.
    let waited = tokio::time::timeout(Duration::from_secs(13), wire.connection.closed()).await;
    assert!(waited.is_err(), "{waited:?}");
    assert!(TcpStream::connect(&node.address).await.is_err());
    let answer = wire.read_answer_from(begun, response, &request).await.answer();
    assert_eq!(answer.status(), Status::OK);
    for wire in [&wire, &idle_wire] {
        assert_eq!(wire.close_code().await, Some(CloseCode::NO_ERROR));
    }
    assert_eq!(node.wait().code(), Some(0));
    node.await_log("all requests have finished");
}
