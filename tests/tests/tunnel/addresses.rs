//! The address and the rights of a tunnel's client.

use cmtp_base::LocalMark;
use cmtp_codec::{Digest, SigningKey};
use cmtp_spec::{FieldIndex, binding};
use cmtp_tests::session::Persona;
use cmtp_tests::tunnel::{Tunnel, Upgrade, upgrade_request};
use cmtp_tests::wire::Wire;
use cmtp_tests::{Node, OutputExt, assert_has, reserve_port, until};
use futures::future::join_all;

use super::{WireCaller, await_metric, metrics_table};

const BEHIND_PROXY: &str = "[https]\nplain = true\nproxies = [\"127.0.0.1\"]\n";

#[tokio::test]
async fn the_log_has_the_clients_address_and_never_loopback() {
    // [TUN-13]
    let forwarded = |address: &str| upgrade_request(&[&format!("x-forwarded-for: {address}")]);
    let proxied = |address: &str| {
        format!("PROXY TCP4 {address} 127.0.0.1 1 2\r\n{}", forwarded("203.0.113.9"))
    };
    for (table, requests) in [
        (String::new(), vec![(forwarded("198.51.100.1"), "192.0.0.8")]),
        (
            BEHIND_PROXY.to_owned(),
            vec![
                (forwarded("198.51.100.1"), "198.51.100.1"),
                (forwarded("2001:db8::7"), "2001:db8::7"),
                (forwarded("::1"), "192.0.0.8"),
                (upgrade_request(&[]), "192.0.0.8"),
            ],
        ),
        (
            format!("{BEHIND_PROXY}proxy-protocol = true\n"),
            vec![(proxied("198.51.100.2"), "198.51.100.2"), (proxied("127.0.0.2"), "192.0.0.8")],
        ),
    ] {
        let node = Node::start_with_tunnel(&format!("access-log = true\n{table}"));
        let caller = WireCaller::new(&node);
        let last_call = || {
            let log = node.log();
            log.lines().rfind(|line| line.contains("0xS:echo")).unwrap_or_default().to_owned()
        };
        for (request, address) in requests {
            let tunnel = Tunnel::over(Upgrade::send(&node.address, &request).await.opened());
            caller.echo(&tunnel.wire().await, b"").await;
            let parts = [&format!("from={address} "), "transport=\"tunnel\""];
            until(address, async || parts.iter().all(|it| last_call().contains(it))).await;
        }
        caller.echo(&Wire::connect(&node).await, b"").await;
        until("UDP is logged", async || last_call().contains("from=127.0.0.1 ")).await;
        assert!(!last_call().contains("transport"));
        assert_has(&node.log(), &["opened", binding::TUNNEL_PATH]);
    }
}

#[tokio::test]
async fn bad_tokens_through_a_local_proxy_do_not_lock_out_the_operator() {
    // [TUN-13] [QUI-29]
    let node = Node::start_with_tunnel(BEHIND_PROXY);
    let caller = WireCaller::new(&node);
    let stranger = WireCaller { token: "wrong".to_owned(), ..WireCaller::new(&node) };
    let is_rejected = async || {
        let upgrade = Upgrade::request(&node.address, &[]).await;
        if upgrade.status != 101 {
            assert_has(&upgrade.text, &["HTTP/1.1 429", "too many invalid tokens"]);
            return true;
        }
        let tunnel = Tunnel::over(upgrade.opened());
        let wire = tunnel.wire().await;
        let request = stranger.echo_request(&wire, b"");
        let auth = stranger.auth(&wire);
        join_all((0..8).map(|_| wire.glance(&auth, &request))).await;
        false
    };
    until("the tunnels are rejected", async || {
        join_all((0..8).map(|_| is_rejected())).await.contains(&true)
    })
    .await;
    caller.echo(&Wire::connect(&node).await, b"").await;
    node.cmtpd(&["status"]).succeeded();
    let other = Tunnel::open(&node.address, &["x-forwarded-for: 198.51.100.1"]).await;
    caller.echo(&other.wire().await, b"").await;
}

#[tokio::test]
async fn tunnels_have_connection_limits_of_their_own() {
    // [TUN-13] [TUN-6] [LIM-6]
    let port = reserve_port();
    let limits = "[limits]\nconnections-max = 3\nconnections-per-address-max = 2\n";
    let node = Node::start_with_tunnel(&format!("{BEHIND_PROXY}{limits}{}", metrics_table(port)));
    let from = async |address: &str| {
        Upgrade::request(&node.address, &[&format!("x-forwarded-for: {address}")]).await
    };
    let mut open = Vec::new();
    for (address, status) in [
        ("127.0.0.1", 101),
        ("127.0.0.2", 101),
        ("127.0.0.3", 503),
        ("198.51.100.1", 101),
        ("198.51.100.2", 503),
    ] {
        let upgrade = from(address).await;
        assert_eq!(upgrade.status, status, "{address}");
        if status == 101 {
            let tunnel = Tunnel::over(upgrade.opened());
            open.push((tunnel.wire().await, tunnel));
        }
    }
    await_metric(port, "cmtpd_tunnels 3").await;
    WireCaller::new(&node).echo(&Wire::connect(&node).await, b"").await;
    // The tunnel is cut, and its connection has sent no close.
    let (_wire, cut) = open.pop().unwrap();
    drop(cut);
    await_metric(port, "cmtpd_tunnels 2").await;
    until("the slot is free", async || from("198.51.100.2").await.status == 101).await;
}

#[tokio::test]
async fn a_tunnel_is_not_local_even_with_the_mark() {
    // [TUN-12] [POL-1]
    let node = Node::start_with_tunnel("");
    let key = SigningKey::from_seed(&[8; 32]).unwrap();
    let denial = async |wire: Wire, is_marked: bool| {
        let exporter = &wire.proved(wire.root(), b"")[..32];
        let _mark = is_marked.then(|| LocalMark::set(&Digest::of(exporter)).unwrap());
        let guest = Persona { wire: &wire, key: &key };
        let auth = wire.auth(&guest.session().await.token, &key);
        let answer = guest.call(auth, "0xR:missing.example", None).await.answer();
        (answer.status(), answer.last().text(FieldIndex::DETAIL).map(str::to_owned))
    };
    let remote = denial(Wire::connect(&node).await, false).await;
    assert_ne!(denial(Wire::connect(&node).await, true).await, remote);
    let tunnel = Tunnel::open(&node.address, &[]).await;
    assert_eq!(denial(tunnel.wire().await, true).await, remote);
}

#[tokio::test]
async fn a_tunnel_carries_no_link_between_nodes() {
    let node = Node::start_with_tunnel("");
    let tunnel = Tunnel::open(&node.address, &[]).await;
    let error = tunnel.dial(binding::PEER_ALPN).await.unwrap_err();
    assert_has(&error.to_string(), &["known protocol"]);
    tunnel.closed().await;
}
