//! Offline erasure, in the data directory of a stopped node or in a backup.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use crate::builtin::evidence::destroy::move_and_destroy;
use crate::builtin::evidence::erase::{EraseError, Erased, Eraser, degree_of};
use crate::builtin::state::{self, State};
use crate::clock;
use crate::config::{CLUSTER, INDEX, JOURNAL, LogSettings};
use crate::node::lost_entries::FailOn;
use crate::node::recovery::{RecoveredState, derive_rows, replay};
use crate::node_keys::NodeKeys;
use crate::storage::index::Index;
use crate::storage::journal::{
    Journal, JournalConfig, JournalError, JournalMetrics, JournalOpenError, Named, Pending,
    RecoveredJournal, remove_working_files,
};
use crate::storage::ledger::RebuildError;
use crate::storage::writes::Writes;

/// Erases messages from a stopped node's journal, as a running node would. Returns one result per
/// message.
///
/// `degree` is `redact` or `forget`. Each of `named` is a seal hash F in hexadecimal, an entry
/// index or a message id.
///
/// # Errors
/// Returns [`EraseError`], for which [`EraseError::is_in_use`] is true if the node is running.
pub(crate) async fn erase_closed(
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
    // The keys may have been rotated while the node was stopped.
    journal.begin(Arc::clone(&keys), recovered.notes.missing(&keys)?);
    let secret = keys.derived("erased writes");
    let writes = Writes::open(Arc::clone(&index), &secret, 0).map_err(RebuildError::from)?;
    let state = State::new(rows, journal.follow());
    let eraser = Eraser::new(keys.public(), Arc::clone(&journal), Arc::new(writes), state, None);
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

/// [ERA-2] Completes, in a backup's journal, the erasures that were recorded while it was made.
///
/// Must be called outside a runtime, and with no node running on the backup. Removes its working
/// files afterwards.
pub(crate) fn finish_in_copy(folder: &Path, keys: &Arc<NodeKeys>) -> Result<(), EraseError> {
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
/// Small, because nothing is written to a backup's write-ahead log.
const COPY_LOG: u64 = 64 << 10;
