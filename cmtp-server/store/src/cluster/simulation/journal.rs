//! A journal in memory, whose entries are numbered writes and erasures.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};

use crate::cluster::simulation::clock::{START, SimulatedClock};
use crate::cluster::simulation::{Dice, Truth};
use crate::cluster::{Consensus, Differs, Export, Health, KeyPrint, Proposal, Replicated};

/// An entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(crate) struct Item {
    pub(super) id: u64,
    /// The write whose key this entry erases.
    pub(super) erases: Option<u64>,
}

/// Clones share the same journal.
#[derive(Clone, Default)]
pub(crate) struct SimulatedJournal {
    state: Arc<Mutex<JournalState>>,
    truth: Arc<Mutex<Truth>>,
    pub(super) clock: Arc<SimulatedClock>,
}

#[derive(Clone, Default)]
struct JournalState {
    items: Vec<Item>,
    synced: usize,
    erased: usize,
    /// The part of `erased` that the test has checked.
    checked: usize,
    is_full: bool,
    is_damaged: bool,
    is_dead: bool,
}

/// Returns the text that stands for the encryption key of a write.
pub(super) fn key_of(write: u64) -> String {
    format!("<key of write {write}>")
}

impl Item {
    pub(super) fn encode(self, padding: usize) -> Bytes {
        let text = serde_json::to_string(&(self, key_of(self.id))).unwrap();
        (text + &" ".repeat(padding)).into()
    }
}

impl SimulatedJournal {
    pub(super) fn new(truth: Arc<Mutex<Truth>>, clock: SimulatedClock) -> Self {
        Self { state: Arc::default(), truth, clock: Arc::new(clock) }
    }

    pub(super) fn append_durably(&self, items: &[Item]) {
        self.append(0, items).and_then(|()| self.sync()).unwrap();
    }

    pub(super) fn set_full(&self, is_full: bool) {
        self.state.lock().is_full = is_full;
    }

    /// Makes the stored entries unreadable.
    pub(super) fn set_damaged(&self) {
        self.state.lock().is_damaged = true;
    }

    /// Replaces the last entry with one that the cluster never committed.
    pub(super) fn falsify(&self) {
        self.state.lock().items.last_mut().unwrap().id = u64::MAX;
    }

    pub(super) fn has(&self, write: u64) -> bool {
        self.state.lock().items.iter().any(|item| item.id == write)
    }

    /// Cuts the power, and returns the journal as the next process finds it.
    pub(super) fn cut_power(&self, dice: &Dice) -> Self {
        let mut state = self.copy_state();
        self.state.lock().is_dead = true;
        let unsynced = (state.items.len() - state.synced) as u64;
        state.items.truncate(state.synced + usize::try_from(dice.below(unsynced + 1)).unwrap());
        let state = JournalState { synced: state.items.len(), erased: 0, checked: 0, ..state };
        Self { state: Arc::new(Mutex::new(state)), ..self.clone() }
    }

    pub(super) fn copy(&self) -> Self {
        let state = JournalState { erased: 0, checked: 0, ..self.copy_state() };
        Self { state: Arc::new(Mutex::new(state)), ..self.clone() }
    }

    fn copy_state(&self) -> JournalState {
        self.state.lock().clone()
    }

    /// Returns the entries that the member has reported as complete since the last call.
    pub(super) fn newly_confirmed(&self) -> Range<usize> {
        let mut state = self.state.lock();
        let erased = state.erased;
        std::mem::replace(&mut state.checked, erased)..erased
    }

    /// Completes erasures as a real member does. Never returns.
    pub(super) async fn keep_erasing(&self, consensus: &Consensus) {
        loop {
            tokio::time::sleep(Duration::from_millis(200)).await;
            let (length, last) = {
                let JournalState { items, erased, .. } = &*self.state.lock();
                (items.len(), (*erased..items.len()).rfind(|at| items[*at].erases.is_some()))
            };
            if last.is_none() || consensus.purge_through(last.unwrap() as u64 + 1).await.is_ok() {
                self.state.lock().erased = length;
            }
        }
    }

    fn alive(&self) -> io::Result<MutexGuard<'_, JournalState>> {
        Some(self.state.lock())
            .filter(|state| !state.is_dead)
            .ok_or_else(|| io::Error::other("no power"))
    }

    fn append(&self, first: usize, items: &[Item]) -> io::Result<()> {
        for (at, item) in (first..).zip(items) {
            let length = self.alive()?.items.len();
            if at > length {
                return Err(io::Error::other("the journal would have a gap"));
            }
            if self.state.lock().items.get(at).is_some_and(|own| own != item) {
                return Err(io::Error::other(Differs { entries: at as u64 + 1 }));
            }
            self.truth.lock().appended(at, *item);
            self.state.lock().items.extend((at == length).then_some(item));
        }
        Ok(())
    }
}

impl Replicated for SimulatedJournal {
    fn health(&self) -> Health {
        let state = self.state.lock();
        Health {
            entries: state.items.len() as u64,
            erased: state.erased as u64,
            erasing: false,
            room: if state.is_full { 0 } else { u64::MAX },
            time: self.clock.wall(),
        }
    }

    fn damage(&self) -> Option<String> {
        self.state.lock().is_damaged.then(|| UNREADABLE.to_owned())
    }

    fn last_time(&self) -> u64 {
        START
    }

    fn key_print(&self) -> KeyPrint {
        KeyPrint::default()
    }

    fn root(&self, entries: u64) -> io::Result<String> {
        Ok(serde_json::to_string(&self.alive()?.items[..usize::try_from(entries).unwrap()])?)
    }

    fn apply(&self, proposal: &Proposal) -> io::Result<()> {
        let (item, _key): (Item, String) = serde_json::from_slice(&proposal.body)?;
        self.append(usize::try_from(proposal.first).unwrap(), &[item])
    }

    fn sync(&self) -> io::Result<()> {
        let mut state = self.alive()?;
        state.synced = state.items.len();
        Ok(())
    }

    fn export(&self, from: u64) -> io::Result<Export> {
        let (state, from) = (self.alive()?, usize::try_from(from).unwrap());
        if state.is_damaged {
            return Err(io::Error::other(UNREADABLE));
        }
        let items = &state.items[from..state.items.len().min(from + 16)];
        let is_erased =
            |item: &Item| state.items[..state.erased].iter().any(|it| it.erases == Some(item.id));
        let (commits, next) =
            (serde_json::to_vec(&(from, items))?.into(), (from + items.len()) as u64);
        Ok(Export { commits, next, lacks_keys: items.iter().any(is_erased) })
    }

    fn base(&self) -> u64 {
        0
    }

    fn import(&self, commits: Bytes) -> io::Result<u64> {
        if !commits.is_empty() {
            let (first, items): (usize, Vec<Item>) = serde_json::from_slice(&commits)?;
            self.append(first, &items)?;
        }
        Ok(self.health().entries)
    }

    fn keys(&self) -> Bytes {
        Bytes::new()
    }

    fn finish_import(&self, _keys: Bytes) -> io::Result<()> {
        Ok(())
    }
}

const UNREADABLE: &str = "a record is unreadable";
