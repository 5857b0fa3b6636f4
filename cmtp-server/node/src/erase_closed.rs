//! Offline erasure, in the data directory of a stopped node or in a copy of one.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::Arc;

use cmtp_codec::journal::{Degree, Erasure};
use cmtp_journal::{Item, KeySource, ReadError, Reader, Step};
use cmtp_server_builtin::evidence::destroy::move_and_destroy;
use cmtp_server_builtin::evidence::erase::{EraseError, Erased, Eraser, degree_of};
use cmtp_server_builtin::state::{self, State};
use cmtp_server_core::config::{CLUSTER, INDEX, JOURNAL, LogSettings};
use cmtp_server_store::clock;
use cmtp_server_store::index::Index;
use cmtp_server_store::journal::{
    FindError, Journal, JournalConfig, JournalError, JournalMetrics, JournalOpenError, Named,
    RecoveredJournal, read_error, remove_working_files,
};
use cmtp_server_store::ledger::RebuildError;
use cmtp_server_store::node_keys::NodeKeys;
use cmtp_server_store::writes::Writes;

use crate::lost_entries::FailOn;
use crate::recovery::{NodeNotes, RecoveredState, derive_rows};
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

/// [ERA-2] Completes the erasures that a copied journal records. Returns whether that has destroyed a key.
///
/// Also drops the erasures among `lost` whose message the journal lacks. Neither needs a replay.
pub(crate) fn finish_in_copy(
    folder: &Path,
    keys: &Arc<NodeKeys>,
    lost: &mut Removals,
) -> Result<bool, EraseError> {
    let erased = erased_entries(folder, keys).map_err(read_error)?;
    if erased.is_empty() && !lost.has_erasures() {
        return Ok(false);
    }
    in_copy(folder, async {
        // No entry is written, so an empty index does.
        let config = copy_config(folder, Arc::default());
        let found = RecoveredJournal::recover(folder, COPY_LOG, keys)?;
        let journal = Arc::new(Journal::start(&config, Arc::clone(keys), found)?);
        let mut has_destroyed = false;
        for (degree, mut pieces) in erased {
            pieces.sort_unstable();
            pieces.dedup();
            let destroyed = move_and_destroy(&journal, &config.index, pieces, degree).await?;
            has_destroyed |= !destroyed.is_empty();
        }
        lost.drop_missing(&journal).map_err(FindError::Io)?;
        journal.close();
        Ok::<_, EraseError>(has_destroyed)
    })
}

/// [LOG-30] Repeats the erasures among `lost` in the restored data in `data`. Returns the reasons for those that remain.
pub(crate) fn repeat_in_copy(
    data: &Path,
    keys: &Arc<NodeKeys>,
    lost: &mut Removals,
) -> Result<Vec<EraseError>, EraseError> {
    let folder = data.join(JOURNAL);
    let path = data.join(INDEX);
    let at_index = |source| JournalOpenError::Io { path: path.clone(), source };
    let reasons = in_copy(&folder, async {
        let found = RecoveredJournal::recover(&folder, COPY_LOG, keys)?;
        // In memory, the index would grow with the journal.
        let index = Arc::new(Index::open(&path, found.seals()).map_err(at_index)?);
        let rows = state::Rows::of_node(&index, keys);
        // [JRN-22] The content of a note depends on the index.
        let recovered = RecoveredState::read(&found, &rows, clock::now(), FailOn::DamagedRecords)?;
        let config = copy_config(&folder, index);
        let journal = Arc::new(Journal::start(&config, Arc::clone(keys), found)?);
        let eraser = start_eraser(&journal, keys, rows, &recovered.notes)?;
        let reasons = lost.erase(&eraser, &journal).await?;
        journal.close();
        Ok::<_, EraseError>(reasons)
    });
    // [ERA-9] Its free pages have the erased names.
    Index::remove(&path).map_err(at_index)?;
    reasons
}

/// Runs `work`, which opens the journal in `folder`, and then removes the journal's working files.
///
/// Must be called outside a runtime, and with no node running on the copy.
fn in_copy<T>(
    folder: &Path,
    work: impl Future<Output = Result<T, EraseError>>,
) -> Result<T, EraseError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
    let runtime = runtime.map_err(|_no_thread| EraseError::Journal(JournalError::Failed))?;
    let result = runtime.block_on(work);
    drop(runtime);
    remove_working_files(folder)?;
    result
}

fn copy_config(folder: &Path, index: Arc<Index>) -> JournalConfig {
    JournalConfig {
        index,
        folder: folder.to_owned(),
        segment_bytes: COPY_LOG,
        merge_delay: LogSettings::default().merge_delay,
        metrics: JournalMetrics::default(),
        derive_rows,
    }
}

/// Returns the entries that the erasure notes in `folder` name. Skips the segments that have no note.
fn erased_entries(folder: &Path, keys: &NodeKeys) -> Result<BTreeMap<Degree, Vec<u64>>, ReadError> {
    let mut reader = Reader::new(folder, keys.public(), KeySource::Segment);
    reader.wants_only_notes = true;
    let mut erased = BTreeMap::<Degree, Vec<u64>>::new();
    loop {
        let commit = match reader.read()? {
            Step::Item(Item::Commit(commit)) => commit,
            Step::End => return Ok(erased),
            _ => continue,
        };
        for note in &commit.pieces {
            if let Some(degree) = Degree::of(note.entry.entry_type)
                && let Some(erasure) = Erasure::read(note)
            {
                erased.entry(degree).or_default().extend(erasure.pieces);
            }
        }
    }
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
    use cmtp_server_store::journal::{Draft, Pending, hide};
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
