//! The seals that deliveries take.

use cmtp_client::{Beginning, Events};
use cmtp_codec::Fqmn;
use cmtp_tests::Node;
use cmtp_tests::load::{Caller, entries};

use super::{ALL, write};

#[tokio::test]
async fn an_event_does_not_wait_for_later_ones_beside_idle_streams() {
    let node = Node::start("");
    let channel = Caller::allowed(&node, &ALL).channel();
    let subscribe = async |target| {
        let mut events = Events::new(channel.clone(), Fqmn::parse(target).unwrap(), Beginning::Now);
        events.subscribe().await.unwrap();
        events
    };
    let mut idle = Vec::new();
    for _ in 0..100 {
        idle.push(subscribe("0xE:quiet").await);
    }
    let mut events = subscribe("0xE:busy").await;
    let seals = || entries(&node).iter().filter(|it| it["type"] == "segment").count();
    let before = seals();
    for _ in 0..16 {
        write(&channel, "0xEW:busy", "x").await;
    }
    for sequence in 1..=16 {
        assert_eq!(events.next().await.unwrap().unwrap().sequence(), sequence);
    }
    // Two events share a seal only if the second was published while the stream waited for the journal.
    let seals = seals() - before;
    assert!(seals >= 8, "{seals} seals");
}
