//! A cluster in memory, on a paused clock: the real consensus code and openraft, with a simulated
//! network, disk and journal. The invariants are checked whenever a journal grows, a write ends or
//! time passes.

mod bad_members;
mod cases;
mod clock;
pub(super) mod disk;
pub(super) mod journal;
mod machine;
mod network;
mod random;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::cluster::simulation::clock::SimulatedClock;
use crate::cluster::simulation::disk::SimulatedDisk;
use crate::cluster::simulation::journal::{Item, SimulatedJournal, key_of};
use crate::cluster::simulation::machine::Machine;
use crate::cluster::simulation::network::Network;
use crate::cluster::{
    Consensus, Epoch, MemberId, Origin, Peer, ProposeError, Replicated, Settings,
};

/// A seeded source of random numbers (SplitMix64).
pub(super) struct Dice(Mutex<u64>);

impl Dice {
    pub(super) const fn new(seed: u64) -> Self {
        Self(Mutex::new(seed))
    }

    pub(super) fn below(&self, bound: u64) -> u64 {
        let mut state = self.0.lock();
        *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (*state ^ (*state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % bound
    }

    fn pick<T: Copy>(&self, all: &[T]) -> T {
        all[usize::try_from(self.below(all.len() as u64)).unwrap()]
    }
}

/// The facts that all members must agree with.
#[derive(Default)]
pub(super) struct Truth {
    /// The longest journal that any member ever had.
    history: Vec<Item>,
    /// The length of the journal after the last acknowledged write.
    acknowledged: usize,
    /// Writes that were reported as not done, or that belong to an ended epoch.
    impossible: BTreeSet<u64>,
    last_write: u64,
    last_epoch: u64,
    /// The process that acknowledged writes in each term.
    leaders: BTreeMap<u64, u64>,
    /// The member that may stop itself, because its disk is bad or it has a clone.
    faulty: Option<MemberId>,
    violations: Vec<String>,
}

struct Cluster {
    dice: Arc<Dice>,
    truth: Arc<Mutex<Truth>>,
    network: Arc<Network>,
    machines: BTreeMap<MemberId, Machine>,
    /// A second machine with a member's key, which is not at that member's address.
    clone: Option<Machine>,
    origin: Instant,
}

fn simulate(test: impl Future<Output = ()>) {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_time().start_paused(true).build().unwrap().block_on(test);
}

impl Cluster {
    /// Makes a node with five entries the first member, and adds others until `size` of them vote.
    async fn new(seed: u64, size: usize) -> Self {
        let dice = Arc::new(Dice::new(seed));
        let network = Arc::new(Network::new(Arc::clone(&dice)));
        let mut cluster = Self {
            dice,
            truth: Arc::default(),
            network,
            machines: BTreeMap::new(),
            clone: None,
            origin: Instant::now(),
        };
        cluster.install(1, Origin::First);
        let before = (0..5).map(|_| cluster.truth.lock().new_write()).collect::<Vec<_>>();
        cluster.machines[&1].journal.append_durably(&before);
        cluster.start(1).await;
        for _ in 1..size {
            let epoch = cluster.leader().await;
            cluster.add(&epoch).await.unwrap();
        }
        cluster.until("all members vote", |it| it.voters().len() == size).await;
        cluster.pass(Duration::from_secs(1)).await;
        cluster
    }

    fn install(&mut self, id: MemberId, origin: Origin) {
        let own = Peer { id, address: format!("machine-{id}"), key: String::new() };
        let settings = Settings { own, origin, level: 1, file_bytes: 2_048, reserve: 1, seed: 0 };
        let (disk, journal) = (
            SimulatedDisk::default(),
            SimulatedJournal::new(Arc::clone(&self.truth), SimulatedClock::new(self.origin)),
        );
        self.machines.insert(id, Machine { settings, disk, journal, process: None });
    }

    async fn add(&mut self, epoch: &Epoch) -> Option<MemberId> {
        let address = format!("address-{}", self.dice.below(u64::MAX));
        let (id, origin) = epoch.add(address, String::new()).await.ok()?;
        assert!(!self.machines.contains_key(&id), "the id {id} was used twice");
        self.install(id, origin);
        self.start(id).await;
        Some(id)
    }

    async fn start(&mut self, id: MemberId) {
        self.try_start(id).await.unwrap();
    }

    async fn try_start(&mut self, id: MemberId) -> io::Result<()> {
        let machine = self.machines.get_mut(&id).unwrap();
        let consensus = machine.start(id, &self.network, &self.dice, &self.truth).await?;
        self.network.attach(id, Some(consensus));
        Ok(())
    }

    async fn cut_power(&mut self, id: MemberId) {
        self.network.attach(id, None);
        self.machines.get_mut(&id).unwrap().cut_power(&self.dice).await;
    }

    /// Cuts a member's power, and replaces its disk with that of `copy`.
    async fn restore(&mut self, id: MemberId, copy: &Machine) {
        self.cut_power(id).await;
        self.machines.insert(id, copy.copy());
    }

    /// Starts `copy` on another machine, beside the member that it is a copy of.
    async fn start_clone(&mut self, mut copy: Machine) {
        self.truth.lock().faulty = Some(copy.settings.own.id);
        copy.start(CLONE_SITE, &self.network, &self.dice, &self.truth).await.unwrap();
        self.clone = Some(copy);
    }

    /// Makes the member's address lead to its clone, so that the original becomes the clone.
    fn move_address_to_clone(&mut self) {
        let clone = self.clone.take().unwrap();
        let consensus = Arc::clone(&clone.process.as_ref().unwrap().consensus);
        self.clone = self.machines.insert(consensus.id(), clone);
        self.network.attach(consensus.id(), Some(consensus));
    }

    fn consensus(&self, id: MemberId) -> &Arc<Consensus> {
        &self.machines[&id].process.as_ref().unwrap().consensus
    }

    /// Returns the epochs that have not ended, oldest first.
    fn epochs(&self) -> Vec<Epoch> {
        let processes = self
            .machines
            .values()
            .chain(&self.clone)
            .filter_map(|machine| machine.process.as_ref());
        let mut all: Vec<Epoch> =
            processes.filter_map(|process| process.epoch.lock().clone()).collect();
        all.retain(|epoch| !epoch.has_ended());
        all.sort_by_key(Epoch::number);
        all
    }

    /// Waits for an epoch that has its lease.
    async fn leader(&self) -> Epoch {
        self.until("a member leads", |it| it.epochs().iter().any(Epoch::has_lease)).await;
        self.epochs().pop().unwrap()
    }

    /// Returns the voters as the newest leader has applied them, unless they are changing.
    fn voters(&self) -> Vec<MemberId> {
        let Some(epoch) = self.epochs().pop() else { return Vec::new() };
        match &epoch.consensus.raft.storage().applied(|mark| mark.roster.voters.clone())[..] {
            [voters] => voters.iter().copied().collect(),
            _ => Vec::new(),
        }
    }

    fn followers(&self, leader: &Epoch) -> Vec<MemberId> {
        self.voters().into_iter().filter(|id| *id != leader.consensus.id()).collect()
    }

    /// Starts a write in `epoch`. Returns its id and its result.
    fn write(
        &self,
        epoch: &Epoch,
        padding: usize,
    ) -> (u64, impl Future<Output = Result<(), ProposeError>> + use<>) {
        let item = self.truth.lock().new_write();
        (item.id, propose(Arc::clone(&self.truth), epoch.clone(), item, padding))
    }

    fn has(&self, write: u64) -> bool {
        self.truth.lock().history.iter().any(|item| item.id == write)
    }

    /// Lets time pass, and checks the invariants at every step.
    async fn pass(&self, time: Duration) {
        let end = Instant::now() + time;
        while Instant::now() < end {
            sleep(STEP).await;
            let truth = self.truth.lock();
            assert!(truth.violations.is_empty(), "{:?}", truth.violations);
            // [CLU-11]
            for epoch in self.epochs().iter().filter(|epoch| epoch.has_lease()) {
                assert!(
                    epoch.number() >= truth.last_epoch,
                    "epoch {} has a stale lease",
                    epoch.number()
                );
            }
        }
        self.check_erasures();
    }

    /// [CLU-17] A member that reports an erasure as complete no longer has the key.
    fn check_erasures(&self) {
        let truth = self.truth.lock();
        for (id, Machine { disk, journal, .. }) in &self.machines {
            for key in
                journal.newly_confirmed().filter_map(|at| truth.history[at].erases).map(key_of)
            {
                assert!(!disk.contains(key.as_bytes()), "member {id} still has {key}");
            }
        }
    }

    async fn until(&self, what: &str, is_done: impl Fn(&Self) -> bool) {
        let started = Instant::now();
        while !is_done(self) {
            self.check_patience(what, started);
            self.pass(STEP).await;
        }
    }

    fn check_patience(&self, what: &str, started: Instant) {
        let view = |machine: &Machine| {
            let status = machine.process.as_ref()?.consensus.status();
            let voters: Vec<_> = status.voters().map(|it| it.id).collect();
            Some(format!(
                "{} follows {:?} in term {}, with the voters {voters:?}: {:?}",
                status.reporter,
                status.leader,
                status.term,
                status.warnings()
            ))
        };
        let views = || self.machines.values().filter_map(view).collect::<Vec<_>>().join("\n");
        assert!(started.elapsed() < PATIENCE, "timed out waiting until {what}\n{}", views());
    }

    /// Waits until all members have the whole history, and have completed its erasures.
    async fn converge(&self) {
        let is_level = |it: &Self| {
            let (Some(leader), length) = (it.epochs().pop(), it.truth.lock().history.len() as u64)
            else {
                return false;
            };
            // A machine is missing if its request to join got no response.
            let mut members =
                leader.consensus.members().into_iter().filter_map(|peer| it.machines.get(&peer.id));
            members.all(|machine| machine.journal.health().erased == length)
        };
        self.until("all members have all entries", is_level).await;
        self.pass(STEP).await;
    }
}

/// Proposes one item, and checks the result against the history.
async fn propose(
    truth: Arc<Mutex<Truth>>,
    epoch: Epoch,
    item: Item,
    padding: usize,
) -> Result<(), ProposeError> {
    let first = epoch.consensus.platform().journal.health().entries;
    let term = epoch.consensus.raft.storage().applied(|mark| mark.applied.unwrap().term);
    let result = epoch.propose(first, 1, item.encode(padding)).await;
    let (mut truth, first) = (truth.lock(), usize::try_from(first).unwrap());
    match result {
        // [CLU-8]
        Ok(()) if truth.history.get(first) != Some(&item) => {
            truth.violations.push(format!("{item:?} was acknowledged, but is not entry {first}"));
        }
        Ok(()) => truth.acknowledge(first, term, epoch.consensus.instance()),
        // [CLU-13]
        Err(ProposeError::NotLeader) => truth.forbid(item.id),
        Err(ProposeError::Unknown) => {}
    }
    result
}

impl Truth {
    fn new_write(&mut self) -> Item {
        self.last_write += 1;
        Item { id: self.last_write, erases: None }
    }

    /// [CLU-32] [CLU-34] Only one process acknowledges writes in a term.
    fn acknowledge(&mut self, entry: usize, term: u64, process: u64) {
        self.acknowledged = self.acknowledged.max(entry + 1);
        if *self.leaders.entry(term).or_insert(process) != process {
            self.violations.push(format!("two leaders acknowledged writes in term {term}"));
        }
    }

    fn forbid(&mut self, write: u64) {
        self.impossible.insert(write);
        if self.history.iter().any(|item| item.id == write) {
            self.violations.push(format!("write {write} was reported as not done"));
        }
    }

    /// [CLU-2] Each journal is a prefix of one history, which has no write twice.
    pub(super) fn appended(&mut self, at: usize, item: Item) {
        let is_valid = match self.history.get(at) {
            Some(known) => *known == item,
            None => !self.impossible.contains(&item.id) && !self.history.contains(&item),
        };
        if !is_valid {
            self.violations.push(format!("{item:?} must not be entry {at}"));
        }
        if at == self.history.len() {
            self.history.push(item);
        }
    }

    /// [CLU-6] A new epoch has every acknowledged write.
    fn begin(&mut self, epoch: &Epoch, journal: &SimulatedJournal) {
        let is_stale = journal.health().entries < self.acknowledged as u64;
        if is_stale && epoch.number() > self.last_epoch {
            self.violations.push(format!("epoch {} lacks acknowledged writes", epoch.number()));
        }
        self.last_epoch = self.last_epoch.max(epoch.number());
    }
}

/// The clone's end of each link. No member has this id.
const CLONE_SITE: MemberId = 0;
const STEP: Duration = Duration::from_millis(50);
/// Simulated time within which everything that a test waits for must happen.
const PATIENCE: Duration = Duration::from_secs(60);
