//! Completion of erasures, expiries and key rotations on each member's own disk.
//!
//! The note of each gets an index row. The row stays until the keys are gone from the journal and
//! from the Raft log, so a restart repeats whatever a crash interrupted.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cmtp_codec::Entry;
use cmtp_codec::journal::{Degree, Erasure, Expiry, Hidden, Record};
use cmtp_server_builtin::events::store;
use cmtp_server_builtin::evidence::destroy::destroy_keys;
use cmtp_server_builtin::evidence::retention::{ciphertext_size, is_worth_compacting};
use cmtp_server_builtin::state::{Rows, written};
use cmtp_server_store::clock;
use cmtp_server_store::cluster::{Consensus, Role};
use cmtp_server_store::index::Row;
use cmtp_server_store::journal::{History, Pending};
use cmtp_server_store::writes::Writes;
use cmtp_spec::{EntryType, Opcode};
use tokio::time::{sleep, timeout};

use crate::replica::Replica;

/// Whether an entry makes keys obsolete.
pub(super) fn is_needed(entry: &Entry) -> bool {
    matches!(entry.entry_type, EntryType::EXPIRED | EntryType::KEYS)
        || Degree::of(entry.entry_type).is_some()
}

/// Returns the row of a note that needs cleanup, and the changes that remove the rows of the
/// messages which it erases or expires. Their keys still exist, unless the index is being rebuilt.
pub(super) fn rows(
    history: &History,
    state: &Rows,
    at: u64,
    note: &Record,
) -> io::Result<Vec<Row>> {
    if !is_needed(&note.entry) {
        return Ok(Vec::new());
    }
    let mut rows = vec![Row { key: key(at), value: Some(Vec::new()) }];
    let erased = erased(note).and_then(|(erasure, _)| erasure.pieces.first().map(|it| *it..=*it));
    let expired = Expiry::read(at, note).map(|expiry| expiry.pieces).unwrap_or_default();
    let has_rows = |entry: &Entry| {
        entry.entry_type == EntryType::OUTCOME && matches!(entry.opcode, Opcode::SW | Opcode::EW)
    };
    history.each_piece(erased.into_iter().chain(expired), has_rows, |piece| {
        rows.extend(written(piece).iter().map(Rows::erase));
        rows.extend(store::erase(state, piece).into_iter().flat_map(|(_, rows)| rows));
    })?;
    Ok(rows)
}

impl Replica {
    /// Completes notes as they are applied, and does the member's other housekeeping. Never returns.
    pub async fn keep_clean(self: &Arc<Self>, consensus: &Consensus) {
        let cleaning = async {
            loop {
                if let Err(error) = self.clean(consensus).await {
                    // A busy journal is routine, because the leader's own sweep locks it.
                    if error.kind() != io::ErrorKind::WouldBlock {
                        tracing::warn!(%error, "cannot destroy erased or expired keys; will retry");
                    }
                    sleep(RETRY_DELAY).await;
                }
                let _elapsed = timeout(INTERVAL, self.needs_cleanup.notified()).await;
            }
        };
        let housekeeping = async {
            loop {
                sleep(INTERVAL).await;
                let leads = *consensus.role().borrow() == Role::Leader;
                if let Err(error) = self.blocking(move |replica| replica.keep_house(leads)).await {
                    tracing::warn!(%error, "cannot drop the records of old writes");
                }
            }
        };
        tokio::join!(cleaning, housekeeping);
    }

    /// [CLU-17] Completes all pending notes.
    async fn clean(self: &Arc<Self>, consensus: &Consensus) -> io::Result<()> {
        let find = |replica: &Self| {
            // The index may have rows of later entries too.
            let (_maintenance, entries) = (replica.maintenance.lock(), replica.journal().entries());
            let mut notes = replica.pending_cleanup()?;
            notes.retain(|(at, _)| *at < entries);
            Ok((entries, notes))
        };
        let (entries, notes) = self.blocking(find).await?;
        if let Some((last, _)) = notes.last() {
            self.is_cleaning.store(true, Ordering::Relaxed);
            consensus.purge_through(last + 1).await?;
            let expiry =
                notes.iter().rfind(|(_, note)| note.entry.entry_type == EntryType::EXPIRED);
            if let Some((at, _)) = expiry {
                // An archive ends at a checkpoint and must explain missing keys.
                let log = self.blocking(|replica| replica.log().map_err(io::Error::other)).await?;
                let _late = timeout(CHECKPOINT_WAIT, log.beyond(*at)).await;
            }
            let finish = move |replica: &Self| {
                let _maintenance = replica.maintenance.lock();
                replica.destroy_keys(&notes)?;
                Pending::done(replica.index(), notes.iter().map(|(at, _)| *at));
                replica
                    .index()
                    .change(notes.iter().map(|(at, _)| Row { key: key(*at), value: None }));
                Ok(())
            };
            self.blocking(finish).await?;
        }
        self.cleaned.store(entries, Ordering::Release);
        self.is_cleaning.store(false, Ordering::Relaxed);
        Ok(())
    }

    fn keep_house(&self, leads: bool) -> io::Result<()> {
        self.measure_room();
        self.drop_old_snapshot();
        self.confirm_read_error();
        if leads {
            return Ok(());
        }
        // [IDM-3] The leader does this through its own table of writes.
        let _maintenance = self.maintenance.lock();
        let writes = Writes::open(Arc::clone(self.index()), &[0; 32], 0)?;
        writes.drop_expired(clock::now().min(self.journal().last_time()))
    }

    /// Returns the notes whose cleanup is not complete, with their indexes in ascending order.
    pub(super) fn pending_cleanup(&self) -> io::Result<Vec<(u64, Record)>> {
        let index_of = |(key, _): (Vec<u8>, _)| key.last_chunk().copied().map(u64::from_be_bytes);
        let rows = self.index().all(CLEANUP).filter_map(|row| row.map(index_of).transpose());
        let mut notes = Vec::new();
        let indexes: Vec<u64> = rows.collect::<io::Result<_>>()?;
        self.journal().each_piece(&indexes, |at, note| notes.push((at, note)))?;
        Ok(notes)
    }

    /// Destroys the keys in the journal that these notes make obsolete. Blocks on the disk.
    pub(super) fn destroy_keys(&self, notes: &[(u64, Record)]) -> io::Result<()> {
        for degree in [Degree::Redact, Degree::Forget] {
            let erasures = notes.iter().filter_map(|(_, note)| erased(note));
            let of_degree = erasures.filter(|(_, of)| *of == degree);
            self.destroy(of_degree.flat_map(|(erasure, _)| erasure.pieces).collect(), degree)?;
        }
        for expiry in notes.iter().filter_map(|(at, note)| Expiry::read(*at, note)) {
            let cause = "a backup, an audit or a sweep is using the journal";
            let busy = || io::Error::new(io::ErrorKind::WouldBlock, cause);
            let _locked = self.journal().lock_records()?.ok_or_else(busy)?;
            let base = self.journal().base();
            let stored = expiry.pieces.iter().flat_map(|it| base.stored(*it.start()..it.end() + 1));
            let pieces: BTreeSet<u64> = stored.flatten().collect();
            self.destroy(pieces.clone(), Degree::Forget)?;
            let files: BTreeSet<u64> =
                pieces.iter().filter_map(|at| self.journal().segment_of(*at)).collect();
            // Pruning rewrites the kept commits.
            files.range(base.index..).copied().try_for_each(|first| self.compact(first))?;
        }
        Ok(())
    }

    fn destroy(&self, pieces: BTreeSet<u64>, degree: Degree) -> io::Result<()> {
        let keyed = self.journal().with_keys(&Vec::from_iter(pieces), degree)?;
        // [ERA-3] A commit's checksum covers its keys, so a WAL file that holds one is moved first.
        let Some(&last) = keyed.last() else { return Ok(()) };
        self.storage.move_to_segment(last)?;
        destroy_keys(self.journal(), self.index(), &keyed, degree).map_err(io::Error::other)
    }

    fn compact(&self, first: u64) -> io::Result<()> {
        let (mut free, mut left) = (0, 0);
        for item in self.journal().items_of(first)? {
            // A rewrite would drop the damaged bytes, and with them the place of their commits.
            let Ok(commit) = item?.into_commit() else { return Ok(()) };
            for piece in commit.pieces {
                let is_free = piece.hidden.keys == Hidden::EMPTIED.keys;
                *if is_free { &mut free } else { &mut left } += ciphertext_size(&piece);
            }
        }
        if is_worth_compacting(free, left) { self.journal().compact(first) } else { Ok(()) }
    }

    /// Runs `work` on a thread that may block on the disk.
    pub async fn blocking<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let replica = Arc::clone(self);
        tokio::task::spawn_blocking(move || work(&replica)).await.map_err(io::Error::other)?
    }
}

fn erased(note: &Record) -> Option<(Erasure, Degree)> {
    let degree = Degree::of(note.entry.entry_type)?;
    Some((Erasure::read(note)?, degree))
}

fn key(note: u64) -> Vec<u8> {
    [&[CLEANUP][..], &note.to_be_bytes()].concat()
}

/// Key prefix of these rows in the index.
const CLEANUP: u8 = b'X';
const INTERVAL: Duration = Duration::from_millis(500);
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// Several times the default interval between checkpoints.
const CHECKPOINT_WAIT: Duration = Duration::from_secs(5);
