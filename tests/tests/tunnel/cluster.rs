//! Tunnels to the members of a cluster.

use cmtp_tests::cluster::Cluster;
use cmtp_tests::tunnel::{TRANSPORT, Tunnel, Upgrade};
use cmtp_tests::wire::Ending;
use cmtp_tests::{Home, assert_has, until};

use super::WireCaller;

#[tokio::test]
async fn only_a_leader_with_its_lease_uses_a_tunnel() {
    // [TUN-17] [CLU-11]
    let mut cluster = Cluster::start("", 3);
    let table = "[https]\nplain = true\ntunnel = true\nlisten = \"127.0.0.1:PORT\"\n";
    let addresses = cluster.restart_with_ports(table);
    let mut found = None;
    // An election may come at any time.
    until("only the leader accepts a tunnel", async || {
        // Before the upgrade, because this can outlast the time for a handshake.
        let leader = cluster.leader();
        let mut opened = Vec::new();
        for (id, address) in &addresses {
            let upgrade = Upgrade::request(address, &[]).await;
            match upgrade.status {
                101 => opened.push((*id, Tunnel::over(upgrade.opened()))),
                _ => assert_has(&upgrade.text, &["HTTP/1.1 503"]),
            }
        }
        found = opened.pop().filter(|(id, _)| opened.is_empty() && *id == leader);
        found.is_some()
    })
    .await;
    let (leader, tunnel) = found.unwrap();
    let wire = tunnel.wire().await;
    let (mut send, recv) = wire.open().await;
    let followers = Vec::from_iter(cluster.ids().into_iter().filter(|id| *id != leader));
    followers.iter().for_each(|id| cluster[*id].signal("STOP"));
    until("the leader loses its lease", async || {
        Upgrade::request(&addresses[&leader], &[]).await.status == 503
    })
    .await;
    // A request without a token is rejected without a commit, so only the lease holds the response back.
    let request = WireCaller::new(&cluster[leader]).echo_request(&wire, b"");
    let mut bytes = bytes::BytesMut::new();
    request.encode(&mut bytes);
    let _or_closed = send.write_all(&bytes).await;
    let _or_closed = send.finish();
    let ending = wire.read_answer(recv, &request).await;
    assert!(matches!(ending, Ending::Closed(_)), "{ending:?}");
    tunnel.closed().await;

    cluster[leader].kill();
    followers.iter().for_each(|id| cluster[*id].signal("CONT"));
    let all = Vec::from_iter(addresses.values().map(String::as_str)).join(",");
    let home = Home::new();
    let mut call = home.command();
    call.args(["call", &format!("cmtp://{}@{all}/0xS:echo", cluster.did), "--login"]);
    call.env(TRANSPORT, "tcp");
    until("the client finds the new leader", async || call.output().unwrap().status.success())
        .await;
    for id in followers {
        let log = cluster[id].log();
        let is_about_leading = |line: &&str| line.contains("does not lead its cluster");
        assert!(!log.lines().filter(is_about_leading).any(|it| it.contains("WARN")), "{log}");
    }
}
