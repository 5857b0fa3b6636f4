//! [MCP-14] The creators of MCP tasks, in the journal and in a fleet's archive.
//!
//! A task and its creator are MACs, because these entries are never erased.

use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cmtp_client::archive::{Archive, ArchiveError, Bucket};
use cmtp_codec::Digest;
use cmtp_codec::journal::Record;
use cmtp_spec::EntryType;
use data_encoding::HEXLOWER;

use crate::storage::index::{Index, Row};
use crate::storage::journal::{Draft, Journal};

/// The table from each task to its creator.
pub(crate) struct TaskCreators {
    journal: Arc<Journal>,
    index: Arc<Index>,
    /// [MCP-15] Set in a fleet.
    shared: OnceLock<Bucket>,
}

impl TaskCreators {
    pub(crate) const fn new(journal: Arc<Journal>, index: Arc<Index>) -> Self {
        Self { journal, index, shared: OnceLock::new() }
    }

    /// Shares the table with the other nodes of a fleet. A node may write only below `nodes`.
    pub(crate) fn share(&self, archive: &Archive) {
        self.shared.get_or_init(|| archive.keys.below(&format!("{}/tasks", Archive::NODES)));
    }

    /// Returns once the creator is durable.
    pub(crate) async fn record(&self, task: Digest, creator: Digest) -> io::Result<()> {
        let note = Draft::note(EntryType::TASK, &[task.0, creator.0].concat());
        let note = note.map_err(|_unspecified| io::Error::other("can't encrypt the entry"))?;
        self.journal.record(Draft { is_urgent: false, ..note }).await.map_err(io::Error::other)?;
        let put = move |bucket: Bucket| bucket.put(&HEXLOWER.encode(&task.0), creator.0.to_vec());
        self.in_archive(put).await.map(drop)
    }

    /// Returns whether the last creator of `task` is `caller`.
    pub(crate) async fn has(&self, task: Digest, caller: Digest) -> io::Result<bool> {
        let shared = self.in_archive(move |bucket| bucket.get(&HEXLOWER.encode(&task.0))).await;
        if let Ok(Some(Some(object))) = &shared {
            return Ok(object.bytes[..] == caller.0);
        }
        match self.index.get(&row_key(&task.0))? {
            Some(row) => Ok(row.value == caller.0),
            None => shared.map(|_absent| false),
        }
    }

    /// Returns `None` outside a fleet.
    async fn in_archive<T: Send + 'static>(
        &self,
        request: impl FnOnce(Bucket) -> Result<T, ArchiveError> + Send + 'static,
    ) -> io::Result<Option<T>> {
        let Some(bucket) = self.shared.get().cloned() else { return Ok(None) };
        let request = tokio::task::spawn_blocking(move || request(bucket));
        let response = tokio::time::timeout(ARCHIVE_TIMEOUT, request).await??;
        response.map(Some).map_err(io::Error::other)
    }
}

/// Returns the index row of a `task` entry.
pub(crate) fn row(piece: &Record) -> Option<Row> {
    if piece.entry.entry_type != EntryType::TASK {
        return None;
    }
    let content = piece.hidden.content(&piece.entry.seal)?;
    let (task, creator) = content.split_first_chunk()?;
    Some(Row { key: row_key(task), value: Some(creator.to_vec()) })
}

fn row_key(task: &[u8; 32]) -> Vec<u8> {
    [&[TASKS][..], task].concat()
}

/// Key prefix of these rows in the index.
const TASKS: u8 = b'T';
/// An outage of the storage delays a call by no more than this.
const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(3);
