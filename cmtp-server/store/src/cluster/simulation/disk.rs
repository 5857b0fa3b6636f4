//! A disk in memory that can lose power.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

use crate::cluster::disk::{Disk, DiskFile};
use crate::cluster::simulation::Dice;

/// Clones share the same disk.
#[derive(Clone, Default)]
pub(crate) struct SimulatedDisk(Arc<Mutex<DiskState>>);

#[derive(Default)]
struct DiskState {
    files: BTreeMap<String, FileState>,
    /// The number of changes after which the power fails, if any.
    fuse: Option<u64>,
    latency: Duration,
    is_full: bool,
}

#[derive(Clone, Default)]
struct FileState {
    data: Vec<u8>,
    /// The offset and the previous content of each write since the last sync.
    undo: Vec<(usize, Vec<u8>)>,
    /// Whether its name is gone. Its blocks remain on the disk.
    is_removed: bool,
}

struct SimulatedFile(SimulatedDisk, String);

impl SimulatedDisk {
    /// Makes the power fail after this many writes, syncs, creations and removals.
    pub(crate) fn fail_after(&self, changes: u64) {
        self.0.lock().fuse = Some(changes);
    }

    pub(crate) fn has_power(&self) -> bool {
        self.0.lock().fuse != Some(0)
    }

    pub(crate) fn will_fail(&self) -> bool {
        self.0.lock().fuse.is_some()
    }

    pub(crate) fn set_latency(&self, latency: Duration) {
        self.0.lock().latency = latency;
    }

    /// Stops or resumes the allocation of files.
    pub(crate) fn set_full(&self, is_full: bool) {
        self.0.lock().is_full = is_full;
    }

    /// Cuts the power, and returns the disk as the next process finds it. Each write since the last
    /// sync is kept, lost, or torn.
    pub(crate) fn cut_power(&self, dice: &Dice) -> Self {
        self.fail_after(0);
        let copy = self.copy();
        for FileState { data, undo, .. } in copy.0.lock().files.values_mut() {
            for (at, old) in undo.drain(..).rev() {
                let middle = usize::try_from(dice.below(old.len() as u64 + 1)).unwrap();
                let lost = [0..0, 0..old.len(), 0..middle, middle..old.len()];
                let lost = lost[usize::try_from(dice.below(4)).unwrap()].clone();
                data[at + lost.start..at + lost.end].copy_from_slice(&old[lost]);
            }
        }
        copy
    }

    pub(crate) fn copy(&self) -> Self {
        Self(Arc::new(Mutex::new(DiskState {
            files: self.0.lock().files.clone(),
            ..DiskState::default()
        })))
    }

    /// Whether any block has these bytes, including those of removed files.
    pub(crate) fn contains(&self, bytes: &[u8]) -> bool {
        self.0.lock().files.values().any(|file| memchr::memmem::find(&file.data, bytes).is_some())
    }

    /// Flips a bit of the byte at `offset`. Returns `false` if the file is shorter.
    pub(crate) fn flip(&self, name: &str, offset: usize) -> bool {
        self.0
            .lock()
            .files
            .get_mut(name)
            .unwrap()
            .data
            .get_mut(offset)
            .map(|byte| *byte ^= 4)
            .is_some()
    }

    /// Flips a bit of the last byte that was written to the Raft log, or of any written byte.
    pub(crate) fn damage(&self, dice: &Dice, is_last: bool) {
        let state = self.0.lock();
        let files = state.files.iter().filter(|(_, file)| !file.is_removed);
        let mut written: Vec<(&str, usize)> = files
            .filter(|(name, _)| !is_last || name.ends_with(".log"))
            .filter_map(|(name, file)| Some((&**name, file.data.iter().rposition(|it| *it != 0)?)))
            .collect();
        let (name, last) = if is_last { written.pop().unwrap() } else { dice.pick(&written) };
        let offset = if is_last { last } else { usize::try_from(dice.below(last as u64)).unwrap() };
        let name = name.to_owned();
        drop(state);
        self.flip(&name, offset);
    }

    fn change(&self) -> io::Result<MutexGuard<'_, DiskState>> {
        let mut state = self.0.lock();
        if let Some(left) = &mut state.fuse {
            *left = left.checked_sub(1).ok_or_else(|| io::Error::other("no power"))?;
        }
        Ok(state)
    }
}

impl Disk for SimulatedDisk {
    fn list(&self) -> io::Result<Vec<String>> {
        let state = self.0.lock();
        Ok(state
            .files
            .iter()
            .filter(|(_, file)| !file.is_removed)
            .map(|(name, _)| name.clone())
            .collect())
    }

    fn open(&self, name: &str, size: u64) -> io::Result<Arc<dyn DiskFile>> {
        let mut state = self.change()?;
        let is_full = state.is_full;
        let file = state.files.entry(name.to_owned()).or_default();
        if file.is_removed {
            *file = FileState::default();
        }
        if is_full && (file.data.len() as u64) < size {
            return Err(io::ErrorKind::StorageFull.into());
        }
        file.data.resize(file.data.len().max(usize::try_from(size).unwrap()), 0);
        file.undo.clear();
        Ok(Arc::new(SimulatedFile(self.clone(), name.to_owned())))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.change()?.files.get_mut(name).unwrap().is_removed = true;
        Ok(())
    }

    fn spawn(&self, job: Box<dyn FnOnce() + Send>) {
        let latency = self.0.lock().latency + Duration::from_millis(1);
        tokio::spawn(async move {
            tokio::time::sleep(latency).await;
            job();
        });
    }
}

impl DiskFile for SimulatedFile {
    fn size(&self) -> io::Result<u64> {
        Ok(self.0.0.lock().files[&self.1].data.len() as u64)
    }

    fn read(&self, bytes: Range<u64>) -> io::Result<Vec<u8>> {
        let bytes = usize::try_from(bytes.start).unwrap()..usize::try_from(bytes.end).unwrap();
        Ok(self.0.0.lock().files[&self.1].data[bytes].to_vec())
    }

    fn write(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let (mut state, at) = (self.0.change()?, usize::try_from(offset).unwrap());
        let FileState { data, undo, .. } = state.files.get_mut(&self.1).unwrap();
        undo.push((at, data[at..at + bytes.len()].to_vec()));
        data[at..at + bytes.len()].copy_from_slice(bytes);
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        self.0.change()?.files.get_mut(&self.1).unwrap().undo.clear();
        Ok(())
    }
}
