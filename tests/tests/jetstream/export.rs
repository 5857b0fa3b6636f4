//! An export whose stream or node has lost something.

use std::fs;
use std::process::Command;
use std::time::Duration;

use async_nats::jetstream::stream::{Config, RetentionPolicy};
use cmtp_client::{Beginning, Events};
use cmtp_codec::Fqmn;
use cmtp_tests::clock::Clock;
use cmtp_tests::jetstream::{Bridge, Shop};
use cmtp_tests::{Home, Node, binary, round_trip, stdout_of, until};

use super::{
    connect, expect_messages, forget_checkpoints, next_event, publish, restore, scene, snapshot,
};

fn export(shop: &Shop, node: &Node, options: &[&str]) -> Bridge {
    Bridge::start(shop.command("export", &node.url("orders"), "shop.orders").args(options))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_purged_subject_is_exported_again_within_the_duplicate_window() {
    let node = Node::start("");
    let config = Config { duplicate_window: Duration::from_secs(3600), ..Config::default() };
    let (shop, channel) = (Shop::with(&node, "", config).await, connect(&node));
    let mut messages = shop.messages("shop.orders").await;
    publish(&channel, 1..=5).await;
    for round in 0..3 {
        shop.stream().await.purge().await.unwrap();
        let running = export(&shop, &node, &["--from", "1"]);
        expect_messages(&mut messages, 1..=5).await;
        assert_eq!(running.terminate().await.contains("Remove --from"), round > 0);
    }
    let _running = export(&shop, &node, &["--from", "1"]);
    publish(&channel, 6..=6).await;
    expect_messages(&mut messages, 6..=6).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_purge_after_a_restart_does_not_lose_the_position() {
    let (node, shop, channel) = scene().await;
    let mut messages = shop.messages("shop.orders").await;
    publish(&channel, 1..=2).await;
    let running = export(&shop, &node, &[]);
    expect_messages(&mut messages, 1..=2).await;
    running.terminate().await;
    let client = async_nats::connect(&shop.server.url).await.unwrap();
    let mut replies = client.subscribe("_INBOX.>").await.unwrap();
    round_trip(&client).await;
    let _running = export(&shop, &node, &["--from", "1"]);
    // Until the export has read the subject's last message.
    while !futures::StreamExt::next(&mut replies)
        .await
        .is_some_and(|reply| String::from_utf8_lossy(&reply.payload).contains("stream_msg_get"))
    {
    }
    shop.stream().await.purge().await.unwrap();
    publish(&channel, 3..=3).await;
    expect_messages(&mut messages, 3..=3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_that_removes_consumed_messages_needs_from() {
    let node = Node::start("");
    for retention in [RetentionPolicy::Interest, RetentionPolicy::WorkQueue] {
        let shop = Shop::with(&node, "", Config { retention, ..Config::default() }).await;
        export(&shop, &node, &[]).exits(2, "use a stream with retention limits").await;
        let _running = export(&shop, &node, &["--from", "1"]);
        publish(&connect(&node), 1..=1).await;
        let stream = shop.stream().await;
        until("an event", async || stream.get_info().await.unwrap().state.last_sequence > 0).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_stops_the_export() {
    let (mut node, shop, _) = scene().await;
    let mut messages = shop.messages("shop.orders").await;
    let copy = shop.home.file("snapshot");
    publish(&connect(&node), 1..=1).await;
    snapshot(&mut node, &copy);
    publish(&connect(&node), 2..=3).await;
    let running = export(&shop, &node, &[]);
    expect_messages(&mut messages, 1..=3).await;
    running.terminate().await;

    // The numbers 2 and 3 are given again.
    restore(&mut node, &copy);
    forget_checkpoints(&shop);
    publish(&connect(&node), 12..=14).await;
    export(&shop, &node, &[]).exits(1, "restored from a backup").await;
    assert_eq!(shop.stream().await.cached_info().state.messages, 3);

    shop.stream().await.purge().await.unwrap();
    let _running = export(&shop, &node, &["--from", "2"]);
    expect_messages(&mut messages, 12..=14).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_events_are_reported() {
    // [RET-4]
    let (clock, home, data) = (Clock::new(), Home::new(), tempfile::tempdir().unwrap());
    clock.set("-9d");
    let mut node = clock.start(data.path(), "").unwrap();
    let mut grant = Command::new("env");
    grant.args(clock.variables()).arg(binary("cmtpd")).args(["grant", "--write", "0xE:**"]);
    let token = stdout_of(grant.args(["--to", &home.did, "--data"]).arg(data.path()));
    for number in ["1", "2"] {
        let line = ["pub", &node.url("orders"), number, "--token", token.trim()];
        assert!(clock.cmtp(&home, &line).status.success());
    }
    node.stop();
    clock.set("+0");
    node.restart();
    publish(&connect(&node), 3..=3).await;
    node.stop();
    fs::write(data.path().join("cmtpd.toml"), "[retention]\nclock-wait = \"0s\"\nage = \"7d\"")
        .unwrap();
    node.restart();
    let (channel, orders) = (connect(&node), Fqmn::parse("0xE:orders").unwrap());
    until("the old events expire", async || {
        let mut events = Events::new(channel.clone(), orders.clone(), Beginning::Event(1));
        next_event(&mut events).await.sequence() == 3
    })
    .await;

    let shop = Shop::new(&node).await;
    let running = export(&shop, &node, &[]);
    expect_messages(&mut shop.messages("shop.orders").await, 3..=3).await;
    running.says("events 1 to 2 expired").await;
}
