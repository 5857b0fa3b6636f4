//! Followers that reconnect while a node accepts connections, but has not started its services.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use cmtp_client::{
    Beginning, Channel, Client, ClientConfig, Delivery, Events, Fqmn, Group, Identity, Request,
    Trust,
};
use cmtp_codec::{Pattern, Scope};
use cmtp_server::{Config, Grant, Listener, Node, NodeKeys};

#[tokio::test(flavor = "multi_thread")]
async fn followers_and_members_wait_for_the_services() {
    let data = tempfile::tempdir().unwrap();
    let node = Arc::new(Node::open(&Config::new(data.path())).await.unwrap());
    node.hold_services();
    let listener = Listener::bind(Arc::clone(&node), "127.0.0.1:0".parse().unwrap()).unwrap();
    let port = listener.address().unwrap().port();
    tokio::spawn(async move { listener.run().await });

    let identity = Arc::new(Identity::ephemeral().unwrap());
    let all = || vec![Pattern::parse("0xE:**").unwrap()];
    let scope = Scope::new(all(), all()).unwrap();
    let grant = Grant { to: identity.did(), scope, lifetime: Duration::from_secs(900) };
    let keys = NodeKeys::load_or_create(data.path()).unwrap();
    let token = Some(grant.mint(&keys, UNIX_EPOCH.elapsed().unwrap().as_secs()).unwrap());
    let client = Client::new(ClientConfig { token, ..ClientConfig::new(identity) }).unwrap();
    let channel = Channel::new(client, "127.0.0.1", port, Trust::Pinned(node.did()));

    let orders = Fqmn::parse("0xE:orders").unwrap();
    let mut follower = Events::new(channel.clone(), orders.clone(), Beginning::Event(1));
    let mut member = Group::new(channel.clone(), &orders, "billing").unwrap().join(1);
    let start = async {
        // The follower is rejected meanwhile, too.
        for _ in 0..3 {
            assert!(matches!(member.next().await.unwrap(), Delivery::ClaimsLost(_)));
        }
        node.start_services();
        let publish = Request::new(Fqmn::parse("0xEW:orders").unwrap()).body("tea");
        assert!(channel.call(publish).await.unwrap().is_success());
        assert!(matches!(member.next().await.unwrap(), Delivery::Event(_)));
    };
    let (event, ()) = tokio::join!(follower.next(), start);
    assert_eq!(event.unwrap().unwrap().data(), b"tea");
}
