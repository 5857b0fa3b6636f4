//! Reading the Raft files of a stopped member whose cluster has lost its majority.

use std::io;
use std::sync::Arc;

use crate::cluster::disk::{Disk, zero};
use crate::cluster::entry::{LogRecord, Payload};
use crate::cluster::log::RaftLog;
use crate::cluster::mark::Mark;
use crate::cluster::platform::Replicated;
use crate::cluster::raft::MARK;
use crate::cluster::slots::Slots;

/// The Raft files of a stopped member. All methods block on the disk.
pub struct Salvage {
    log: RaftLog,
    mark: Mark,
}

impl Salvage {
    pub fn open(disk: Arc<dyn Disk>) -> io::Result<Self> {
        let log = RaftLog::open(Arc::clone(&disk), 0)?;
        let (_, mark) = Slots::open(&*disk, MARK)?;
        Ok(Self { log, mark: mark.unwrap_or_default() })
    }

    /// Returns the term, the leader and the index of the last Raft entry. Of several members, the
    /// one with the greatest value has the most committed entries.
    pub fn last(&self) -> [u64; 3] {
        self.log.last().map_or([0; 3], |it| [it.term, it.leader, it.index])
    }

    /// [CLU-24] Applies every proposal that is known to be committed.
    ///
    /// A leader proposes only after its last proposal was committed, so these are all but the last
    /// one. That one may conflict with a receipt from another leader, and must never be signed.
    pub fn apply(&mut self, journal: &dyn Replicated) -> io::Result<()> {
        let mut unproved = None;
        loop {
            let next = self.mark.applied.map_or(0, |it| it.index + 1);
            let records = self.log.read(next..u64::MAX, READ_BYTES)?;
            if records.is_empty() {
                return journal.sync();
            }
            for LogRecord { position, data } in records {
                if let Some(proposal) = self.mark.apply(position, Payload::decode(data)?) {
                    unproved.replace(proposal).map(|it| journal.apply(&it)).transpose()?;
                }
            }
        }
    }

    /// Overwrites and removes all files, because they contain encryption keys.
    pub fn destroy(disk: &dyn Disk) -> io::Result<()> {
        for name in disk.list()? {
            let file = disk.open(&name, 0)?;
            zero(&*file, 0..file.size()?)?;
            disk.remove(&name)?;
        }
        Ok(())
    }
}

const READ_BYTES: u64 = 4 << 20;
