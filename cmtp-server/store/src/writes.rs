//! Write deduplication: the same request is executed only once. See
//! `cmtp-spec/spec/14-idempotency.md`.
//!
//! Writes in flight are tracked in memory. Journalled writes are tracked in the index.

mod recall;
mod rows;

use std::collections::HashMap;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use aws_lc_rs::hmac;
use cmtp_codec::{Digest, PublicKey};
use cmtp_spec::{SECOND, limits};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::clock::Micros;
use crate::index::{Index, Row};
use crate::node_keys::keyed_hash;
use crate::share::holders::Holders;
use crate::writes::rows::WriteRecord;
pub use crate::writes::rows::forgotten;
pub use crate::writes::rows::forgotten_row;
pub use crate::writes::rows::has_outcome;
pub use crate::writes::rows::id_of;
pub use crate::writes::rows::is_renewal;
pub use crate::writes::rows::rows;
pub use crate::writes::rows::unfinished;

/// The identity of a write: its caller and its message id.
type WriteId = (PublicKey, [u8; 16]);

/// The table of writes from the most recent id windows.
#[derive(Debug)]
pub struct Writes {
    index: Arc<Index>,
    running: Mutex<InFlightWrites>,
    /// Maximum number of writes in flight.
    max: u64,
    /// The key for the hashes that identify erased writes.
    secret: hmac::Key,
    /// The latest time of an id whose record was dropped, in microseconds since 1970. A clock that
    /// ran ahead drops ids that may still be sent.
    forgotten: AtomicU64,
    /// Key of the last dropped record. Earlier keys need not be scanned again.
    dropped: Mutex<Vec<u8>>,
    /// The last attempt to restore dropped records.
    recalled: Mutex<Option<recall::RecallAttempt>>,
}

/// Writes that have no outcome in the journal.
#[derive(Debug, Default)]
struct InFlightWrites {
    writes: HashMap<WriteId, InFlightWrite>,
    holders: Holders,
    /// Dispatched writes whose outcome could not be journalled, with their entries.
    unclosed: HashMap<WriteId, Vec<u64>>,
}

#[derive(Clone, Debug)]
struct InFlightWrite {
    origin: Digest,
    /// The caller's address.
    address: IpAddr,
    state: WriteState,
}

#[derive(Clone, Debug)]
enum WriteState {
    Running(watch::Receiver<()>),
    /// The write was dispatched, as these entries record, but its outcome could not be journalled.
    Unknown(Vec<u64>),
}

/// The result of claiming the id of an incoming write.
#[derive(Debug)]
pub enum Claim {
    /// The write is new and should be executed. The id is held until the claim is dropped.
    Fresh(Claimed),
    /// The id belongs to a different request.
    Other,
    /// The write is in flight. The receiver wakes when it no longer is.
    Running(watch::Receiver<()>),
    /// The write's response is recorded in these entries.
    Recorded(Vec<u64>),
    /// The write was erased.
    Erased,
    /// The write was dispatched, as these entries record, but has no outcome. The holder of the
    /// claim should record one.
    Unknown(Claimed, Vec<u64>),
    /// This caller or address has no capacity left for another write.
    Full,
}

/// A claim on a write's id. Dropping it frees the id (`[IDM-5]`), unless the write is in the
/// journal.
#[derive(Debug)]
pub struct Claimed {
    writes: Arc<Writes>,
    /// `None` for a write that gets no record.
    id: Option<WriteId>,
    dispatched: Option<Vec<u64>>,
    _running: watch::Sender<()>,
}

impl Writes {
    /// Opens the table stored in `index`. Erased writes are identified by hashes keyed with
    /// `secret`. At most `max` writes may be in flight.
    ///
    /// # Errors
    /// If the index cannot be read.
    pub fn open(index: Arc<Index>, secret: &[u8; 32], max: u64) -> io::Result<Self> {
        let forgotten = AtomicU64::new(rows::forgotten(&index)?);
        let secret = hmac::Key::new(hmac::HMAC_SHA256, secret);
        let (running, dropped, recalled) = Default::default();
        Ok(Self { index, running, max, secret, forgotten, dropped, recalled })
    }

    /// Claims the id of a write from `address` whose origin hashes to `origin`.
    ///
    /// # Errors
    /// If the index cannot be read.
    pub fn claim(
        self: &Arc<Self>,
        caller: PublicKey,
        address: IpAddr,
        message_id: [u8; 16],
        origin: Digest,
    ) -> io::Result<Claim> {
        let id = (caller, message_id);
        let (sender, running) = watch::channel(());
        let claimed = |dispatched| {
            let writes = Arc::clone(self);
            Claimed { writes, id: Some(id), dispatched, _running: sender }
        };
        let (claimed, has_capacity) = {
            let mut known = self.running.lock();
            if let Some(write) = known.writes.get_mut(&id) {
                return Ok(match &write.state {
                    // [IDM-1] A write with a known id and a different L_0 is rejected with 422.
                    _ if write.origin != origin => Claim::Other,
                    WriteState::Running(running) => Claim::Running(running.clone()),
                    WriteState::Unknown(pieces) => {
                        let pieces = pieces.clone();
                        write.state = WriteState::Running(running);
                        known.unclosed.remove(&id);
                        Claim::Unknown(claimed(Some(pieces.clone())), pieces)
                    }
                });
            }
            // [IDM-4] No caller may hold more slots than remain free.
            let free = self.max.saturating_sub(known.writes.len() as u64);
            let has_capacity = known.holders.allow(caller, Some(address), free);
            known
                .insert(id, InFlightWrite { origin, address, state: WriteState::Running(running) });
            (claimed(None), has_capacity)
        };
        // No other task can execute this write now, so the index lookup cannot become stale.
        self.recorded(claimed, caller, message_id, origin, has_capacity)
    }

    /// Looks up a claimed write in the index. The claim is released unless the result contains it.
    fn recorded(
        &self,
        mut claimed: Claimed,
        caller: PublicKey,
        message_id: [u8; 16],
        origin: Digest,
        has_capacity: bool,
    ) -> io::Result<Claim> {
        // Fast path: nearly every id is new, and one lookup confirms that.
        if !rows::is_known(&self.index, &message_id)? {
            return Ok(if has_capacity { Claim::Fresh(claimed) } else { Claim::Full });
        }
        // [ERA-5] A write that was erased MUST NOT be executed again.
        let erased = rows::erased(&self.index, &message_id)?;
        if !erased.is_empty() {
            let (write, bytes) = self.hashes(&caller, &message_id, &origin);
            if let Some((_, erased)) = erased.iter().find(|(erased, _)| *erased == write) {
                return Ok(if *erased == bytes { Claim::Erased } else { Claim::Other });
            }
        }
        Ok(match WriteRecord::find(&self.index, &caller, &message_id)? {
            // [IDM-1] As above.
            Some(known) if known.origin != origin => Claim::Other,
            Some(WriteRecord { pieces, has_outcome: true, .. }) => Claim::Recorded(pieces),
            Some(WriteRecord { pieces, .. }) => {
                claimed.dispatched = Some(pieces.clone());
                Claim::Unknown(claimed, pieces)
            }
            None if has_capacity => Claim::Fresh(claimed),
            None => Claim::Full,
        })
    }

    pub const fn index(&self) -> &Arc<Index> {
        &self.index
    }

    /// Claims the writes whose outcome could not be journalled, so that the caller can record one
    /// now.
    pub(crate) fn take_unclosed(self: &Arc<Self>) -> Vec<(Claimed, Vec<u64>)> {
        let mut known = self.running.lock();
        let unclosed = std::mem::take(&mut known.unclosed);
        let take = |(id, pieces): (WriteId, Vec<u64>)| {
            let (sender, running) = watch::channel(());
            if let Some(write) = known.writes.get_mut(&id) {
                write.state = WriteState::Running(running);
            }
            let writes = Arc::clone(self);
            let dispatched = Some(pieces.clone());
            (Claimed { writes, id: Some(id), dispatched, _running: sender }, pieces)
        };
        unclosed.into_iter().map(take).collect()
    }

    /// [IDM-7] Returns a claim without a record, for a write that is safe to repeat.
    pub fn unrecorded(self: &Arc<Self>) -> Claimed {
        let writes = Arc::clone(self);
        let (_running, _) = watch::channel(());
        Claimed { writes, id: None, dispatched: None, _running }
    }

    /// Drops the records of writes whose ids have expired, at most one second's worth per call.
    /// Reads the index.
    ///
    /// # Errors
    /// If the index cannot be read.
    pub fn drop_expired(&self, now: u64) -> io::Result<()> {
        let mut dropped = self.dropped.lock();
        for _ in 0..PAGES {
            let expired =
                rows::before(&self.index, &dropped, now.saturating_sub(RECORD_LIFETIME), PAGE)?;
            let Some(last) = expired.last() else { return Ok(()) };
            dropped.clone_from(last);
            if let Some(id) = id_of(last) {
                self.forgotten.fetch_max(id_time(id), Ordering::Relaxed);
            }
            let gone = expired.into_iter().map(|key| Row { key, value: None });
            self.index.change(gone.chain([forgotten_row(self.forgotten())]));
        }
        Ok(())
    }

    /// Returns the latest id time for which a write may have been executed but no longer has a
    /// record.
    pub(crate) fn forgotten(&self) -> u64 {
        self.forgotten.load(Ordering::Acquire)
    }

    /// Returns the hashes that identify an erased write: one of its caller and id, and one of those
    /// and L_0.
    pub fn hashes(
        &self,
        caller: &PublicKey,
        message_id: &[u8; 16],
        origin: &Digest,
    ) -> (Digest, Digest) {
        let hash = |parts: &[&[u8]]| keyed_hash(&self.secret, &parts.concat());
        let id = hash(&[&caller.0, message_id]);
        (id, hash(&[&caller.0, message_id, &origin.0]))
    }
}

impl Claimed {
    /// Marks the write as about to be sent to a service. From now on, dropping the claim does not
    /// free the id.
    pub fn dispatched(&mut self, intent: Vec<u64>) {
        self.dispatched = Some(intent);
    }

    /// Releases the claim after the outcome was journalled, or if it can never be. From now on, the
    /// index is authoritative.
    pub fn settled(mut self) {
        self.dispatched = None;
    }
}

impl Drop for Claimed {
    fn drop(&mut self) {
        let Some(id) = self.id else { return };
        let mut known = self.writes.running.lock();
        match self.dispatched.take() {
            Some(pieces) => {
                if let Some(write) = known.writes.get_mut(&id) {
                    write.state = WriteState::Unknown(pieces.clone());
                }
                known.unclosed.insert(id, pieces);
            }
            // [IDM-5] A rejected request does not claim its id.
            None => known.remove(&id),
        }
    }
}

impl InFlightWrites {
    fn insert(&mut self, id: WriteId, write: InFlightWrite) {
        self.holders.add(id.0, Some(write.address));
        self.writes.insert(id, write);
    }

    fn remove(&mut self, id: &WriteId) {
        if let Some(write) = self.writes.remove(id) {
            self.holders.remove(id.0, Some(write.address));
        }
    }
}

/// Returns the time in a message id, in microseconds since 1970.
pub fn id_time(message_id: &[u8; 16]) -> u64 {
    let mut milliseconds = [0; 8];
    milliseconds[2..].copy_from_slice(&message_id[..6]);
    u64::from_be_bytes(milliseconds).saturating_mul(1000)
}

/// [LOG-19] Returns the seconds until a write may be served, given that records were lost for ids
/// with times up to `until`.
///
/// All times are in microseconds since 1970. The caller's clock may be ahead of the node's or
/// behind it.
pub(crate) fn wait(until: u64, id_time: u64, now: u64) -> Option<u64> {
    let earlier = id_time.min(now);
    (earlier <= until).then(|| Micros(until - earlier).seconds_rounded_up().max(1))
}

/// [IDM-3] Returns the time at which a write's record expires. Records outlast the id window: they
/// are stored until the node would reject the id, plus an hour for clock corrections.
pub fn expiry(message_id: &[u8; 16]) -> u64 {
    id_time(message_id).saturating_add(RECORD_LIFETIME)
}

/// Lifetime of a record after its id's time, in microseconds.
const RECORD_LIFETIME: u64 = 2 * limits::ID_WINDOW * SECOND;
/// Records dropped per page, and pages per second. The product is more than a node can create.
const PAGE: usize = 1 << 12;
const PAGES: usize = 16;

#[cfg(test)]
#[expect(clippy::panic, clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests;
