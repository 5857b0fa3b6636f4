//! [MCP-14] The creators of MCP tasks, in the journal and in a fleet's archive.
//!
//! A task and its creator are MACs, because these entries are never erased. A fleet also keeps its
//! reservations of request IDs there.

use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cmtp_client::archive::{Archive, ArchiveError, Bucket};
use cmtp_codec::Digest;
use cmtp_codec::journal::Record;
use cmtp_spec::EntryType;
use data_encoding::HEXLOWER;
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

use crate::storage::index::{Index, Row};
use crate::storage::journal::{Draft, Journal};

/// The table from each task to its creator.
pub(crate) struct TaskCreators {
    journal: Arc<Journal>,
    index: Arc<Index>,
    /// [MCP-15] Set in a fleet.
    shared: OnceLock<Arc<Shared>>,
}

/// The copy in the archive.
struct Shared {
    bucket: Bucket,
    /// Failed uploads are repeated one at a time, in their order.
    retries: Mutex<()>,
}

/// [MCP-23] A name that no other node of the fleet can reserve. It stays reserved if this is dropped.
pub(crate) struct Reservation {
    shared: Arc<Shared>,
    name: String,
}

/// The reason that a name was not reserved.
pub(crate) enum NotReserved {
    Taken,
    Storage(io::Error),
}

impl TaskCreators {
    pub(crate) const fn new(journal: Arc<Journal>, index: Arc<Index>) -> Self {
        Self { journal, index, shared: OnceLock::new() }
    }

    /// Shares the table with the other nodes of a fleet. A node may write only below `nodes`.
    pub(crate) fn share(&self, archive: &Archive) {
        let bucket = archive.keys.below(&format!("{}/tasks", Archive::NODES));
        self.shared.get_or_init(|| Arc::new(Shared { bucket, retries: Mutex::default() }));
    }

    /// Returns once the creator is durable. If the archive fails, the upload continues in the background.
    pub(crate) async fn record(&self, task: Digest, creator: Digest) -> io::Result<()> {
        let note = Draft::note(EntryType::TASK, &[task.0, creator.0].concat());
        let note = note.map_err(|_unspecified| io::Error::other("can't encrypt the entry"))?;
        self.journal.record(Draft { is_urgent: false, ..note }).await.map_err(io::Error::other)?;
        let Some(shared) = self.shared.get() else { return Ok(()) };
        shared.put(task, creator).await.inspect_err(|_| {
            tokio::spawn(timeout(RETRY_FOR, Arc::clone(shared).retry(task, creator)));
        })
    }

    /// Returns whether the node's own journal has an entry for `task`.
    pub(crate) fn has_own(&self, task: Digest) -> io::Result<bool> {
        Ok(self.index.get(&row_key(&task.0))?.is_some())
    }

    /// Returns the last creator of `task`.
    pub(crate) async fn get(&self, task: Digest) -> io::Result<Option<Digest>> {
        let shared = match self.shared.get() {
            Some(shared) => shared.get(task).await,
            None => Ok(None),
        };
        if let Ok(Some(_)) = shared {
            return shared;
        }
        self.index.get(&row_key(&task.0))?.map_or(shared, |row| Ok(creator(&row.value)))
    }

    /// Reserves `name` among the nodes of a fleet. Returns `None` outside a fleet.
    pub(crate) async fn reserve(&self, name: Digest) -> Result<Option<Reservation>, NotReserved> {
        let Some(shared) = self.shared.get() else { return Ok(None) };
        let name = HEXLOWER.encode(&name.0);
        let reservation = Reservation { shared: Arc::clone(shared), name: name.clone() };
        let create = move |bucket: Bucket| match bucket.replace(&name, vec![0; 32], None) {
            Err(ArchiveError::Conflict { .. }) => Ok(false),
            written => written.map(|_tag| true),
        };
        match shared.request(create).await {
            Ok(true) => Ok(Some(reservation)),
            Ok(false) => Err(NotReserved::Taken),
            Err(error) => Err(NotReserved::Storage(error)),
        }
    }
}

impl Reservation {
    /// Frees the name, unless the storage fails.
    pub(crate) async fn release(self) {
        let Self { shared, name } = self;
        let _stays_reserved = shared.request(move |bucket| bucket.delete([name])).await;
    }
}

impl Shared {
    async fn get(&self, task: Digest) -> io::Result<Option<Digest>> {
        let object = self.request(move |bucket| bucket.get(&HEXLOWER.encode(&task.0))).await?;
        Ok(object.and_then(|it| creator(&it.bytes)))
    }

    async fn put(&self, task: Digest, creator: Digest) -> io::Result<()> {
        let put = move |bucket: Bucket| bucket.put(&HEXLOWER.encode(&task.0), creator.0.to_vec());
        self.request(put).await.map(drop)
    }

    async fn retry(self: Arc<Self>, task: Digest, creator: Digest) {
        let _turn = self.retries.lock().await;
        while self.put(task, creator).await.is_err() {
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn request<T: Send + 'static>(
        &self,
        request: impl FnOnce(Bucket) -> Result<T, ArchiveError> + Send + 'static,
    ) -> io::Result<T> {
        let bucket = self.bucket.clone();
        let request = tokio::task::spawn_blocking(move || request(bucket));
        timeout(ARCHIVE_TIMEOUT, request).await??.map_err(io::Error::other)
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

fn creator(stored: &[u8]) -> Option<Digest> {
    stored.try_into().ok().map(Digest)
}

fn row_key(task: &[u8; 32]) -> Vec<u8> {
    [&[TASKS][..], task].concat()
}

/// Key prefix of these rows in the index.
const TASKS: u8 = b'T';
/// An outage of the storage delays a call by no more than this.
const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_PAUSE: Duration = Duration::from_secs(3);
const RETRY_FOR: Duration = Duration::from_secs(3600);
