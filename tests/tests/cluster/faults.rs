//! Kills, pauses and partitions under load, with each member in its own network namespace.

use std::fs::{self, File};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cmtp_tests::cluster::Cluster;
use cmtp_tests::load::{Caller, Receipt, check};
use cmtp_tests::network::Network;
use cmtp_tests::{Running, size_from, stdout_of, witness};
use futures::future::join_all;
use tokio::task::block_in_place;

use crate::cluster::{CONFIG, User, assert_sound};
use crate::linearizability::{OPERATIONS, Round};

/// A cluster under load, and everything that its clients have seen.
struct Run {
    cluster: Cluster,
    rounds: Vec<Arc<Round>>,
    receipts: Vec<Receipt>,
    /// The saved responses of those receipts.
    files: Vec<PathBuf>,
    kills: usize,
    interrupted: usize,
}

impl Run {
    /// Lets `event` happen in the middle of a round of concurrent reads and writes.
    async fn during(&mut self, event: impl FnOnce(&mut Cluster)) {
        let (number, caller) = (self.rounds.len(), Arc::new(self.cluster.caller()));
        let (round, stop) = (Arc::new(Round::new(number)), Arc::new(AtomicBool::new(false)));
        let directory = self.cluster.file(&format!("round-{number}"));
        let keeper = tokio::spawn(keep_receipts(Arc::clone(&caller), directory, Arc::clone(&stop)));
        let workers = round.start(&caller);
        round.reached(OPERATIONS / 4 + number * 7 % (OPERATIONS / 2)).await;
        block_in_place(|| event(&mut self.cluster));
        join_all(workers).await.into_iter().for_each(Result::unwrap);
        stop.store(true, Ordering::Relaxed);
        let (receipts, files) = keeper.await.unwrap();
        self.receipts.extend(receipts);
        self.files.extend(files);
        self.interrupted += caller.interrupted();
        self.rounds.push(round);
    }

    /// Kills the leader `count` times, and adds one of the other faults after each of the first
    /// kills and then after every fourth.
    async fn faults(&mut self, count: usize) {
        for _ in 0..count {
            self.kills += 1;
            // Every second leader is back before the election.
            let waits = self.kills.is_multiple_of(2);
            self.during(|cluster| {
                let leader = cluster.leader();
                cluster[leader].kill();
                if waits {
                    cluster.leader();
                }
                cluster[leader].restart();
            })
            .await;
            if self.kills <= OTHER_FAULTS.len() {
                self.during(OTHER_FAULTS[self.kills - 1]).await;
            } else if self.kills.is_multiple_of(4) {
                self.during(OTHER_FAULTS[self.kills / 4 % OTHER_FAULTS.len()]).await;
            }
        }
    }
}

const OTHER_FAULTS: [fn(&mut Cluster); 6] =
    [isolate_leader, restart_all, pause_leader, deafen_leader, stop_leader, isolate_follower];

/// Waits until a member other than `old` leads, without asking `old`.
fn await_successor(cluster: &Cluster, old: u64) {
    witness::until("another member leads", || {
        cluster.ids().into_iter().filter(|id| *id != old).find(|id| {
            let own = ["cluster", "status", "--json"];
            let status =
                serde_json::from_slice::<serde_json::Value>(&cluster[*id].cmtpd(&own).stdout);
            status.is_ok_and(|it| it["leader"] == *id)
        })
    });
}

fn isolate_leader(cluster: &mut Cluster) {
    let leader = cluster.leader();
    cluster.network().isolate(cluster.machine(leader));
    await_successor(cluster, leader);
    cluster.network().heal();
}

/// The leader still sends, but receives nothing from the others.
fn deafen_leader(cluster: &mut Cluster) {
    let leader = cluster.leader();
    for id in cluster.ids().into_iter().filter(|id| *id != leader) {
        cluster.network().block(cluster.machine(id), cluster.machine(leader));
    }
    await_successor(cluster, leader);
    cluster.network().heal();
}

fn isolate_follower(cluster: &mut Cluster) {
    let follower = cluster.followers()[0];
    cluster.network().isolate(cluster.machine(follower));
    witness::until("the leader misses the follower", || {
        let status = cluster.status();
        let is_missed = |it: &serde_json::Value| it["id"] == follower && it["reachable"] == false;
        status["members"].as_array()?.iter().any(is_missed).then_some(())
    });
    cluster.network().heal();
}

fn pause_leader(cluster: &mut Cluster) {
    let leader = cluster.leader();
    cluster[leader].signal("STOP");
    await_successor(cluster, leader);
    cluster[leader].signal("CONT");
}

fn stop_leader(cluster: &mut Cluster) {
    let leader = cluster.leader();
    cluster.stop(leader);
    cluster[leader].restart();
}

/// Kills all members, and starts them in an order that depends on the term.
fn restart_all(cluster: &mut Cluster) {
    let (mut ids, term) = (cluster.ids(), cluster.status()["term"].as_u64().unwrap());
    ids.iter().for_each(|id| cluster[*id].kill());
    let first = usize::try_from(term).unwrap() % ids.len();
    ids.rotate_left(first);
    ids.iter().for_each(|id| cluster[*id].restart());
}

/// Writes until stopped, and saves every response in `directory`.
pub(super) async fn keep_receipts(
    caller: Arc<Caller>,
    directory: PathBuf,
    stop: Arc<AtomicBool>,
) -> (Vec<Receipt>, Vec<PathBuf>) {
    fs::create_dir_all(&directory).unwrap();
    let (mut connection, mut kept) = (caller.connect().await, Vec::new());
    let mut pace = tokio::time::interval(Duration::from_millis(200));
    pace.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    while !stop.load(Ordering::Relaxed) {
        let request = caller.write(&connection, "0xSW:0x002:kept", &kept.len().to_string());
        let answer = caller.insist(&mut connection, &request).await;
        if answer.is_success() {
            let path = directory.join(format!("receipt-{}", kept.len()));
            fs::write(&path, answer.to_saved().to_stored()).unwrap();
            kept.push((Receipt::of(&answer), path));
        }
        pace.tick().await;
    }
    kept.into_iter().unzip()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_grows_and_shrinks_under_faults() {
    // [CLU-1] [CLU-2] [CLU-7] [CLU-8] [CLU-13] [CLU-19] [CLU-20]
    let Some(network) = Network::enter() else { return };
    let kills: usize = size_from("CMTP_ROUNDS", 3, OTHER_FAULTS.len());
    let cluster = Cluster::single_node(CONFIG, Some(network));
    let (rounds, receipts, files) = Default::default();
    let mut run = Run { cluster, rounds, receipts, files, kills: 0, interrupted: 0 };

    run.during(Cluster::init).await;
    run.during(|cluster| cluster.grow(3)).await;
    run.faults(kills / 3).await;
    run.during(|cluster| cluster.grow(5)).await;
    run.faults(kills / 3).await;
    run.during(|cluster| drop(cluster.remove(cluster.leader()))).await;
    run.during(|cluster| drop(cluster.remove(cluster.followers()[0]))).await;
    run.faults(kills - run.kills).await;

    let Run { mut cluster, rounds, receipts, files, interrupted, .. } = run;
    let (caller, mut operations) = (cluster.caller(), 0);
    for round in &rounds {
        operations += round.finish(&caller).await.len();
    }
    assert!(interrupted > 0, "no fault hit a call in flight");
    // This compares the journals and the indexes of the running members.
    cluster.command(&["cluster", "check"]);
    cluster.ids().into_iter().for_each(|id| cluster.stop(id));
    let journals: Vec<_> =
        cluster.ids().into_iter().map(|id| check(&cluster[id], &receipts, 0)).collect();
    let longest = journals.iter().max_by_key(|journal| journal.len()).unwrap();
    assert!(journals.iter().all(|journal| longest.starts_with(journal)), "the journals differ");
    assert_sound(&cluster, &files);
    println!(
        "{kills} leader kills in {} rounds, {operations} operations: linearizable; {} entries, {} receipts: sound",
        rounds.len(),
        longest.len(),
        files.len()
    );
}

#[test]
fn an_isolated_leader_sends_nothing_after_a_revocation() {
    // [CLU-11] [SES-17]
    let Some(network) = Network::enter() else { return };
    let mut cluster = Cluster::single_node(CONFIG, Some(network));
    cluster.init();
    cluster.grow(3);
    let (user, leader, ticks) = (User::new(cluster.any()), cluster.leader(), cluster.file("ticks"));
    let pinned = |target| format!("cmtp://{}@{}/{target}", cluster.did, cluster[leader].address);
    let mut stream = user.command(&["call", &pinned("0xS:time:ticks"), "1000000", "10"]);
    let mut stream = Running::start(stream.stdout(File::create(&ticks).unwrap()));
    witness::until("the stream has begun", || (fs::metadata(&ticks).ok()?.len() > 0).then_some(()));

    cluster.network().isolate(cluster.machine(leader));
    await_successor(&cluster, leader);
    let other = cluster.ids().into_iter().find(|id| *id != leader).unwrap();
    witness::until("the token is revoked", || {
        let revoke = cluster[other].cmtpd(&["revoke", &user.home.did, "--root", &cluster.root()]);
        revoke.status.success().then_some(())
    });
    let revoked = stdout_of(std::process::Command::new("date").args(["--utc", "+%FT%T.%N"]));
    witness::until("the stream ends", || stream.has_exited().then_some(()));
    // Each line is the time at which it was sent.
    let ticks = fs::read_to_string(ticks).unwrap();
    assert!(ticks.lines().all(|sent| sent < revoked.as_str()), "revoked at {revoked}:\n{ticks}");

    cluster.network().heal();
    let output = user.call(&pinned("0xS:echo"), &[]);
    assert!(crate::cluster::text(&output.stderr).contains("401"), "{output:?}");
}
