//! The commits that a member with one event at a time needs.

use cmtp_client::{Events, Group};
use cmtp_codec::journal::Record;
use cmtp_spec::EntryType;
use cmtp_tests::Node;
use cmtp_tests::load::{Caller, commits};

use super::backlog::{next, publish};
use super::orders;

const ALL: [&str; 4] = ["--read", "0xE:**", "--write", "0xE:**"];

/// Acknowledges the events 1 to `count`, which must arrive in order.
async fn process(caller: &Caller, count: u64) {
    let channel = caller.channel();
    let group = Group::new(channel.clone(), &orders("0xE"), "billing").unwrap();
    let mut events = Events::shared(channel, orders("0xE"), "billing", 1);
    for sequence in 1..=count {
        assert_eq!(next(&mut events).await, sequence);
        assert!(group.ack(&[sequence]).await.unwrap().is_success());
    }
}

#[tokio::test]
async fn an_ack_and_the_next_delivery_share_a_commit() {
    // [GRP-15]
    let node = Node::start("");
    let caller = Caller::allowed(&node, &ALL);
    publish(&caller.channel(), None, 100).await;
    process(&caller, 100).await;
    let has = |commit: &[Record], wanted| commit.iter().any(|it| it.entry.entry_type == wanted);
    let is_shared = |it: &[Record]| has(it, EntryType::OUTCOME) && has(it, EntryType::SEGMENT);
    let shared = commits(&node).iter().filter(|it| is_shared(it)).count();
    // An event that is read from the disk comes too late, and so may one on a busy machine.
    assert!(shared >= 50, "{shared} of 100 commits");
}

#[tokio::test]
async fn no_event_overtakes_one_that_waits_for_the_ack_of_its_key() {
    // [GRP-4] [GRP-15]
    let node = Node::start("");
    let caller = Caller::allowed(&node, &ALL);
    let channel = caller.channel();
    for key in [Some("a"), Some("b"), None, Some("a")] {
        publish(&channel, key, 3).await;
    }
    process(&caller, 12).await;
}
