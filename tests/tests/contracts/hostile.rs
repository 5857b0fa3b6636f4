//! Malicious modules, run while another caller writes to State.

use std::fs;
use std::time::{Duration, Instant};

use cmtp_codec::Digest;
use cmtp_tests::Node;
use cmtp_tests::modules::{Hostile, compile_bombs, hostile};
use futures::future::join_all;
use serde_json::json;
use tokio::runtime::{Builder, Runtime};
use tokio::time::sleep;

use super::scene::{ALL, Person, said, start};

#[test]
fn each_is_stopped_with_its_status_while_state_is_written() {
    // [CON-5] [CON-6]
    assert!(hostile().len() >= 200);
    let (node, modules) = (start(""), [hostile(), compile_bombs()].concat());
    let sending = async |eve: &Person| send(eve, 0, &modules).await;
    let writes = Callers::new(&node).beside((1, Duration::from_millis(100)), sending);
    println!("{} modules beside {} writes", modules.len(), writes.len());
    assert_eq!(node.wakes("contract-clock").len(), 1, "they ran as machine code");
    let threads = fs::read_dir(format!("/proc/{}/task", node.id())).unwrap();
    let mut stats = threads.filter_map(|it| fs::read_to_string(it.ok()?.path().join("stat")).ok());
    let worker = stats.find(|it| it.contains("(contract)")).unwrap();
    assert_eq!(worker.split(' ').nth(40), Some("3"), "a worker's policy is SCHED_BATCH");
}

#[test]
#[ignore = "it measures: tests/run engines"]
fn impact_on_state_write_latency() {
    // A compile bomb takes ten times as long as all other modules together, so also measure without
    // compile bombs.
    for (modules, rounds) in [([hostile(), compile_bombs()].concat(), 3), (hostile(), 7)] {
        for writers in [1, 8, 64] {
            let round = |_| {
                let (node, load) = (Node::start(""), (writers, Duration::from_millis(1)));
                let callers = Callers::new(&node);
                // Warm up: one-time work on a new node would inflate the baseline.
                callers.beside((1, Duration::ZERO), async |_| sleep(Duration::from_secs(2)).await);
                // Alternate turns of equal length, so that log moves, flushes and disk stalls
                // affect both samples equally.
                let (mut alone, mut hostile) = (Vec::new(), Vec::new());
                for (first, some) in (0..).step_by(TURN).zip(modules.chunks(TURN)) {
                    let mut took = Duration::ZERO;
                    hostile.extend(callers.beside(load, async |eve| {
                        let begun = Instant::now();
                        send(eve, first, some).await;
                        took = begun.elapsed();
                    }));
                    alone.extend(callers.beside(load, async |_| sleep(took).await));
                }
                let [quiet, busy] = [alone, hostile].map(|mut took| {
                    took.sort();
                    took[took.len() * 99 / 100]
                });
                (busy.div_duration_f64(quiet), busy, quiet)
            };
            let mut rounds: Vec<_> = (0..rounds).map(round).collect();
            rounds.sort_by(|a, b| a.0.total_cmp(&b.0));
            let (least, most) = (rounds[0].0, rounds[rounds.len() - 1].0);
            let ((ratio, busy, quiet), modules) = (rounds[rounds.len() / 2], modules.len());
            println!(
                "{modules} modules, {writers} writers: p99 {busy:.1?}, alone {quiet:.1?}: {ratio:.2} ({least:.2} to {most:.2})"
            );
        }
    }
}

/// Ada writes to State and Eve sends modules, each on a separate thread.
///
/// Both reuse their connections. An abandoned connection counts until it times out, which leaves
/// fewer streams for the other connections from its address (LIM-13).
struct Callers {
    ada: (Person, Runtime),
    eve: (Person, Runtime),
}

impl Callers {
    fn new(node: &Node) -> Self {
        let caller = || {
            let runtime = Builder::new_current_thread().enable_all().build().unwrap();
            (runtime.block_on(Person::new(node, ALL)), runtime)
        };
        Self { ada: caller(), eve: caller() }
    }

    /// Returns the latency of each State write while Eve runs `work`. Each of the `writers` waits
    /// for `pause` between writes.
    fn beside(
        &self,
        (writers, pause): (usize, Duration),
        work: impl AsyncFnOnce(&Person) + Send,
    ) -> Vec<Duration> {
        let Self { ada: (ada, own), eve: (eve, other) } = self;
        std::thread::scope(|scope| {
            let working = scope.spawn(|| other.block_on(work(eve)));
            let write = async |key| {
                let mut took = Vec::new();
                while !working.is_finished() {
                    let begun = Instant::now();
                    assert_eq!(ada.says(&format!("0xSW:0x001:{key}"), "blue").await, "");
                    took.push(begun.elapsed());
                    sleep(pause).await;
                }
                // Skip the first write, because all writers start at once.
                took.split_off(took.len().min(1))
            };
            own.block_on(join_all((0..writers).map(write))).concat()
        })
    }
}

/// Deploys and calls modules, numbering their contracts from `first`.
async fn send(eve: &Person, first: usize, modules: &[Hostile]) {
    for (number, (what, module, status)) in (first..).zip(modules) {
        let (name, settings) =
            (format!("h{number}"), json!({ "code": Digest::of(module).to_string() }));
        let mut answer = eve.deploy(module).await;
        if answer.is_success() {
            answer = eve.send(&format!("0xAW:code:instantiate:{name}"), settings.to_string()).await;
        }
        if answer.is_success() {
            let made = said(&answer);
            answer = eve.send(&format!("0xAW:{name}"), "{}").await;
            assert_eq!(eve.says(&format!("0xA:code:info:{name}"), "").await, made, "{what}");
        }
        assert_eq!(answer.status(), *status, "{what}: {}", said(&answer));
    }
}

/// Number of modules sent between two baseline measurements.
const TURN: usize = 20;
