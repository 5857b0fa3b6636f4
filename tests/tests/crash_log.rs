//! Kills and power cuts under load: no observed checkpoint or acknowledged entry is lost or
//! changed. Needs root, `mkfs.ext4` and `strace`.

use std::path::Path;
use std::time::{Duration, Instant};

use cmtp_client::Request;
use cmtp_codec::Fqmn;
use cmtp_codec::log::{Checkpoint, Growth, VerifierKey};
use cmtp_spec::Status;
use cmtp_tests::load::{Caller, Receipt, Receipts, entries};
use cmtp_tests::log::{Watcher, faults};
use cmtp_tests::wire::Wire;
use cmtp_tests::{Home, Node, Volume, reserve_port};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_log_stays_consistent_across_kill_9() {
    // [LOG-2] [LOG-5] [LOG-6] [LOG-7]
    let rounds = count("CMTP_ROUNDS");
    let port = reserve_port();
    let mut node = Node::start(&config(port));
    let key = Wire::connect(&node).await.log_key();
    let watcher = Watcher::start(port, key.clone());
    let mut load = Load::new();
    let caller = Caller::new(&node);
    for round in 0..rounds {
        load.round(&mut node, 500 + round * 137 % 1_000);
        let before = watcher.seen().last().cloned();
        node.restart();
        // Also request a consistency proof from the last checkpoint seen before the kill.
        grew(&caller, before.as_ref(), &key).await;
    }
    let mut seen = watcher.finish();
    assert!(seen.len() > rounds, "{} checkpoints in {rounds} rounds", seen.len());
    let held = entries(&node).len() as u64;
    assert_eq!(faults(port, &key, held, &seen, load.received()), [""; 0]);
    println!("{rounds} kills, {}, {} checkpoints seen: all stand", load.summary(), seen.len());
    // Control: the same check fails if one observation differs.
    let middle = seen.len() / 2;
    seen[middle].root.0[0] ^= 1;
    let found = faults(port, &key, held, &seen, load.received());
    assert_eq!(found, [format!("the tree of {} entries is another", seen[middle].size)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_log_stays_consistent_across_power_cuts() {
    // [LOG-2] [LOG-5]
    let cuts = count("CMTP_POWER_CUTS");
    let port = reserve_port();
    let mut volume = Volume::new(VOLUME);
    let mut node = Node::start_in(volume.path(), &config(port), &[]);
    let key = Wire::connect(&node).await.log_key();
    let watcher = Watcher::start(port, key.clone());
    let mut load = Load::new();
    for cut in 0..cuts {
        load.round(&mut node, 200 + cut * 137 % 500);
        let seen = watcher.seen();
        let left = Left::after_cut(&volume, port, &key, &seen, load.received());
        assert_eq!(left.faults, [""; 0], "cut {cut}");
        // Continue from the disk state after the cut.
        (volume, node) = (left.volume, left.node.expect("no fault"));
    }
    let seen = watcher.finish();
    println!("{cuts} power cuts, {}, {} checkpoints seen: all stand", load.summary(), seen.len());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_does_not_sync_is_detected() {
    let port = reserve_port();
    let volume = Volume::new(VOLUME);
    // Get the node's initial files onto the disk, so that the cut loses responses, not its
    // identity.
    let mut node = Node::start_in(volume.path(), &config(port), &[]);
    let key = Wire::connect(&node).await.log_key();
    let mut load = Load::new();
    load.round(&mut node, 100);
    let left = Left::after_cut(&volume, port, &key, &[], load.received());
    assert_eq!(left.faults, [""; 0], "as long as it syncs");
    drop(left);
    // strace skips each sync and reports success. It runs as a grandchild, so the node can still be
    // killed directly.
    let out = volume.path().with_extension("strace");
    let strace = ["strace", "-D", "-f", "-qq", "-e", "trace=fsync,fdatasync", "-e"];
    let left_out = ["inject=fsync,fdatasync:retval=0", "-o", out.to_str().unwrap()];
    let wrapper = [&strace[..], &left_out].concat();
    let mut node = Node::start_in(volume.path(), &config(port), &wrapper);
    let watcher = Watcher::start(port, key.clone());
    load.round(&mut node, 200);
    let seen = watcher.finish();
    assert!(!seen.is_empty());
    let left = Left::after_cut(&volume, port, &key, &seen, load.received());
    let traced = std::fs::read_to_string(out).unwrap();
    assert!(traced.contains("(INJECTED)"), "syncs were left out: {traced}");
    println!("without fsync: {:?}", left.faults);
    let lost = left.faults.iter().any(|fault| fault.contains("answers are not in the journal"));
    assert!(lost, "{:?}", left.faults);
}

/// Echo load from `cmtp bench`, and all responses to it.
struct Load {
    home: Home,
    receipts: Receipts,
    /// Total time under load.
    time: Duration,
}

impl Load {
    fn new() -> Self {
        let home = Home::new();
        let receipts = Receipts::new(home.file("receipts.jsonl"));
        Self { home, receipts, time: Duration::ZERO }
    }

    /// Loads the node, and kills it after `answers` responses.
    fn round(&mut self, node: &mut Node, answers: usize) {
        let wanted = self.receipts.received().len() + answers;
        let begun = Instant::now();
        let file = self.receipts.path().to_str().unwrap();
        // The duration outlasts the round. The process is killed on drop.
        let bench = ["--seconds", "600", "--in-flight", "256", "--size", "16", "--receipts", file];
        let mut running = self.home.bench(node, bench);
        self.receipts.reached(wanted);
        assert!(!running.has_exited(), "the load ended before the kill");
        node.kill();
        self.time += begun.elapsed();
        drop(running);
    }

    fn received(&mut self) -> &[Receipt] {
        self.receipts.received()
    }

    fn summary(&mut self) -> String {
        let (answers, seconds) = (self.received().len(), self.time.as_secs_f64());
        let program = cmtp_tests::binary("cmtpd");
        let profile = program.parent().and_then(Path::file_name).unwrap_or_default();
        let rate = answers as f64 / seconds;
        format!("{answers} answers at {rate:.0}/s ({})", profile.display())
    }
}

/// A volume after a power cut, the node started on it, and the faults found.
struct Left {
    /// Declared before the volume so that it is dropped first.
    node: Option<Node>,
    volume: Volume,
    faults: Vec<String>,
}

impl Left {
    fn after_cut(
        cut: &Volume,
        port: u16,
        key: &VerifierKey,
        seen: &[Checkpoint],
        received: &[Receipt],
    ) -> Self {
        let volume = cut.copy();
        volume.mount();
        let held = entries(&Node::stopped(volume.path()));
        let is_held = |receipt: &&Receipt| {
            let entry = usize::try_from(receipt.index).ok().and_then(|index| held.get(index));
            entry.is_some_and(|entry| entry["seal"] == receipt.seal)
        };
        let lost = received.len() - received.iter().filter(is_held).count();
        let mut found = Vec::new();
        if lost > 0 {
            found.push(format!("{lost} of {} answers are not in the journal", received.len()));
        }
        let node = Node::try_start_in(volume.path(), &config(port), &[]);
        match node {
            None => found.push("the node does not start".to_owned()),
            Some(_) => found.extend(faults(port, key, held.len() as u64, seen, received)),
        }
        Self { node, volume, faults: found }
    }
}

/// Checks that the node proves its log consistent with `before`.
async fn grew(caller: &Caller, before: Option<&Checkpoint>, key: &VerifierKey) {
    let size = before.map_or(0, |before| before.size);
    let target = Fqmn::parse(&format!("0xI:log:checkpoint:[{size}]")).unwrap();
    let answer = caller.connect().await.call(Request::new(target)).await.unwrap();
    assert_eq!(answer.status(), Status::OK, "of {size} entries");
    let text = String::from_utf8(answer.body().unwrap().to_vec()).unwrap();
    Growth::parse(&text).unwrap().verify(before, key).unwrap();
}

/// Configures small logs, to force many moves, and the shortest checkpoint interval.
fn config(port: u16) -> String {
    format!(
        "[http]\nlisten = \"127.0.0.1:{port}\"\n[journal]\nsegment-bytes = 1048576\n[log]\ninterval-ms = 20\n"
    )
}

fn count(variable: &str) -> usize {
    std::env::var(variable).map_or(3, |it| it.parse().unwrap())
}

/// Volume size in MiB, enough for 50 cuts.
const VOLUME: u64 = 128;
