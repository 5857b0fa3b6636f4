//! Connections over slow, missing and link-local networks.

use std::net::SocketAddr;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use cmtp_tests::network::Network;
use cmtp_tests::{Node, OutputExt, assert_has, stdout_of};
use tokio::net::UdpSocket;

use super::{User, error};

#[tokio::test(flavor = "multi_thread")]
async fn a_handshake_may_outlast_the_wait_for_the_first_reply() {
    let user = User::new();
    let front = Arc::new(UdpSocket::bind("127.0.0.1:0").await.unwrap());
    let url = format!("cmtp://{}", front.local_addr().unwrap());
    tokio::spawn(relay(front, user.node.address.parse().unwrap()));
    let output = user.run_with(&url, "call 0xS:echo -d hi --timeout 2m");
    assert_eq!(output.succeeded().out(), "hi");
}

/// Passes packets between one client and `node`. Two round trips take more than five seconds.
async fn relay(socket: Arc<UdpSocket>, node: SocketAddr) {
    let mut client = node;
    let mut buffer = [0; 2048];
    while let Ok((length, from)) = socket.recv_from(&mut buffer).await {
        client = if from == node { client } else { from };
        let to = if from == node { client } else { node };
        let packet = buffer[..length].to_vec();
        let socket = Arc::clone(&socket);
        tokio::spawn(async move {
            tokio::time::sleep(Duration::from_millis(1300)).await;
            socket.send_to(&packet, to).await
        });
    }
}

#[test]
fn a_missing_route_is_not_blamed_on_a_firewall() {
    let Some(_network) = Network::enter() else { return };
    let message = error(&User::new().run("call cmtp://198.51.100.1/0xS:echo"), 3);
    assert_has(&message, &["no route to 198.51.100.1:4433"]);
    assert!(!message.contains("firewall"), "{message}");
}

#[test]
fn a_link_local_address_has_a_zone() {
    let Some(_network) = Network::enter() else { return };
    stdout_of(Command::new("ip").args("address add fe80::1/64 dev lo nodad".split(' ')));
    let data = tempfile::tempdir().unwrap();
    let user = User::on(Node::start_at(data.path(), "", "[::]:4433", Vec::new()));
    let output = user
        .run_with("", &format!("call cmtp://[fe80::1%lo]/0xS:echo -d hi --pin {}", user.node.did));
    assert_eq!(output.succeeded().out(), "hi");
}

#[test]
fn an_opcode_a_peer_or_a_name_follows_a_host() {
    // Without a network, the lookup fails at once.
    let Some(_network) = Network::enter() else { return };
    let user = User::new();
    for target in
        ["0xS:echo", "0Sx:echo", "0xS:files:a/b", "@bank/rates/eur", "hello.mcom", "hello.mcom:hi"]
    {
        assert_has(
            &error(&user.run(&format!("call prod/{target}")), 3),
            &["prod: ", "check the host"],
        );
    }
}
