//! `cmtp jetstream`, between a real node and a real nats-server.

mod cluster;
mod export;
mod import;
mod password;

use std::fs;
use std::ops::RangeInclusive;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use async_nats::jetstream::Message;
use cmtp_client::{Beginning, Channel, Events, Request};
use cmtp_codec::{Field, Fqmn};
use cmtp_tests::jetstream::Shop;
use cmtp_tests::load::Caller;
use cmtp_tests::{Node, OutputExt, Running, size, stdout_of};
use futures::{Stream, StreamExt};
use tokio::time::timeout;

async fn scene() -> (Node, Shop, Channel) {
    let node = Node::start("");
    let (shop, channel) = (Shop::new(&node).await, connect(&node));
    (node, shop, channel)
}

fn connect(node: &Node) -> Channel {
    Caller::allowed(node, &["--read", "0xE:**", "--write", "0xE:**", "--write", "0xS:**"]).channel()
}

/// Publishes the numbers as events of the channel `orders`.
async fn publish(channel: &Channel, numbers: RangeInclusive<u32>) {
    for number in numbers {
        assert!(channel.call(write("0xEW:orders", number.to_string())).await.unwrap().is_success());
    }
}

/// Checks that the next messages are these numbers.
async fn expect_messages(
    messages: &mut (impl Stream<Item = Message> + Unpin),
    numbers: RangeInclusive<u32>,
) {
    for number in numbers {
        assert_eq!(messages.next().await.unwrap().payload, number.to_string());
    }
}

/// Follows the channel `paid` from its first event.
fn paid(node: &Node) -> Events {
    Events::new(connect(node), Fqmn::parse("0xE:paid").unwrap(), Beginning::Event(1))
}

async fn next_event(events: &mut Events) -> cmtp_client::Event {
    timeout(Duration::from_secs(60), events.next()).await.unwrap().unwrap().unwrap()
}

/// Checks that the next events are these numbers.
async fn expect_events(events: &mut Events, numbers: RangeInclusive<u32>) {
    for number in numbers {
        assert_eq!(String::from_utf8(next_event(events).await.data()).unwrap(), number.to_string());
    }
}

/// Copies the data of a stopped node. Unlike a backup, such a copy does not know later that it was restored.
fn snapshot(node: &mut Node, to: &Path) {
    node.stop();
    stdout_of(Command::new("cp").arg("-a").arg(node.data()).arg(to));
    node.restart();
}

fn restore(node: &mut Node, from: &Path) {
    node.stop();
    fs::remove_dir_all(node.data()).unwrap();
    stdout_of(Command::new("cp").arg("-a").arg(from).arg(node.data()));
    fs::write(node.data().join("cmtpd.toml"), "").unwrap();
    node.restart();
}

/// Makes the commands forget the node's checkpoints, like a new container. Otherwise the client itself may notice a restore.
fn forget_checkpoints(shop: &Shop) {
    let checkpoints = shop.home.file("logs");
    // A command that ran only briefly has not stored one.
    if checkpoints.exists() {
        fs::remove_dir_all(checkpoints).unwrap();
    }
}

fn write(target: &str, body: impl Into<bytes::Bytes>) -> Request {
    Request::new(Fqmn::parse(target).unwrap()).body(body)
}

#[tokio::test(flavor = "multi_thread")]
async fn events_are_exported_once_and_in_order_alongside_other_publishers() {
    let (node, shop, channel) = scene().await;
    let (context, mut messages) = (shop.context().await, shop.messages("shop.orders").await);
    let noise = tokio::spawn(async move {
        for _ in 0..100_000 {
            context.publish("shop.noise", "x".into()).await.unwrap().await.unwrap();
        }
    });
    for number in 1..=300_u16 {
        let key = Field::new("key", "ä%\r\nNats-Rollup: all").unwrap();
        assert!(
            channel
                .call(write("0xEW:orders", number.to_be_bytes().to_vec()).field(key))
                .await
                .unwrap()
                .is_success()
        );
    }
    for round in 0..6_u16 {
        let _killed =
            Running::start(&mut shop.command("export", &node.url("orders"), "shop.orders"));
        for number in (1..=50).map(|it| 50 * round + it) {
            let message = messages.next().await.unwrap();
            assert_eq!(message.payload[..], number.to_be_bytes());
            assert_eq!(
                message.headers.as_ref().unwrap().get("Cmtp-Key").unwrap().as_str(),
                "%C3%A4%25%0D%0ANats-Rollup: all"
            );
        }
    }
    noise.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_are_exported_and_conflicts_are_reported() {
    let (node, shop, channel) = scene().await;
    let mut messages = shop.messages("shop.changes").await;
    let _running =
        Running::start(&mut shop.command("export", &node.url("0xS:0x001"), "shop.changes"));
    let stream = shop.context().await.get_stream("SHOP").await.unwrap();
    for version in 1..=2 {
        // Simulate a stream whose messages were consumed or have expired.
        stream.purge().await.unwrap();
        assert!(channel.call(write("0xSW:0x001:color", "red")).await.unwrap().is_success());
        let change: serde_json::Value =
            serde_json::from_slice(&messages.next().await.unwrap().payload).unwrap();
        assert!(change["changed"] == "0xS:0x001:color" && change["version"] == version, "{change}");
    }
    for (subject, cure) in [
        ("shop.changes", "a subject of its own"),
        ("shop.new", "--from NUMBER"),
        ("shop.*", "one subject"),
        ("other", "nats stream add"),
        ("", "such as orders.placed"),
    ] {
        let output = shop.command("export", &node.url("orders"), subject).output().unwrap();
        assert!(output.status.code() == Some(2) && output.err().contains(cure), "{output:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_are_imported_once_and_in_order_across_crashes() {
    // [IDM-2] [IDM-8]
    let (mut node, mut shop, channel) = scene().await;
    let step = size(30, 100);
    let context = shop.context().await;
    for number in 1..=12 * step {
        context
            .publish(format!("shop.paid.{}", number % 7), number.to_string().into())
            .await
            .unwrap()
            .await
            .unwrap();
    }
    let mut command = shop.command("import", &node.url("paid"), "shop.paid.*");
    let mut running = Running::start(&mut command);
    let mut events = Events::new(channel, Fqmn::parse("0xE:paid").unwrap(), Beginning::Event(1));
    for number in 1..=12 * step {
        let event =
            timeout(Duration::from_secs(60), events.next()).await.unwrap().unwrap().unwrap();
        assert_eq!(String::from_utf8(event.data()).unwrap(), number.to_string());
        assert_eq!(event.json()["key"], format!("shop.paid.{}", number % 7));
        match (number / step, number % step) {
            (1 | 3, 0) => {
                drop(running);
                running = Running::start(&mut command);
            }
            (5, 0) => {
                shop.server.kill();
                shop.server.restart();
            }
            (8, 0) => {
                node.kill();
                node.restart();
            }
            _ => {}
        }
    }
}
