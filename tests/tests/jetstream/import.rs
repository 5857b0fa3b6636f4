//! Stream selection, server limits and loss detection in an import.

use std::ops::RangeInclusive;
use std::time::Duration;

use async_nats::HeaderMap;
use async_nats::jetstream::AckKind;
use async_nats::jetstream::consumer::PullConsumer;
use async_nats::jetstream::stream::{Config, ConsumerLimits, Source};
use cmtp_tests::jetstream::{Bridge, Shop};
use cmtp_tests::{Node, until};
use futures::TryStreamExt;

use super::{expect_events, forget_checkpoints, next_event, paid, restore, scene, snapshot};

fn import(shop: &Shop, node: &Node, options: &[&str]) -> Bridge {
    Bridge::start(shop.command("import", &node.url("paid"), "shop.paid").args(options))
}

async fn send(shop: &Shop, subject: &'static str, numbers: RangeInclusive<u32>) {
    let context = shop.context().await;
    for number in numbers {
        context.publish(subject, number.to_string().into()).await.unwrap().await.unwrap();
    }
}

/// The name of the stream's only consumer.
async fn consumer(shop: &Shop) -> String {
    shop.stream().await.consumer_names().try_next().await.unwrap().unwrap()
}

async fn remove_consumer(shop: &Shop) {
    shop.stream().await.delete_consumer(&consumer(shop).await).await.unwrap();
}

fn subjects(subject: &str) -> Config {
    Config { subjects: vec![subject.to_owned()], ..Config::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_of_several_streams_has_to_be_named() {
    let node = Node::start("");
    let shop = Shop::with(&node, "domain: hub", subjects("shop.eu")).await;
    let context = shop.context().await;
    let mirror = Some(Source { name: "US".to_owned(), ..Source::default() });
    for (name, config) in [
        ("US", subjects("shop.us")),
        ("LOGS", subjects("logs")),
        ("MIRROR", Config { mirror, ..Config::default() }),
    ] {
        context.create_stream(Config { name: name.to_owned(), ..config }).await.unwrap();
    }
    send(&shop, "shop.eu", 1..=1).await;
    send(&shop, "shop.us", 2..=2).await;
    let import = |options: &[&str]| {
        Bridge::start(shop.command("import", &node.url("paid"), "shop.>").args(options))
    };
    import(&[]).exits(2, "SHOP, US; run one import for each, with --stream").await;
    import(&["--stream", "LOGS"]).exits(2, "no subject that matches shop.>").await;
    import(&["--stream", "NONE"]).exits(2, "nats stream ls").await;
    import(&["--domain", "leaf"]).exits(2, "check --domain").await;
    let mut events = paid(&node);
    let _eu = import(&["--stream", "SHOP", "--domain", "hub"]);
    expect_events(&mut events, 1..=1).await;
    let _us = import(&["--stream", "MIRROR", "--from", "1"]);
    expect_events(&mut events, 2..=2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_small_batch_limit_and_any_case_of_content_type_work() {
    let node = Node::start("");
    let shop = Shop::with(&node, "limits { max_request_batch: 2 }", Config::default()).await;
    let (context, names) = (shop.context().await, ["Content-Type", "content-type", "CONTENT-TYPE"]);
    for name in names {
        let mut headers = HeaderMap::new();
        headers.insert(name, "text/csv");
        context
            .publish_with_headers("shop.paid", headers, "a,b".into())
            .await
            .unwrap()
            .await
            .unwrap();
    }
    let (_running, mut events) = (import(&shop, &node, &[]), paid(&node));
    for name in names {
        assert_eq!(next_event(&mut events).await.json()["content_type"], "text/csv", "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_consumer_is_never_replaced_silently() {
    let node = Node::start("");
    let limits =
        ConsumerLimits { inactive_threshold: Duration::from_secs(3600), max_ack_pending: 100 };
    let config = Config { consumer_limits: Some(limits), ..Config::default() };
    let shop = Shop::with(&node, "", config).await;
    send(&shop, "shop.paid", 1..=2).await;
    let (running, mut events) = (import(&shop, &node, &[]), paid(&node));
    expect_events(&mut events, 1..=2).await;
    running.says("remove inactive_threshold").await;

    // A running import knows its position.
    remove_consumer(&shop).await;
    send(&shop, "shop.paid", 3..=3).await;
    expect_events(&mut events, 3..=3).await;
    assert!(running.terminate().await.contains("was removed; resuming at sequence"));

    let running = import(&shop, &node, &["--from", "2"]);
    running.says("--from is ignored").await;
    running.terminate().await;
    remove_consumer(&shop).await;
    import(&shop, &node, &[]).exits(1, "once with --from").await;
    let running = import(&shop, &node, &["--from", "2"]);
    running.says("importing from sequence 2, even if an earlier consumer did").await;
    expect_events(&mut events, 2..=3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn discarded_messages_are_reported() {
    let node = Node::start("");
    let shop = Shop::with(&node, "", Config { max_messages: 3, ..subjects("shop.paid") }).await;
    let mut events = paid(&node);
    let mut resume = async |numbers| {
        let running = import(&shop, &node, &[]);
        expect_events(&mut events, numbers).await;
        running.terminate().await
    };
    send(&shop, "shop.paid", 1..=1).await;
    assert!(!resume(1..=1).await.contains("discarded"));
    send(&shop, "shop.paid", 2..=9).await;
    assert!(resume(7..=9).await.contains("messages 2 to 6 were discarded"));

    // A purge moves the consumer's ack floor, as if the messages had been imported.
    send(&shop, "shop.paid", 10..=11).await;
    shop.stream().await.purge().await.unwrap();
    send(&shop, "shop.paid", 12..=12).await;
    assert!(resume(12..=12).await.contains("messages 10 to 11 were discarded"));

    send(&shop, "shop.paid", 13..=14).await;
    shop.stream().await.delete_message(13).await.unwrap();
    assert!(resume(14..=14).await.contains("message 13 was discarded"));

    // Only imported messages are discarded.
    send(&shop, "shop.paid", 15..=17).await;
    assert!(!resume(15..=17).await.contains("discarded"));
}

#[tokio::test(flavor = "multi_thread")]
async fn other_subjects_are_not_reported_as_a_gap() {
    let (node, shop, _) = scene().await;
    send(&shop, "shop.paid", 1..=1).await;
    send(&shop, "shop.other", 1..=3).await;
    send(&shop, "shop.paid", 2..=2).await;
    send(&shop, "shop.other", 4..=5).await;
    let (running, mut events) = (import(&shop, &node, &[]), paid(&node));
    expect_events(&mut events, 1..=2).await;
    all_acknowledged(&shop).await;
    assert!(!running.terminate().await.contains("discarded"));
    shop.stream().await.purge().await.unwrap();
    send(&shop, "shop.paid", 3..=3).await;
    let running = import(&shop, &node, &[]);
    expect_events(&mut events, 3..=3).await;
    assert!(!running.terminate().await.contains("discarded"));
}

async fn all_acknowledged(shop: &Shop) {
    let (stream, name) = (shop.stream().await, consumer(shop).await);
    let is_done = async || stream.consumer_info(&name).await.unwrap().num_ack_pending == 0;
    until("all messages are acknowledged", is_done).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sigterm_finishes_the_messages_in_flight() {
    let (node, shop, _) = scene().await;
    send(&shop, "shop.paid", 1..=300).await;
    let (running, mut events) = (import(&shop, &node, &["--concurrency", "16"]), paid(&node));
    next_event(&mut events).await;
    running.terminate().await;
    let marker = super::connect(&node).call(super::write("0xEW:paid", "end")).await.unwrap();
    let published = marker.number(cmtp_spec::FieldIndex::SEQUENCE).unwrap() - 1;
    let (stream, name) = (shop.stream().await, consumer(&shop).await);
    until("every published message is acknowledged", async || {
        let info = stream.consumer_info(&name).await.unwrap();
        300 - info.num_pending - info.num_ack_pending as u64 == published
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_long_pause_only_an_unsent_message_is_published() {
    let (node, shop, _) = scene().await;
    let mut events = paid(&node);
    send(&shop, "shop.paid", 1..=1).await;
    let running = import(&shop, &node, &[]);
    expect_events(&mut events, 1..=1).await;
    all_acknowledged(&shop).await;
    running.terminate().await;
    let (stream, name) = (shop.stream().await, consumer(&shop).await);
    // Leaves a message in flight, as an import did long ago.
    let pause = async |number: u32| {
        send(&shop, "shop.paid", number..=number).await;
        let pull: PullConsumer = stream.get_consumer(&name).await.unwrap();
        let mut batch = pull.batch().max_messages(1).messages().await.unwrap();
        batch.try_next().await.unwrap().unwrap().ack_with(AckKind::Nak(None)).await.unwrap();
        let mut config = pull.cached_info().config.clone();
        config.metadata.insert("cmtp-id-time".to_owned(), "1".to_owned());
        stream.update_consumer(config).await.unwrap();
    };
    pause(2).await;
    let running = import(&shop, &node, &[]);
    expect_events(&mut events, 2..=2).await;
    all_acknowledged(&shop).await;
    drop(running);
    pause(3).await;
    for _start in 0..2 {
        import(&shop, &node, &[]).exits(1, "may be published already").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_backup_stops_even_an_idle_import() {
    let (mut node, shop, _) = scene().await;
    let backup = shop.home.file("backup");
    assert!(node.cmtpd(&["backup", backup.to_str().unwrap()]).status.success());
    send(&shop, "shop.paid", 1..=2).await;
    let running = import(&shop, &node, &[]);
    expect_events(&mut paid(&node), 1..=2).await;
    restore(&mut node, &backup);
    running.exits(1, "restored from a backup").await;
    let advice = format!("nats consumer rm SHOP {}", consumer(&shop).await);
    import(&shop, &node, &[]).exits(1, &advice).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reused_event_numbers_stop_the_import() {
    let (mut node, shop, _) = scene().await;
    let copy = shop.home.file("snapshot");
    snapshot(&mut node, &copy);
    send(&shop, "shop.paid", 1..=2).await;
    let running = import(&shop, &node, &[]);
    expect_events(&mut paid(&node), 1..=2).await;
    running.terminate().await;
    restore(&mut node, &copy);
    forget_checkpoints(&shop);
    send(&shop, "shop.paid", 3..=3).await;
    for _start in 0..2 {
        import(&shop, &node, &[]).exits(1, "restored from a backup").await;
    }

    // The restore shows only in the response to a write, so message 3 is there twice.
    remove_consumer(&shop).await;
    let (_running, mut events) = (import(&shop, &node, &["--from", "1"]), paid(&node));
    expect_events(&mut events, 3..=3).await;
    expect_events(&mut events, 1..=3).await;
}
