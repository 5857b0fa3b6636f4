//! What writes are known: the same bytes are executed once. `cmtp-spec/spec/14-idempotency.md`.
//!
//! Those that are executed now are in memory, those that the journal holds in the index.

mod recall;
mod rows;

use std::collections::HashMap;
use std::io;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use aws_lc_rs::hmac;
use cmtp_codec::{Digest, PublicKey};
use cmtp_spec::limits;
use tokio::sync::watch;

use crate::node_keys::keyed_hash;
use crate::share::holders::Holders;
use crate::storage::index::{Index, Row};
use crate::storage::lock;
use crate::storage::writes::rows::Known;
pub(crate) use crate::storage::writes::rows::{forgotten, forgotten_row, id_of, rows, unfinished};

/// A write is known by its caller and its message id.
type Id = (PublicKey, [u8; 16]);

/// The writes of the last id windows.
#[derive(Debug)]
pub(crate) struct Writes {
    index: Arc<Index>,
    running: Mutex<Running>,
    /// Writes that may be executed at a time.
    max: u64,
    /// Makes the hashes by which erased writes are known.
    secret: hmac::Key,
    /// The latest time of an id whose record was dropped, microseconds since 1970. A clock that ran ahead drops some that may
    /// still be sent.
    forgotten: AtomicU64,
    /// The last record that was dropped: what stands before it in the index needs no second look.
    dropped: Mutex<Vec<u8>>,
    /// The last attempt to restore dropped records.
    recalled: Mutex<Option<recall::Attempt>>,
}

/// Writes that the journal has no outcome of.
#[derive(Debug, Default)]
struct Running {
    writes: HashMap<Id, Write>,
    holders: Holders,
    /// Writes that were dispatched and whose outcome the journal did not take, with their entries.
    unclosed: HashMap<Id, Vec<u64>>,
}

#[derive(Clone, Debug)]
struct Write {
    origin: Digest,
    /// Where it came from.
    address: IpAddr,
    state: Progress,
}

#[derive(Clone, Debug)]
enum Progress {
    Running(watch::Receiver<()>),
    /// It was dispatched, as these entries say, and what came of it could not be recorded.
    Unknown(Vec<u64>),
}

/// What is known of a write that came in.
#[derive(Debug)]
pub(crate) enum Claim {
    /// Nothing: it is to be executed, and the id is taken until the claim is dropped.
    Fresh(Claimed),
    /// The id belongs to other bytes.
    Other,
    /// It is being executed; the receiver wakes when it is not any more.
    Running(watch::Receiver<()>),
    /// Its answer is recorded in these entries.
    Recorded(Vec<u64>),
    /// It was erased.
    Erased,
    /// It was dispatched, as these entries say, and has no outcome: the claim is there to record one.
    Unknown(Claimed, Vec<u64>),
    /// There is no room for another of this caller, or from there.
    Full,
}

/// An id that is taken. Dropped without more it is free again, `[IDM-5]`, unless the journal holds the write.
#[derive(Debug)]
pub(crate) struct Claimed {
    writes: Arc<Writes>,
    /// `None` where it has no record.
    id: Option<Id>,
    dispatched: Option<Vec<u64>>,
    _running: watch::Sender<()>,
}

impl Writes {
    /// Those that `index` has. Erased ones are known by hashes under `secret`; `max` may be executed at a time.
    ///
    /// # Errors
    /// What the system says of the index.
    pub(crate) fn open(index: Arc<Index>, secret: &[u8; 32], max: u64) -> io::Result<Self> {
        let forgotten = AtomicU64::new(rows::forgotten(&index)?);
        let secret = hmac::Key::new(hmac::HMAC_SHA256, secret);
        let (running, dropped, recalled) = Default::default();
        Ok(Self { index, running, max, secret, forgotten, dropped, recalled })
    }

    /// Claims the id of a write from `address` whose origin hashes to `origin`.
    ///
    /// # Errors
    /// What the system says of the index.
    pub(crate) fn claim(
        self: &Arc<Self>,
        (caller, address): (PublicKey, IpAddr),
        message_id: [u8; 16],
        origin: Digest,
    ) -> io::Result<Claim> {
        let id = (caller, message_id);
        let (sender, running) = watch::channel(());
        let claimed = |dispatched| {
            let writes = Arc::clone(self);
            Claimed { writes, id: Some(id), dispatched, _running: sender }
        };
        let (claimed, has_room) = {
            let mut known = self.running();
            if let Some(write) = known.writes.get_mut(&id) {
                return Ok(match &write.state {
                    // [IDM-1] A write with a known id and another L_0 MUST be refused with 422.
                    _ if write.origin != origin => Claim::Other,
                    Progress::Running(running) => Claim::Running(running.clone()),
                    Progress::Unknown(pieces) => {
                        let pieces = pieces.clone();
                        write.state = Progress::Running(running);
                        known.unclosed.remove(&id);
                        Claim::Unknown(claimed(Some(pieces.clone())), pieces)
                    }
                });
            }
            // [IDM-4] Nobody has more in hand than are left free.
            let free = self.max.saturating_sub(known.writes.len() as u64);
            let has_room = known.holders.allow((caller, Some(address)), free);
            known.insert(id, Write { origin, address, state: Progress::Running(running) });
            (claimed(None), has_room)
        };
        // Nobody else executes it from here on, so that what the index says now holds.
        self.recorded(claimed, (caller, message_id), origin, has_room)
    }

    /// What the index says of a write that is claimed, and is free again where that is dropped.
    fn recorded(
        &self,
        mut claimed: Claimed,
        (caller, message_id): Id,
        origin: Digest,
        has_room: bool,
    ) -> io::Result<Claim> {
        // [ERA-5] A write that was erased MUST NOT be executed again.
        let erased = rows::erased(&self.index, &message_id)?;
        if !erased.is_empty() {
            let (write, bytes) = self.hashes(&caller, &message_id, &origin);
            if let Some((_, erased)) = erased.iter().find(|(erased, _)| *erased == write) {
                return Ok(if *erased == bytes { Claim::Erased } else { Claim::Other });
            }
        }
        Ok(match Known::find(&self.index, &caller, &message_id)? {
            // [IDM-1] As above.
            Some(known) if known.origin != origin => Claim::Other,
            Some(Known { pieces, has_outcome: true, .. }) => Claim::Recorded(pieces),
            Some(Known { pieces, .. }) => {
                claimed.dispatched = Some(pieces.clone());
                Claim::Unknown(claimed, pieces)
            }
            None if has_room => Claim::Fresh(claimed),
            None => Claim::Full,
        })
    }

    /// Takes the writes whose outcome the journal did not take, for who records one now.
    pub(crate) fn take_unclosed(self: &Arc<Self>) -> Vec<(Claimed, Vec<u64>)> {
        let mut known = self.running();
        let unclosed = std::mem::take(&mut known.unclosed);
        let take = |(id, pieces): (Id, Vec<u64>)| {
            let (sender, running) = watch::channel(());
            if let Some(write) = known.writes.get_mut(&id) {
                write.state = Progress::Running(running);
            }
            let (writes, dispatched) = (Arc::clone(self), Some(pieces.clone()));
            (Claimed { writes, id: Some(id), dispatched, _running: sender }, pieces)
        };
        unclosed.into_iter().map(take).collect()
    }

    /// [IDM-7] For what may be done twice without harm: it is done without a record.
    pub(crate) fn unrecorded(self: &Arc<Self>) -> Claimed {
        let (writes, (_running, _)) = (Arc::clone(self), watch::channel(()));
        Claimed { writes, id: None, dispatched: None, _running }
    }

    /// Drops records of writes whose ids nobody may send any more, a second's worth at most; reads the index.
    ///
    /// # Errors
    /// What the system says.
    pub(crate) fn drop_over(&self, now: u64) -> io::Result<()> {
        let mut dropped = lock(&self.dropped);
        for _ in 0..PAGES {
            let over = rows::before(&self.index, &dropped, now.saturating_sub(KEPT), PAGE)?;
            let Some(last) = over.last() else { return Ok(()) };
            dropped.clone_from(last);
            if let Some(id) = id_of(last) {
                self.forgotten.fetch_max(id_time(id), Ordering::Relaxed);
            }
            let gone = over.into_iter().map(|key| Row { key, value: None });
            self.index.change(gone.chain([forgotten_row(self.forgotten())]));
        }
        Ok(())
    }

    /// Up to which id's time a write may have been executed that is not known any more.
    pub(crate) fn forgotten(&self) -> u64 {
        self.forgotten.load(Ordering::Acquire)
    }

    /// What is noted of a write that is erased: the hash of its caller and id, and that of these and L_0.
    pub(crate) fn hashes(
        &self,
        caller: &PublicKey,
        message_id: &[u8; 16],
        origin: &Digest,
    ) -> (Digest, Digest) {
        let hash = |parts: &[&[u8]]| keyed_hash(&self.secret, &parts.concat());
        let id = hash(&[&caller.0, message_id]);
        (id, hash(&[&caller.0, message_id, &origin.0]))
    }

    fn running(&self) -> MutexGuard<'_, Running> {
        lock(&self.running)
    }
}

impl Claimed {
    /// The write is about to be given to a service: from here on its id is not free again by itself.
    pub(crate) fn dispatched(&mut self, intent: Vec<u64>) {
        self.dispatched = Some(intent);
    }

    /// The journal has what came of the write, or nobody can record it any more: from here on the index says what is known.
    pub(crate) fn settled(mut self) {
        self.dispatched = None;
    }
}

impl Drop for Claimed {
    fn drop(&mut self) {
        let Some(id) = self.id else { return };
        let mut known = self.writes.running();
        match self.dispatched.take() {
            Some(pieces) => {
                if let Some(write) = known.writes.get_mut(&id) {
                    write.state = Progress::Unknown(pieces.clone());
                }
                known.unclosed.insert(id, pieces);
            }
            // [IDM-5] A refusal MUST NOT claim an id.
            None => known.remove(&id),
        }
    }
}

impl Running {
    fn insert(&mut self, id: Id, write: Write) {
        self.holders.add((id.0, Some(write.address)));
        self.writes.insert(id, write);
    }

    fn remove(&mut self, id: &Id) {
        if let Some(write) = self.writes.remove(id) {
            self.holders.remove((id.0, Some(write.address)));
        }
    }
}

/// The time in a message id, microseconds since 1970.
pub(crate) fn id_time(message_id: &[u8; 16]) -> u64 {
    let mut milliseconds = [0; 8];
    milliseconds[2..].copy_from_slice(&message_id[..6]);
    u64::from_be_bytes(milliseconds).saturating_mul(1000)
}

/// [LOG-19] Seconds until a write may be served, where records of writes were lost that may have had an id of a time up to
/// `until`; all times in microseconds since 1970. A caller's clock may be ahead of the node's or behind it.
pub(crate) fn wait(until: u64, id_time: u64, now: u64) -> Option<u64> {
    let earlier = id_time.min(now);
    (earlier <= until).then(|| (until - earlier).div_ceil(1_000_000).max(1))
}

/// [IDM-3] Records of writes are kept longer than the id window: until the node would refuse the id, and an hour of
/// clock corrections beyond.
pub(crate) fn expiry(message_id: &[u8; 16]) -> u64 {
    id_time(message_id).saturating_add(KEPT)
}

/// Microseconds for which a record is kept after its id's time.
const KEPT: u64 = 2 * limits::ID_WINDOW * 1_000_000;
/// Records that are dropped at a time, and how many times in a second: more than a node can make.
const PAGE: usize = 1 << 12;
const PAGES: usize = 16;

#[cfg(test)]
#[expect(clippy::panic, clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests;
