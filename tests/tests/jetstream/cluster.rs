//! Export and import on three servers with three replicas, alongside another publisher.

use std::time::Duration;

use async_nats::jetstream::Context;
use async_nats::jetstream::message::PublishMessage;
use cmtp_tests::jetstream::{Bridge, Shop};
use cmtp_tests::{Node, PACE, size, size_from, until};
use tokio::sync::watch;

use super::{connect, expect_events, paid, publish};

/// Publishes on another subject of the stream without a pause, and counts the acknowledgements.
async fn compete(context: Context, count: watch::Sender<u64>) {
    while !count.is_closed() {
        if async { context.publish("shop.other", "x".into()).await?.await }.await.is_ok() {
            count.send_modify(|count| *count += 1);
        }
        tokio::time::sleep(size(PACE, Duration::ZERO)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_event_is_copied_once_and_the_stream_stays_healthy() {
    let count: u32 = size_from("CMTP_EVENTS", 60, 300);
    let node = Node::start("");
    let channel = connect(&node);
    let (mut shop, ()) = tokio::join!(Shop::cluster(&node), publish(&channel, 1..=count));
    let context = shop.context().await;
    let (counter, competed) = watch::channel(0);
    tokio::spawn(compete(shop.context().await, counter));
    let competes = async || {
        let before = *competed.borrow();
        until("the other publisher is served", async || *competed.borrow() > before).await;
    };
    competes().await;

    // The events make a round trip, so a duplicate or a gap in either direction shows at the end of it.
    let mut export = shop.command("export", &node.url("orders"), "shop.orders");
    let mut import = shop.command("import", &node.url("paid"), "shop.orders");
    let mut events = paid(&node);
    let bridges = (Bridge::start(&mut export), Bridge::start(&mut import));
    expect_events(&mut events, 1..=count / 2).await;
    drop(bridges);
    let _bridges = (Bridge::start(&mut export), Bridge::start(&mut import));
    expect_events(&mut events, count / 2 + 1..=count).await;

    // A server fails and returns while more events flow.
    let more = async {
        shop.peers[0].kill();
        expect_events(&mut events, count + 1..=count + 25).await;
        shop.peers[0].restart();
        expect_events(&mut events, count + 26..=count + 50).await;
    };
    tokio::join!(publish(&channel, count + 1..=count + 50), more);

    // A purge must not stop the stream either: the export's next message expects a sequence that is gone.
    let stream = context.get_stream_no_info("SHOP").await.unwrap();
    until("a purge", async || stream.purge().filter("shop.orders").await.is_ok()).await;
    publish(&channel, count + 51..=count + 52).await;
    expect_events(&mut events, count + 51..=count + 52).await;

    competes().await;
    until("all replicas are current", async || {
        let cluster = stream.get_info().await.ok().and_then(|info| info.cluster);
        cluster.is_some_and(|it| {
            it.leader.is_some() && it.replicas.iter().filter(|peer| peer.current).count() == 2
        })
    })
    .await;
    let last = PublishMessage::build().payload((count + 53).to_string().into()).message_id("last");
    until("the last message is stored", async || {
        async { context.send_publish("shop.orders", last.clone()).await?.await }.await.is_ok()
    })
    .await;
    expect_events(&mut events, count + 53..=count + 53).await;
}
