//! Killing and draining instances of a layered service in a queue group.

use std::collections::BTreeMap;

use cmtp_spec::Status;

use super::scene::{Scene, route};
use super::traffic::{Process, Told, Traffic};

/// Counts the responses by status.
fn statuses(told: &[Told]) -> BTreeMap<u16, usize> {
    told.iter().fold(BTreeMap::new(), |mut counts, told| {
        *counts.entry(told.status.0).or_default() += 1;
        counts
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn every_request_gets_a_response_when_an_instance_is_killed() {
    // [NAT-5] [NAT-18] [JRN-2]
    let scene = Scene::new("", &route("hello", "hello", DEADLINE)).await;
    let mut instances = [(); 3].map(|()| Process::start(&scene, "hello"));
    let traffic = Traffic::begin(&scene, "hello", 16);
    traffic.served(300).await;
    instances[0].kill();
    traffic.served(600).await;
    let told = traffic.end(&scene).await;
    println!("{:?}", statuses(&told));
    for Told { status, detail, .. } in &told {
        // Requests at the killed instance time out. No other error occurs.
        assert!([Status::OK, Status::DEADLINE_EXCEEDED].contains(status), "{status} {detail}");
    }
    let late = told.iter().filter(|told| told.status != Status::OK).count();
    assert!(late <= 16, "{late} of 16 at a time were with one that died");
}

#[tokio::test(flavor = "multi_thread")]
async fn draining_instance_finishes_its_requests() {
    let scene = Scene::new("", &route("hello", "hello", DEADLINE)).await;
    let mut instances = vec![Process::start(&scene, "hello"), Process::start(&scene, "hello")];
    let traffic = Traffic::begin(&scene, "hello", 16);
    for _ in 0..DRAINS {
        traffic.served(150).await;
        let drained = instances.remove(0);
        tokio::task::block_in_place(|| drained.drain());
        instances.push(Process::start(&scene, "hello"));
    }
    traffic.served(150).await;
    let told = traffic.end(&scene).await;
    println!("{:?}", statuses(&told));
    let of = |status: Status| told.iter().filter(|told| told.status == status).count();
    let (served, late) = (of(Status::OK), of(Status::DEADLINE_EXCEEDED));
    assert_eq!(served + late, told.len(), "{:?}", statuses(&told));
    // The NATS client drops a subscription before the server does, so messages in transit at that
    // moment are lost. They are far fewer than the requests that the instance is processing.
    assert!(late < 16 * DRAINS / 2, "{late} requests were lost");
}

/// A timeout that only a lost request reaches.
const DEADLINE: &str = "timeout-ms = 10000";
const DRAINS: usize = 3;
