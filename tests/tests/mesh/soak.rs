//! Many forwarded writes, while both nodes are killed and the link is cut.

use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use cmtp_client::{Channel, Request};
use cmtp_codec::Fqmn;
use cmtp_spec::Status;
use cmtp_tests::mesh::{Counter, Flow, Mesh};
use cmtp_tests::{Node, stdout_of, until};
use futures::future::join_all;

#[tokio::test(flavor = "multi_thread")]
async fn writes_happen_once_through_kills_and_cuts() {
    soak(400, 1).await;
}

/// The suite `mesh-soak` runs this.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes ten minutes"]
async fn ten_thousand_writes_happen_once() {
    soak(10_000, 20).await;
}

/// In each round, each node is killed once and the link is cut once.
async fn soak(writes: usize, rounds: usize) {
    let counter = Counter::start();
    let mut mesh = Mesh::with_bank(&counter.routes("peers = true")).await;
    let progress = Box::leak(Box::new(Progress::default()));
    let faults = 3 * rounds;
    let callers = (0..CALLERS).map(|_| {
        tokio::spawn(call(mesh.channel.clone(), mesh.target("0xSW:pay"), writes, &*progress))
    });
    let callers: Vec<_> = callers.collect();

    for fault in 0..faults {
        let due = (fault + 1) * writes / (faults + 1);
        let is_due = || progress.started.load(Ordering::Relaxed) >= due;
        until("the writes make progress", async || is_due()).await;
        assert!(progress.ended.lock().unwrap().len() < writes, "the fault hits writes in flight");
        match fault % 3 {
            0 => restart(&mut mesh.shop),
            1 => restart(&mut mesh.bank),
            _ => {
                mesh.relay.set(if fault % 2 == 0 { Flow::ToServer } else { Flow::Cut });
                mesh.until_status("0xS:echo", Status::UNAVAILABLE).await;
                mesh.relay.set(Flow::Open);
            }
        }
    }
    join_all(callers).await.into_iter().for_each(Result::unwrap);

    // [MSH-21] [MSH-24]
    let (counts, ended) = (counter.counts(), progress.ended.lock().unwrap().clone());
    assert_eq!(ended.len(), writes);
    assert!(counts.values().all(|count| *count == 1), "a write was executed twice");
    let was_executed = |number: &usize| counts.contains_key(&number.to_string());
    let of = |wanted| ended.iter().filter(move |(_, it)| *it == wanted).map(|(number, _)| number);
    assert!(of(Outcome::Acknowledged).all(was_executed), "an acknowledged write was lost");
    assert!(!of(Outcome::Rejected).any(was_executed), "a rejected write was executed");
    println!(
        "{writes} writes, {rounds} rounds: {} acknowledged, {} rejected, {} unknown, of which {} were executed",
        of(Outcome::Acknowledged).count(),
        of(Outcome::Rejected).count(),
        of(Outcome::Unknown).count(),
        of(Outcome::Unknown).filter(|number| was_executed(number)).count(),
    );
    // Only a crash of the bank between its intent and its outcome leaves a write unknown.
    assert!(of(Outcome::Unknown).count() <= rounds * CALLERS);

    for node in [&mut mesh.shop, &mut mesh.bank] {
        node.signal("TERM");
        node.wait();
        let mut audit = mesh.ada.command();
        stdout_of(audit.args(["audit", "verify"]).arg(node.data()).args(["--pin", &node.did]));
    }
    let mut compare = mesh.ada.command();
    compare.args(["audit", "compare"]).arg(mesh.shop.data()).arg(mesh.bank.data());
    stdout_of(compare.args(["--pin", &mesh.shop.did, "--pin", &mesh.bank.did]));
}

#[derive(Default)]
struct Progress {
    started: AtomicUsize,
    ended: Mutex<Vec<(usize, Outcome)>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Acknowledged,
    Rejected,
    Unknown,
}

/// Sends numbered writes, each until the shop has an outcome for it.
async fn call(channel: Channel, target: String, writes: usize, progress: &Progress) {
    loop {
        let number = progress.started.fetch_add(1, Ordering::Relaxed);
        if number >= writes {
            return;
        }
        let request = Request::new(Fqmn::parse(&target).unwrap()).body(number.to_string());
        let request = channel.prepare(request.valid_for(Duration::from_secs(240))).await.unwrap();
        let answer = channel.send(&request).await.unwrap();
        let outcome = match (answer.is_success(), answer.is_outcome_unknown()) {
            (true, _) => Outcome::Acknowledged,
            (false, false) => Outcome::Rejected,
            (false, true) => Outcome::Unknown,
        };
        progress.ended.lock().unwrap().push((number, outcome));
    }
}

fn restart(node: &mut Node) {
    node.kill();
    node.restart();
}

const CALLERS: usize = 16;
