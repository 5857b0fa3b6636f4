//! A machine, and the process that runs a member on it.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::cluster::simulation::disk::SimulatedDisk;
use crate::cluster::simulation::journal::SimulatedJournal;
use crate::cluster::simulation::network::{Endpoint, Network};
use crate::cluster::simulation::{Dice, Truth};
use crate::cluster::{Consensus, Epoch, MemberId, Platform, Settings};

/// A machine, which outlives the processes that run on it.
pub(super) struct Machine {
    pub(super) settings: Settings,
    pub(super) disk: SimulatedDisk,
    pub(super) journal: SimulatedJournal,
    pub(super) process: Option<Process>,
}

pub(super) struct Process {
    pub(super) consensus: Arc<Consensus>,
    pub(super) epoch: Arc<Mutex<Option<Epoch>>>,
    /// The reason why the member has stopped itself.
    failure: Arc<Mutex<Option<String>>>,
    power: CancellationToken,
    _tasks: AbortOnDropHandle<()>,
}

impl Machine {
    /// Starts a process whose requests come from `site`.
    pub(super) async fn start(
        &mut self,
        site: MemberId,
        network: &Arc<Network>,
        dice: &Dice,
        truth: &Arc<Mutex<Truth>>,
    ) -> io::Result<Arc<Consensus>> {
        let (id, power) = (self.settings.own.id, CancellationToken::new());
        let (disk, journal) = (self.disk.clone(), self.journal.clone());
        let endpoint =
            Endpoint { network: Arc::downgrade(network), id, site, power: power.clone() };
        let platform = Platform {
            disk: Arc::new(disk.clone()),
            transport: Arc::new(endpoint),
            journal: Arc::new(journal.clone()),
            clock: journal.clock.clone(),
        };
        let settings = Settings { seed: dice.below(u64::MAX), ..self.settings.clone() };
        let consensus = Consensus::start(settings, platform).await?;
        let epoch = Arc::<Mutex<Option<Epoch>>>::default();
        let failure = Arc::<Mutex<Option<String>>>::default();
        let (member, current) = (Arc::clone(&consensus), Arc::clone(&epoch));
        let (truth, failed) = (Arc::clone(truth), Arc::clone(&failure));
        let tasks = tokio::spawn(async move {
            let work = async {
                tokio::join!(
                    lead(&member, &current, &journal, &truth),
                    journal.keep_erasing(&member)
                )
            };
            let reason = tokio::select! {
                _never = work => return,
                reason = member.failed() => reason,
            };
            if disk.has_power() && truth.lock().faulty != Some(id) {
                truth.lock().violations.push(format!("member {id} stopped: {reason}"));
            }
            *failed.lock() = Some(reason);
            member.stop().await;
        });
        let _tasks = AbortOnDropHandle::new(tasks);
        let process = Process { consensus: Arc::clone(&consensus), epoch, failure, power, _tasks };
        self.process = Some(process);
        Ok(consensus)
    }

    /// Cuts the power. The machine loses a random part of whatever it has not synced.
    pub(super) async fn cut_power(&mut self, dice: &Dice) {
        self.disk = self.disk.cut_power(dice);
        self.journal = self.journal.cut_power(dice);
        let Some(Process { consensus, power, .. }) = self.process.take() else { return };
        power.cancel();
        consensus.stopping.cancel();
        tokio::spawn(async move { consensus.stop().await });
        tokio::task::yield_now().await;
    }

    /// Returns a stopped machine with a snapshot of this one's disk.
    pub(super) fn copy(&self) -> Self {
        let settings = self.settings.clone();
        Self { settings, disk: self.disk.copy(), journal: self.journal.copy(), process: None }
    }

    /// Returns the reason why the member has stopped itself, if it has.
    pub(super) fn failure(&self) -> Option<String> {
        self.process.as_ref()?.failure.lock().clone()
    }
}

/// Leads and hands over as a real member does. Never returns.
async fn lead(
    member: &Arc<Consensus>,
    current: &Mutex<Option<Epoch>>,
    journal: &SimulatedJournal,
    truth: &Mutex<Truth>,
) {
    loop {
        let epoch = member.lead().await;
        truth.lock().begin(&epoch, journal);
        let mut better = epoch.required_successor();
        if better.is_none() {
            *current.lock() = Some(epoch.clone());
            let find_better = async {
                while better.is_none() {
                    sleep(CHECK_INTERVAL).await;
                    better = epoch.better_leader();
                }
            };
            tokio::select! {
                biased;
                () = epoch.ended() => {}
                _ended = epoch.keep_roster() => {}
                () = find_better => {}
            }
        }
        if let Some(better) = better {
            let _failed = epoch.hand_over(&better.peer).await;
        }
    }
}

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
