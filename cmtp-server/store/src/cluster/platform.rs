//! The interfaces through which consensus reaches the network and the journal.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use crate::cluster::disk::Disk;
use crate::cluster::entry::Proposal;
use crate::cluster::roster::Peer;

/// A member's disk, network, journal and clock.
#[derive(Clone)]
pub struct Platform {
    pub disk: Arc<dyn Disk>,
    pub transport: Arc<dyn Transport>,
    pub journal: Arc<dyn Replicated>,
    pub clock: Arc<dyn Uptime>,
}

impl Platform {
    /// Runs `job`, which may block on the disk. It finishes even if the future is dropped.
    pub(crate) async fn blocking<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let (sender, result) = oneshot::channel();
        self.disk.spawn(Box::new(move || drop(sender.send(job()))));
        result.await.map_err(io::Error::other)?
    }

    /// Runs a blocking method of the journal.
    pub(crate) async fn with_journal<T: Send + 'static>(
        &self,
        job: impl FnOnce(&dyn Replicated) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let journal = Arc::clone(&self.journal);
        self.blocking(move || job(&*journal)).await
    }
}

/// A monotonic clock that, unlike `Instant`, also counts the time in which the machine is suspended.
pub trait Uptime: Send + Sync {
    fn now(&self) -> Duration;
}

/// The system's time since boot.
pub struct BootClock;

impl Uptime for BootClock {
    fn now(&self) -> Duration {
        #[cfg(target_os = "linux")]
        const CLOCK: ClockId = ClockId::Boottime;
        // On macOS, this clock continues during sleep.
        #[cfg(not(target_os = "linux"))]
        const CLOCK: ClockId = ClockId::Monotonic;
        clock_gettime(CLOCK).try_into().unwrap_or_default()
    }
}

/// Authenticated requests to other members.
///
/// Requests may be lost, delayed or reordered. A call fails once the other member has been
/// unreachable for a few seconds, but may otherwise take as long as that member's disk does.
pub trait Transport: Send + Sync {
    /// Sends a request and returns the response.
    fn call(&self, to: &Peer, lane: Lane, request: Bytes) -> BoxFuture<'static, io::Result<Bytes>>;
}

/// The priority of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lane {
    /// Votes and pings, which must not wait for data.
    Control,
    Data,
}

/// The journal that Raft replicates.
///
/// It contains only committed entries, so every member's journal is a prefix of one history. After a
/// crash it may have lost whatever was added since the last [`Replicated::sync`].
pub trait Replicated: Send + Sync {
    /// Returns the member's current state. Does not block.
    fn health(&self) -> Health;

    /// Returns the cause if a part of the journal is known to be unreadable. Does not block.
    fn damage(&self) -> Option<String>;

    /// Returns the time of the last entry, in microseconds since 1970. Does not block.
    fn last_time(&self) -> u64;

    /// Returns a value by which members compare their online keys. Does not block.
    fn key_print(&self) -> KeyPrint;

    /// Computes the Merkle root of the first `entries` entries, in hexadecimal.
    fn root(&self, entries: u64) -> io::Result<String>;

    /// Signs and appends a committed proposal. If the journal already has its entries, fails with
    /// [`Differs`](super::Differs) unless they are the same.
    fn apply(&self, proposal: &Proposal) -> io::Result<()>;

    /// Makes all entries durable.
    fn sync(&self) -> io::Result<()>;

    /// Returns the index before which entries may be pruned. Does not block.
    fn base(&self) -> u64;

    /// Reads about a megabyte of signed commits, starting at entry `from`, for another member.
    fn export(&self, from: u64) -> io::Result<Export>;

    /// Appends commits that another member exported. Checks those that the journal has, as
    /// [`Replicated::apply`] does. Returns the entry with which the next export must start.
    fn import(&self, commits: Bytes) -> io::Result<u64>;

    /// Returns the keys that sign the next commit.
    fn keys(&self) -> Bytes;

    /// Ends a series of imports, and switches to `keys` if they are newer.
    fn finish_import(&self, keys: Bytes) -> io::Result<()>;
}

/// A member's state, as it reports it to the leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Health {
    /// Length of the journal.
    pub entries: u64,
    /// Every erasure, expiry and key rotation before this entry is complete on the member's disk.
    pub erased: u64,
    /// Whether its journal has such an entry that is not complete yet.
    pub erasing: bool,
    /// Free disk space in bytes.
    pub room: u64,
    /// The member's clock, in microseconds since 1970.
    pub time: u64,
}

/// The fingerprint of a member's online keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyPrint {
    /// The number of the key list.
    pub list: u64,
    /// A value derived from the node's secret, which the list does not cover.
    pub secret: u64,
}

/// A part of a journal.
pub struct Export {
    pub commits: Bytes,
    /// Index after its last entry.
    pub next: u64,
    /// Whether the keys of any of its entries have been destroyed.
    pub lacks_keys: bool,
}
