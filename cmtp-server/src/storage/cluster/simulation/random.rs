//! Random schedules of faults under constant load.
//!
//! `CMTP_SEEDS` sets the number of seeds.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use crate::storage::cluster::entry::Command;
use crate::storage::cluster::simulation::journal::Item;
use crate::storage::cluster::simulation::{Cluster, Dice, Truth, propose, simulate};
use crate::storage::cluster::{Epoch, MemberId, Proposal};
use crate::storage::lock;

#[test]
fn invariants_hold_under_random_faults() {
    let seeds = std::env::var("CMTP_SEEDS").map_or(12, |it| it.parse().unwrap());
    for seed in 0..seeds {
        println!("seed {seed}");
        simulate(run(seed));
    }
}

async fn run(seed: u64) {
    let mut cluster = Cluster::new(seed, if seed.is_multiple_of(4) { 5 } else { 3 }).await;
    let (mut loaded, mut loads) = (Vec::new(), Vec::new());
    for _ in 0..FAULTS {
        cluster.inject().await;
        for _ in 0..=cluster.dice.below(8) {
            for epoch in cluster.epochs() {
                if !loaded.iter().map(Epoch::number).any(|number| number == epoch.number()) {
                    let late = loaded.last().cloned();
                    let load = load(
                        Arc::clone(&cluster.truth),
                        Arc::clone(&cluster.dice),
                        epoch.clone(),
                        late,
                    );
                    loads.push(AbortOnDropHandle::new(tokio::spawn(load)));
                    loaded.push(epoch);
                }
            }
            cluster.pass(Duration::from_millis(400)).await;
        }
    }
    cluster.repair().await;
    loaded.iter().for_each(Epoch::end);
    drop(loads);
    // Whatever happened, the cluster serves again.
    for attempt in 0.. {
        assert!(attempt < 10, "no write commits");
        if cluster.write(&cluster.leader().await, 0).1.await.is_ok() {
            break;
        }
    }
    cluster.converge().await;
}

/// Writes and erases until the epoch ends, and tries once more after that.
async fn load(truth: Arc<Mutex<Truth>>, dice: Arc<Dice>, epoch: Epoch, previous: Option<Epoch>) {
    if let Some(previous) = previous.filter(|previous| previous.number() < epoch.number()) {
        // [CLU-6] A proposal of the previous epoch reaches Raft late, with the right index.
        let (item, first) =
            (lock(&truth).new_write(), epoch.consensus.platform().journal.health().entries);
        lock(&truth).forbid(item.id);
        let late = Proposal { epoch: previous.number(), first, count: 1, body: item.encode(0) };
        let _void = epoch.commit(epoch.consensus.raft.commit(Command::Propose(late))).await;
    }
    let mut failures = 0;
    while failures < 2 {
        let item = {
            let mut truth = lock(&truth);
            let target = dice.pick(&truth.history[..truth.acknowledged.max(1)]).id;
            Item { erases: (dice.below(8) == 0).then_some(target), ..truth.new_write() }
        };
        let padding = dice.pick(&[0, 0, 0, 300, 3_000]);
        failures +=
            u32::from(propose(Arc::clone(&truth), epoch.clone(), item, padding).await.is_err());
        sleep(Duration::from_millis(dice.below(300))).await;
    }
}

impl Cluster {
    async fn inject(&mut self) {
        let all: Vec<MemberId> = self.machines.keys().copied().collect();
        let leader = self.epochs().pop();
        let victim = match &leader {
            Some(leader) if self.dice.below(2) == 0 => leader.consensus.id(),
            _ => self.dice.pick(&all),
        };
        let other = self.dice.pick(&all);
        match (self.dice.below(14), leader) {
            (0, _) => self.cut_power(victim).await,
            (1, _) => {
                self.cut_power(victim).await;
                self.start(victim).await;
            }
            (2, _) => {
                for id in &all {
                    self.cut_power(*id).await;
                }
                self.repair().await;
            }
            (3, _) => self.machines[&victim].disk.fail_after(self.dice.below(12)),
            (4, _) => self.network.separate(&[victim], &all),
            (5, _) => {
                let rest: Vec<_> =
                    all.iter().copied().filter(|id| ![victim, other].contains(id)).collect();
                self.network.separate(&[victim, other], &rest);
            }
            (6, _) => {
                self.network.change(|it| it.broken.extend(all.iter().map(|id| (*id, victim))))
            }
            (7, _) => self.network.change(|it| {
                it.congested.extend(all.iter().filter(|id| **id != other).map(|id| (victim, *id)))
            }),
            (8, _) => {
                self.network.change(|it| it.jitter = self.dice.below(300));
                self.machines[&victim]
                    .disk
                    .set_latency(Duration::from_millis(self.dice.below(1_500)));
            }
            (9, Some(leader)) => {
                if let Some(successor) = leader.successor(0) {
                    tokio::spawn(async move { leader.hand_over(&successor).await });
                }
            }
            (10, Some(leader)) if all.len() < 7 => {
                let _interrupted =
                    tokio::time::timeout(Duration::from_secs(5), self.add(&leader)).await;
            }
            (11, Some(leader)) if self.voters().len() > 2 => {
                tokio::spawn(async move { leader.remove(other).await });
            }
            _ => self.repair().await,
        }
    }

    /// Heals the network, and starts every machine that is down or about to fail.
    async fn repair(&mut self) {
        self.network.heal();
        for id in self.machines.keys().copied().collect::<Vec<_>>() {
            let machine = &self.machines[&id];
            machine.disk.set_latency(Duration::ZERO);
            if machine.process.is_none() || machine.disk.will_fail() {
                self.cut_power(id).await;
                self.start(id).await;
            }
        }
    }
}

const FAULTS: usize = 10;
