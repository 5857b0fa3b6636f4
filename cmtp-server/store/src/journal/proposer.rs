//! The thread that takes the writer's place on the leader of a cluster. It proposes one commit at a
//! time, and signs receipts only after the commit is in the journal.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use cmtp_codec::journal::{ALIGN, Commit, framed};
use cmtp_codec::log::log_origin;
use cmtp_codec::{ListedKey, Receipt};
use cmtp_spec::JournalMode;
use tokio::runtime::Handle;

use crate::clock::{micros, now};
use crate::cluster::{CLOCK_SKEW_MAX, Epoch, ProposeError};
use crate::journal::JournalError;
use crate::journal::batcher::Batcher;
use crate::journal::condition::Condition;
use crate::journal::group::Group;
use crate::journal::messages::{JournalBatch, KeyChange, PendingRecord, WriterCommand};
use crate::journal::replica::ReplicaJournal;
use crate::journal::signer::CommitSigner;
use crate::node_keys::{KEYS_ANNOUNCEMENT_DELAY, NodeKeys};

/// State of the proposer thread.
pub(super) struct Proposer {
    replica: Arc<ReplicaJournal>,
    batcher: Arc<Batcher>,
    epoch: Epoch,
    merge_delay: u16,
    /// Bytes that must stay free on a majority of disks, for urgent entries.
    room: u64,
    condition: Arc<Condition>,
    runtime: Handle,
}

/// The body of a proposal.
pub struct Proposed {
    /// The commit, with a signature of zeros.
    pub commit: Commit,
    /// The online keys that sign this commit and later ones, or nothing if they do not change.
    pub keys: Bytes,
}

impl Proposer {
    pub(super) fn new(
        replica: Arc<ReplicaJournal>,
        batcher: Arc<Batcher>,
        epoch: Epoch,
        merge_delay: u16,
        room: u64,
    ) -> Self {
        let (condition, runtime) = (Arc::default(), Handle::current());
        Self { replica, batcher, epoch, merge_delay, room, condition, runtime }
    }

    pub(super) fn condition(&self) -> Arc<Condition> {
        Arc::clone(&self.condition)
    }

    /// Runs until all senders are dropped.
    pub(super) fn run(self, incoming: &Receiver<JournalBatch>) {
        loop {
            self.condition.set_idle();
            match incoming.recv_timeout(ROOM_INTERVAL) {
                Ok(first) => {
                    self.condition.set_busy();
                    self.commit_group(Group::gather(first, incoming));
                }
                // A node that reports a shortage may get no requests.
                Err(RecvTimeoutError::Timeout) => drop(self.check_room(0)),
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    fn commit_group(&self, Group { unsynced, durable, urgent, commands, time, .. }: Group) {
        let keys = self.replica.journal().signing();
        let key = keys.layer_key().public();
        // [CLU-8] Mode `async` is served as `wal`.
        let results = unsynced.then(durable).commit(key, |it| {
            self.check_room(it.records.iter().map(|record| record.hidden.size() as u64).sum())?;
            self.commit(it.records, time, &keys, &[])
        });
        self.batcher.complete(results);
        self.batcher.complete(urgent.commit(key, |it| self.commit(it.records, time, &keys, &[])));
        for command in commands {
            match command {
                WriterCommand::Move(request) => self.replica.request_move(request),
                WriterCommand::ChangeKeys(change) => self.change_keys(change, time),
            }
        }
    }

    /// [CLU-21] Rejects ordinary entries while disks are nearly full. One entry that a majority
    /// cannot store would block all later ones, including revocations.
    fn check_room(&self, bytes: u64) -> Result<(), JournalError> {
        // An entry is in the Raft log, in the WAL, and for a moment in a segment too.
        if self.epoch.has_room(self.room + 3 * bytes) {
            if self.condition.clear_shortage(JournalError::Full) {
                tracing::info!("a majority of the members has free disk space again");
            }
            return Ok(());
        }
        if self.condition.set_shortage(JournalError::Full) {
            tracing::warn!(
                "temporarily rejecting requests: the leader or a majority lacks disk space"
            );
        }
        Err(JournalError::Full)
    }

    /// [CLU-18] Commits the notes of a key change. New keys travel with them.
    fn change_keys(&self, KeyChange { keys, notes, noted }: KeyChange, time: u64) {
        let current = self.replica.journal().signing();
        let newer = keys.filter(|keys| keys.replaces(&current));
        let result = match &newer {
            // [NKY-14] The list must not invalidate anything that the old key has sealed.
            Some(newer) if self.is_too_late(newer, &current) => Err(JournalError::OtherKey),
            Some(newer) => {
                self.commit(notes, time, newer, newer.secret_text().as_bytes()).map(drop)
            }
            None if notes.is_empty() => Ok(()),
            None => self.commit(notes, time, &current, &[]).map(drop),
        };
        // The receiver is gone if the runtime has shut down.
        let _gone = noted.map(|noted| noted.send(result));
        if newer.is_some() && result.is_ok() {
            thread::sleep(KEYS_ANNOUNCEMENT_DELAY);
        }
    }

    fn is_too_late(&self, newer: &NodeKeys, current: &NodeKeys) -> bool {
        let (old, last) = (current.layer_key().public(), self.replica.journal().last_time());
        newer.list().keys.iter().any(|it: &ListedKey| it.key == old && it.not_after <= last)
    }

    /// Proposes one commit. Returns the index of its first entry, and its receipts.
    fn commit(
        &self,
        records: Vec<PendingRecord>,
        time: u64,
        keys: &Arc<NodeKeys>,
        new_keys: &[u8],
    ) -> Result<(u64, Vec<Receipt>), JournalError> {
        let journal = self.replica.journal();
        let (first, count) = (journal.entries(), records.len() as u64);
        let signer = CommitSigner {
            keys: Arc::clone(keys),
            log_origin: log_origin(&journal.node, journal.log_number()),
            merge_delay: self.merge_delay,
        };
        // [CLU-23] The clock was ahead when these layers were made, and would misdate all later entries.
        if time > journal.last_time().max(now()).saturating_add(micros(CLOCK_SKEW_MAX)) {
            self.epoch.end();
        }
        // [JRN-8] Entry times MUST NOT decrease, whatever the clock does.
        let mut commit =
            signer.unsigned(JournalMode::WAL, first, time.max(journal.last_time()), records);
        let proposing = self.epoch.propose(first, count, Proposed::encode(&commit, new_keys));
        self.runtime.block_on(proposing).map_err(|error| match error {
            ProposeError::NotLeader => JournalError::NotLeader,
            ProposeError::Unknown => JournalError::Unknown,
        })?;
        // [CLU-7] Ed25519 is deterministic, so this is the signature in every member's journal.
        Ok((first, signer.receipts(&mut commit)))
    }
}

impl Proposed {
    fn encode(commit: &Commit, keys: &[u8]) -> Bytes {
        let mut body = Vec::new();
        commit.encode(&mut body);
        body.put_slice(keys);
        body.into()
    }

    pub fn decode(mut body: Bytes) -> io::Result<Self> {
        Ok(Self { commit: take_commit(&mut body)?, keys: body })
    }
}

/// Splits a commit in the format of the write-ahead log off the front of `bytes`.
pub fn take_commit(bytes: &mut Bytes) -> io::Result<Commit> {
    let malformed = || io::Error::new(io::ErrorKind::InvalidData, "malformed commit");
    let body = framed(bytes, 0).ok_or_else(malformed)?;
    let commit = Commit::decode(bytes.slice(body.clone())).ok_or_else(malformed)?;
    bytes.advance(body.end.next_multiple_of(ALIGN).min(bytes.len()));
    Ok(commit)
}

/// Interval between checks of the free disk space while no batches arrive.
const ROOM_INTERVAL: Duration = Duration::from_secs(1);
