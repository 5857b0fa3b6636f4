//! Events that can't be delivered yet, and the events after them.

use std::time::Duration;

use cmtp_client::{Channel, Events, Group, Request};
use cmtp_codec::Field;
use cmtp_tests::Node;
use cmtp_tests::load::Caller;
use futures::{StreamExt, stream};

use super::orders;

pub(super) async fn publish(channel: &Channel, key: Option<&'static str>, count: u64) {
    let one = async |_| {
        let key = key.map(|key| Field::new("key", key).unwrap());
        let request = key.into_iter().fold(Request::new(orders("0xEW")).body("x"), Request::field);
        assert!(channel.call(request).await.unwrap().is_success());
    };
    stream::iter(0..count).for_each_concurrent(64, one).await;
}

pub(super) async fn next(events: &mut Events) -> u64 {
    events.next().await.unwrap().unwrap().sequence()
}

#[tokio::test]
async fn the_backlog_of_one_key_and_delayed_events_hold_up_no_others() {
    // [GRP-2] [GRP-4] [GRP-9]
    let mut node = Node::start("");
    let caller = Caller::allowed(&node, &["--read", "0xE:**", "--write", "0xE:**"]);
    let channel = caller.channel();
    publish(&channel, Some("big"), 1_100).await;
    publish(&channel, Some("small"), 2).await;
    let group = Group::new(channel.clone(), &orders("0xE"), "billing").unwrap();
    let mut events = Events::shared(channel.clone(), orders("0xE"), "billing", 8);
    assert_eq!([next(&mut events).await, next(&mut events).await], [1, 1_101]);
    for (done, then) in [(1_101, 1_102), (1, 2)] {
        assert!(group.ack(&[done]).await.unwrap().is_success());
        assert_eq!(next(&mut events).await, then);
    }
    drop(events);

    // The acknowledgement far ahead is in the journal.
    node.kill();
    std::fs::remove_file(node.data().join("index")).unwrap();
    node.restart();
    let channel = caller.channel();
    let group = Group::new(channel.clone(), &orders("0xE"), "billing").unwrap();
    let mut events = Events::shared(channel.clone(), orders("0xE"), "billing", 8);
    assert_eq!([next(&mut events).await, next(&mut events).await], [2, 1_102]);

    // Another group has 1,102 events that wait for their next try.
    let other = Group::new(channel.clone(), &orders("0xE"), "stock").unwrap();
    for delayed in (1..=1_102).collect::<Vec<_>>().chunks(1_000) {
        assert!(other.nack(delayed, Duration::from_secs(86_400)).await.unwrap().is_success());
    }
    publish(&channel, None, 1).await;
    let mut others = Events::shared(channel.clone(), orders("0xE"), "stock", 1);
    assert_eq!((next(&mut others).await, next(&mut events).await), (1_103, 1_103));

    // A dead letter that is retried comes before the later events of its key again.
    assert!(group.bury(&[2], "bad").await.unwrap().is_success());
    assert_eq!(next(&mut events).await, 3);
    assert!(group.nack(&[2], Duration::ZERO).await.unwrap().is_success());
    assert_eq!(next(&mut events).await, 2);
}
