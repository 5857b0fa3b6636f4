//! Random schedules of faults under constant load.
//!
//! `CMTP_SEEDS` sets the number of seeds, and `CMTP_FIRST_SEED` the first.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use crate::cluster::entry::Command;
use crate::cluster::membership::MembershipError;
use crate::cluster::simulation::journal::Item;
use crate::cluster::simulation::machine::Machine;
use crate::cluster::simulation::{Cluster, Dice, Truth, propose, simulate};
use crate::cluster::{Epoch, MemberId, Proposal, Replicated};

/// A cluster under load.
struct Run {
    cluster: Cluster,
    /// The epochs that have been given a load, and those loads.
    loaded: Vec<Epoch>,
    loads: Vec<AbortOnDropHandle<()>>,
    /// An earlier copy of each machine's disk.
    copies: BTreeMap<MemberId, Machine>,
}

#[test]
fn invariants_hold_under_random_faults() {
    let usual = if std::env::var_os("CMTP_ALL").is_some() { 12 } else { 4 };
    let seeds = std::env::var("CMTP_SEEDS").map_or(usual, |it| it.parse().unwrap());
    let first = std::env::var("CMTP_FIRST_SEED").map_or(0, |it| it.parse().unwrap());
    for seed in first..first + seeds {
        println!("seed {seed}");
        simulate(run(seed));
    }
}

async fn run(seed: u64) {
    let cluster = Cluster::new(seed, if seed.is_multiple_of(4) { 5 } else { 3 }).await;
    let mut run = Run { cluster, loaded: Vec::new(), loads: Vec::new(), copies: BTreeMap::new() };
    for round in 0..FAULTS {
        for (id, machine) in &run.cluster.machines {
            if !run.copies.contains_key(id) || run.cluster.dice.below(4) == 0 {
                run.copies.insert(*id, machine.copy());
            }
        }
        if round % 4 == 3 {
            run.spoil_one_disk().await;
        } else {
            run.cluster.inject().await;
        }
        run.pass_up_to(9).await;
    }
    let Run { mut cluster, loaded, loads, .. } = run;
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
    if cluster.voters().len() > 2 {
        let is_right = |it: &Epoch| cluster.machines[&it.consensus.id()].journal.clock.is_right();
        cluster.until("a right clock leads", |it| it.epochs().iter().any(is_right)).await;
    }
}

impl Run {
    /// Gives each new epoch a load, and lets 400 ms pass.
    async fn pass(&mut self) {
        let Cluster { truth, dice, .. } = &self.cluster;
        let name = |epoch: &Epoch| (epoch.consensus.instance(), epoch.number());
        for epoch in self.cluster.epochs() {
            if self.loaded.iter().all(|loaded| name(loaded) != name(&epoch)) {
                let late = self.loaded.last().cloned();
                let load = load(Arc::clone(truth), Arc::clone(dice), epoch.clone(), late);
                self.loads.push(AbortOnDropHandle::new(tokio::spawn(load)));
                self.loaded.push(epoch);
            }
        }
        self.cluster.pass(Duration::from_millis(400)).await;
    }

    async fn pass_up_to(&mut self, steps: u64) {
        for _ in 0..=self.cluster.dice.below(steps) {
            self.pass().await;
        }
    }

    async fn until(&mut self, what: &str, is_done: impl Fn(&Cluster) -> bool) {
        let started = Instant::now();
        while !is_done(&self.cluster) {
            self.cluster.check_patience(what, started);
            self.pass().await;
        }
    }

    /// Restores, clones or damages the disk of one voter, and waits until the cluster has dealt with it.
    ///
    /// That voter is the one failure that the cluster must tolerate. The others may lag behind and lose
    /// power with it, but they are back within seconds and can reach each other.
    async fn spoil_one_disk(&mut self) {
        self.cluster.repair().await;
        let is_idle = |epoch: &Epoch| epoch.consensus.changing.try_lock().is_ok();
        self.until("the roster is stable", |it| {
            !it.voters().is_empty() && it.epochs().iter().all(is_idle)
        })
        .await;
        let (voters, dice) = (self.cluster.voters(), Arc::clone(&self.cluster.dice));
        if voters.len() < 3 {
            return;
        }
        let leader = self.cluster.epochs().pop().unwrap().consensus.id();
        let victim = if dice.below(2) == 0 { leader } else { dice.pick(&voters) };
        for (_, other) in self.cluster.machines.iter().filter(|(id, _)| **id != victim) {
            other.journal.clock.set_skew(0);
        }
        // The last writes then depend on the victim.
        let lagging = voters.iter().filter(|id| **id != victim && dice.below(2) == 0);
        self.cluster.network.change(|it| it.congested.extend(lagging.map(|id| (leader, *id))));
        self.pass_up_to(4).await;
        self.cluster.truth.lock().faulty = Some(victim);
        let mut stopped = if dice.below(2) == 0 { voters } else { vec![victim] };
        let fault = dice.below(8);
        if fault < 2 {
            let copy = if dice.below(2) == 0 { &self.copies } else { &self.cluster.machines };
            self.cluster.start_clone(copy[&victim].copy()).await;
            if fault == 0 {
                self.cluster.move_address_to_clone();
            }
            stopped.retain(|_| dice.below(2) == 0);
        }
        for id in &stopped {
            self.cluster.cut_power(*id).await;
        }
        match fault {
            2..=4 => self.cluster.restore(victim, &self.copies[&victim]).await,
            5 | 6 => self.cluster.machines[&victim].disk.damage(&dice, fault == 5),
            7 => self.cluster.machines[&victim].journal.set_damaged(),
            _ => {}
        }
        self.cluster.network.heal();
        self.start_in_any_order(stopped, victim).await;
        self.settle(victim).await;
    }

    /// Starts these members within four seconds. Only `victim` may refuse to start.
    async fn start_in_any_order(&mut self, mut stopped: Vec<MemberId>, victim: MemberId) {
        let steps = 10 / stopped.len().max(1) as u64;
        while !stopped.is_empty() {
            let id = self.cluster.dice.pick(&stopped);
            stopped.retain(|other| *other != id);
            if let Err(error) = self.cluster.try_start(id).await {
                assert!(id == victim && error.to_string().contains("is damaged"), "{id}: {error}");
            }
            for _ in 0..self.cluster.dice.below(steps + 1) {
                self.pass().await;
            }
        }
    }

    /// Waits until a clone has stopped, and until `victim` has caught up. Replaces it if it cannot.
    async fn settle(&mut self, victim: MemberId) {
        self.until("the clone stops", |it| it.clone.iter().all(|clone| clone.failure().is_some()))
            .await;
        self.cluster.clone = None;
        let is_lost = |it: &Cluster| {
            let machine = &it.machines[&victim];
            machine.process.is_none() || machine.journal.damage().is_some()
        };
        let has_caught_up = |it: &Cluster| !it.consensus(victim).raft.storage().is_catching_up();
        self.until("the member catches up", |it| is_lost(it) || has_caught_up(it)).await;
        self.cluster.truth.lock().faulty = None;
        if !is_lost(&self.cluster) {
            return;
        }
        let has_other_leader =
            |it: &Cluster| it.epochs().iter().any(|it| it.consensus.id() != victim);
        for attempt in 0.. {
            assert!(attempt < 20, "member {victim} cannot be removed");
            self.until("another member leads", has_other_leader).await;
            let leader = self.cluster.epochs().pop().unwrap();
            if matches!(leader.remove(victim).await, Ok(()) | Err(MembershipError::Unknown(_))) {
                self.cluster.cut_power(victim).await;
                self.cluster.add(&leader).await;
                self.cluster.machines.remove(&victim);
                return;
            }
            self.pass().await;
        }
    }
}

/// Writes and erases until the epoch ends, and tries once more after that.
async fn load(truth: Arc<Mutex<Truth>>, dice: Arc<Dice>, epoch: Epoch, previous: Option<Epoch>) {
    if let Some(previous) = previous.filter(|previous| previous.number() < epoch.number()) {
        // [CLU-6] A proposal of the previous epoch reaches Raft late, with the right index.
        let (item, first) =
            (truth.lock().new_write(), epoch.consensus.platform().journal.health().entries);
        truth.lock().forbid(item.id);
        let late = Proposal { epoch: previous.number(), first, count: 1, body: item.encode(0) };
        let _void = epoch.commit(epoch.consensus.raft.commit(Command::Propose(late))).await;
    }
    let mut failures = 0;
    while failures < 2 {
        let item = {
            let mut truth = truth.lock();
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
        match (self.dice.below(15), leader) {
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
            (12, _) => {
                self.machines.values().for_each(|machine| machine.journal.clock.set_skew(0));
                self.machines[&victim]
                    .journal
                    .clock
                    .set_skew(self.dice.pick(&[-3_600, 60, 86_400]));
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

const FAULTS: usize = 12;
