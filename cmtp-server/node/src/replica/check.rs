//! Digests with which members compare their copies.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use aws_lc_rs::digest::{Context, SHA256};
use cmtp_server_store::index::Index;
use cmtp_server_store::log::edge::Edge;
use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};

use crate::replica::{Replica, is_importing};

/// The index as it was after a `members` entry. All members have one of the same moment, and none
/// has to pause while it is read.
pub(super) struct Snapshot {
    index: Arc<Index>,
    taken: Instant,
}

/// The digests of a member's state, in hexadecimal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digests {
    /// The number of entries that they cover.
    pub entries: u64,
    /// The root of the entries' Merkle tree, computed from the journal.
    pub root: String,
    /// The digest of the services' rows.
    pub rows: String,
}

impl Snapshot {
    pub(super) fn of(index: &Index) -> Self {
        Self { index: Arc::new(index.snapshot()), taken: Instant::now() }
    }
}

impl Replica {
    /// Computes the digests as of the last `members` entry, if that is recent. Fails if a record is
    /// damaged. Blocks on the disk.
    pub fn digests(&self) -> io::Result<Digests> {
        let index = self.snapshot.lock().as_ref().map(|snapshot| Arc::clone(&snapshot.index));
        // During a copy, erased entries may still lack the notes that explain them.
        let index = index.filter(|_| !is_importing(&self.data));
        let index = index.ok_or_else(|| io::Error::other("the member has not caught up"))?;
        let mut rows = Context::new(&SHA256);
        for row in SERVICE_ROWS.into_iter().flat_map(|kind| index.all(kind)) {
            let (key, stored) = row?;
            for part in [key, stored.value] {
                rows.update(&(part.len() as u64).to_be_bytes());
                rows.update(&part);
            }
        }
        let entries = index.next();
        drop(index);
        self.verify_records()?;
        self.log().and_then(|log| log.repair()).map_err(io::Error::other)?;
        let rows = HEXLOWER.encode(rows.finish().as_ref());
        Ok(Digests { entries, root: self.compute_root(entries)?, rows })
    }

    /// Computes the Merkle root of the first `entries` entries, in hexadecimal. Blocks on the disk.
    pub(super) fn compute_root(&self, entries: u64) -> io::Result<String> {
        if entries < self.journal().base().edge.size() {
            let root = self.log().and_then(|log| log.root_at(&log.checkpoint(), entries));
            return Ok(root.map_err(io::Error::other)?.to_string());
        }
        let edge = Edge::from_journal(&self.journal().follow(), entries, |_| Ok(()))?;
        if edge.size() < entries {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(HEXLOWER.encode(&edge.root().0))
    }

    /// Releases the snapshot, which keeps the index from reusing pages.
    pub(super) fn drop_old_snapshot(&self) {
        self.snapshot.lock().take_if(|snapshot| snapshot.taken.elapsed() > SNAPSHOT_LIFETIME);
    }
}

/// Key prefixes of the rows of contracts, tombstones, sessions, names, their owners, consumer
/// groups, State and events. The other rows depend on the member's clock or on its cleanup.
const SERVICE_ROWS: [u8; 8] = *b"aegnopsv";
const SNAPSHOT_LIFETIME: Duration = Duration::from_secs(15);
