//! Offline erasure, in the data directory of a stopped node or in a copy of one.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use cmtp_server_builtin::evidence::destroy::move_and_destroy;
use cmtp_server_builtin::evidence::erase::{EraseError, Erased, Eraser, degree_of};
use cmtp_server_builtin::state::{self, State};
use cmtp_server_core::config::{CLUSTER, INDEX, JOURNAL, LogSettings};
use cmtp_server_store::clock;
use cmtp_server_store::index::Index;
use cmtp_server_store::journal::{
    Journal, JournalConfig, JournalError, JournalMetrics, JournalOpenError, Named, Pending,
    RecoveredJournal, remove_working_files,
};
use cmtp_server_store::ledger::RebuildError;
use cmtp_server_store::node_keys::NodeKeys;
use cmtp_server_store::writes::Writes;

use crate::lost_entries::FailOn;
use crate::recovery::{NodeNotes, RecoveredState, derive_rows, replay};
use crate::repeat::Removals;

/// Erases messages from a stopped node's journal, as a running node would. Returns one result per
/// message.
///
/// `degree` is `redact` or `forget`. Each of `named` is a seal hash F in hexadecimal, an entry
/// index or a message id.
///
/// # Errors
/// Returns [`EraseError`], for which [`EraseError::is_in_use`] is true if the node is running.
pub async fn erase_closed(
    data: &Path,
    degree: &str,
    named: &[String],
) -> Result<Vec<Result<Erased, EraseError>>, EraseError> {
    let degree = degree_of(degree).ok_or_else(|| EraseError::Degree(degree.to_owned()))?;
    let parse = |text: &String| Named::parse(text).ok_or_else(|| EraseError::Named(text.clone()));
    let wanted = named.iter().map(parse).collect::<Result<Vec<_>, _>>()?;
    let keys = Arc::new(NodeKeys::load_or_create(data)?);
    let folder = data.join(JOURNAL);
    let segment_bytes = log_size(&folder);
    // These receipts are never sent to a caller.
    let merge_delay = LogSettings::default().merge_delay;
    let index = Arc::new(Index::default());
    let config = JournalConfig {
        folder,
        segment_bytes,
        merge_delay,
        metrics: JournalMetrics::default(),
        index: Arc::clone(&index),
        derive_rows,
    };
    let found = RecoveredJournal::recover(&config.folder, segment_bytes, &keys)?;
    if data.join(CLUSTER).exists() {
        return Err(EraseError::Member);
    }
    let rows = state::Rows::of_node(&index, &keys);
    // [JRN-22] The index is removed below, and the node would not start without it.
    let recovered = RecoveredState::read(&found, &rows, clock::now(), FailOn::DamagedRecords)?;
    let journal = Arc::new(Journal::start(&config, Arc::clone(&keys), found)?);
    let eraser = start_eraser(&journal, &keys, rows, &recovered.notes)?;
    // [ERA-9] This process keeps its index in memory, so the file would keep the erased names. The
    // next start rebuilds it.
    let path = data.join(INDEX);
    let erased = match Index::remove(&path) {
        Ok(()) => {
            eraser.finish_interrupted(&recovered.erased).await;
            eraser.erase(wanted, degree).await
        }
        Err(source) => Err(JournalOpenError::Io { path, source }.into()),
    };
    journal.close();
    erased
}

/// Returns the eraser of a journal that no node runs on.
fn start_eraser(
    journal: &Arc<Journal>,
    keys: &Arc<NodeKeys>,
    rows: state::Rows,
    notes: &NodeNotes,
) -> Result<Eraser, EraseError> {
    // The keys may have been rotated while the node was stopped.
    journal.begin(Arc::clone(keys), notes.missing(keys)?);
    let secret = keys.derived("erased writes");
    let writes = Writes::open(Arc::clone(rows.index()), &secret, 0).map_err(RebuildError::from)?;
    let state = State::new(rows, journal.follow());
    Ok(Eraser::new(keys.public(), Arc::clone(journal), Arc::new(writes), state, None))
}

/// [ERA-2] Completes the erasures that a copied journal records, and repeats those among `lost`.
///
/// Must be called outside a runtime, and with no node running on the copy. Removes its working
/// files afterwards.
pub(crate) fn finish_in_copy(
    folder: &Path,
    keys: &Arc<NodeKeys>,
    lost: &mut Removals,
) -> Result<(), EraseError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
    let runtime = runtime.map_err(|_no_thread| EraseError::Journal(JournalError::Failed))?;
    runtime.block_on(async {
        let index = Arc::new(Index::default());
        let config = JournalConfig {
            index: Arc::clone(&index),
            folder: folder.to_owned(),
            segment_bytes: COPY_LOG,
            merge_delay: LogSettings::default().merge_delay,
            metrics: JournalMetrics::default(),
            derive_rows,
        };
        let found = RecoveredJournal::recover(folder, COPY_LOG, keys)?;
        let rows = state::Rows::of_node(&index, keys);
        replay(&found.history(), &rows, clock::now(), FailOn::Nothing, |_, _| Ok(Vec::new()))?;
        let erased = Pending::all(&index).map_err(RebuildError::from)?;
        let journal = Arc::new(Journal::start(&config, Arc::clone(keys), found)?);
        for Pending { pieces, degree, .. } in erased {
            move_and_destroy(&journal, &index, pieces, degree).await?;
        }
        if lost.has_erasures() {
            let notes = NodeNotes::read(&index).map_err(RebuildError::from)?;
            let eraser = start_eraser(&journal, keys, rows, &notes)?;
            lost.erase(&eraser, &journal).await?;
        }
        journal.close();
        Ok::<_, EraseError>(())
    })?;
    Ok(remove_working_files(folder)?)
}

/// Returns the node's write-ahead log size in bytes, going by the newest such file.
fn log_size(folder: &Path) -> u64 {
    let files = fs::read_dir(folder).into_iter().flatten().flatten();
    let logs = files.filter(|file| file.path().extension().is_some_and(|it| it == "wal"));
    let newest = logs.max_by_key(fs::DirEntry::file_name);
    newest.and_then(|file| Some(file.metadata().ok()?.len())).unwrap_or(LOG_SIZE)
}

/// The default of `journal.segment-bytes`.
const LOG_SIZE: u64 = 64 << 20;
/// Small, because only notes are written to a copy's write-ahead log.
const COPY_LOG: u64 = 64 << 10;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use cmtp_codec::Digest;
    use cmtp_codec::journal::{Degree, Erasure};
    use cmtp_server_store::journal::{Draft, hide};
    use cmtp_spec::{EntryType, Opcode};

    use super::*;

    struct Opened {
        journal: Arc<Journal>,
        index: Arc<Index>,
        eraser: Eraser,
        erased: Vec<Pending>,
    }

    fn open(data: &Path) -> Opened {
        let key = Arc::new(NodeKeys::from_seed(&[7; 32]).unwrap());
        let index = Arc::new(Index::default());
        let config = JournalConfig {
            folder: data.to_owned(),
            segment_bytes: 64 << 10,
            merge_delay: 60,
            metrics: JournalMetrics::default(),
            index: Arc::clone(&index),
            derive_rows,
        };
        let found = RecoveredJournal::recover(data, config.segment_bytes, &key).unwrap();
        let rows = state::Rows::new(Arc::clone(&index), &[7; 32]);
        let RecoveredState { erased, .. } =
            RecoveredState::read(&found, &rows, 0, FailOn::MissingKeys).unwrap();
        let journal = Arc::new(Journal::start(&config, Arc::clone(&key), found).unwrap());
        let writes = Arc::new(Writes::open(Arc::clone(&index), &[7; 32], 1).unwrap());
        let state = State::new(rows, journal.follow());
        let eraser = Eraser::new(key.public(), Arc::clone(&journal), writes, state, None);
        Opened { journal, index, eraser, erased }
    }

    #[tokio::test]
    async fn a_restart_finishes_an_erasure_whose_keys_are_still_in_a_log_file() {
        // [ERA-1] [ERA-2] [ERA-3]
        let folder = tempfile::tempdir().unwrap();
        let Opened { journal, .. } = open(folder.path());
        let seal = Digest([9; 32]);
        let note = Draft::note(EntryType::EXCHANGE, &[]).unwrap();
        let hidden = hide(b"cores", b"content", &seal).unwrap();
        let keys = hidden.keys.0;
        let draft = Draft { seal, hidden, opcode: Opcode::S, message_id: [3; 16], ..note };
        journal.record(draft).await.unwrap();
        // Simulate a crash after the note is written and before any key is destroyed.
        let last = journal.piece(0).unwrap().entry;
        let erasure = Erasure { pieces: vec![0], ..Erasure::default() };
        let note = Draft::erasure(Degree::Redact, &last, erasure.to_text().as_bytes()).unwrap();
        assert_eq!(journal.record(note).await.unwrap().index, 1);
        journal.close();
        let is_on_disk = |part: &[u8]| {
            let files = fs::read_dir(folder.path()).unwrap().map(|file| file.unwrap().path());
            let has = |bytes: Vec<u8>| bytes.windows(part.len()).any(|window| window == part);
            files.map(|path| fs::read(path).unwrap()).any(has)
        };
        assert!(is_on_disk(&keys[..32]));
        let Opened { journal, index, eraser, erased } = open(folder.path());
        assert_eq!(erased, [Pending { noted: 1, pieces: vec![0], degree: Degree::Redact }]);
        eraser.finish_interrupted(&erased).await;
        assert!(!is_on_disk(&keys[..32]) && is_on_disk(&keys[32..]));
        let piece = journal.piece(0).unwrap();
        assert_eq!(piece.hidden.content(&seal), None);
        assert_eq!(piece.hidden.cores(&seal).unwrap(), "cores");
        // Nothing is left to do, so no log file has to be closed.
        assert!(journal.with_keys(&[0], Degree::Redact).unwrap().is_empty());
        assert_eq!(Pending::all(&index).unwrap(), []);
        let found = journal.find_messages(&[Named::Seal(seal)]).unwrap().remove(0).unwrap();
        assert_eq!(found.noted, [(1, Degree::Redact)]);
    }
}
