//! [MCP-14] The creators of MCP tasks, in the journal and in a fleet's archive.
//!
//! A task and its creator are MACs, because these entries are never erased. The reservations of
//! request IDs are in the same places.

use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use cmtp_codec::Digest;
use cmtp_codec::journal::Record;
use cmtp_spec::EntryType;
use data_encoding::HEXLOWER;
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

use crate::index::{Index, Row};
use crate::journal::{Draft, Journal};

/// The table from each task to its creator.
pub struct TaskCreators {
    journal: Arc<Journal>,
    index: Arc<Index>,
    /// [MCP-15] Set in a fleet.
    shared: OnceLock<Arc<Shared>>,
}

/// The objects that the nodes of a fleet share. Each method blocks on the network.
pub trait SharedObjects: Send + Sync {
    /// Returns the content of the object `name`, if it exists.
    fn get(&self, name: &str) -> io::Result<Option<Bytes>>;

    /// Writes an object, and replaces any that has this name.
    fn put(&self, name: &str, bytes: Vec<u8>) -> io::Result<()>;

    /// Writes an object unless one has this name, atomically. Returns whether it has written.
    fn create(&self, name: &str, bytes: Vec<u8>) -> io::Result<bool>;

    /// Removes an object.
    fn delete(&self, name: &str) -> io::Result<()>;
}

/// The copy in the archive.
struct Shared {
    objects: Arc<dyn SharedObjects>,
    /// Failed uploads are repeated one at a time, in their order.
    retries: Mutex<()>,
}

/// The reason that a name was not reserved.
pub enum NotReserved {
    Taken,
    Storage(io::Error),
}

impl TaskCreators {
    pub const fn new(journal: Arc<Journal>, index: Arc<Index>) -> Self {
        Self { journal, index, shared: OnceLock::new() }
    }

    /// Shares the table with the other nodes of a fleet.
    pub fn share(&self, objects: Arc<dyn SharedObjects>) {
        self.shared.get_or_init(|| Arc::new(Shared { objects, retries: Mutex::default() }));
    }

    /// Returns once the creator is durable. If the archive fails, the upload continues in the background.
    pub async fn record(&self, task: Digest, creator: Digest) -> io::Result<()> {
        self.note(EntryType::TASK, &[task.0, creator.0].concat()).await?;
        let Some(shared) = self.shared.get() else { return Ok(()) };
        shared.put(task, creator).await.inspect_err(|_| {
            tokio::spawn(timeout(RETRY_FOR, Arc::clone(shared).retry(task, creator)));
        })
    }

    /// Returns whether the node's own journal has an entry for `task`.
    pub fn has_own(&self, task: Digest) -> io::Result<bool> {
        Ok(self.index.get(&row_key(TASKS, &task.0))?.is_some())
    }

    /// Returns the last creator of `task`.
    pub async fn get(&self, task: Digest) -> io::Result<Option<Digest>> {
        let shared = match self.shared.get() {
            Some(shared) => shared.get(task).await,
            None => Ok(None),
        };
        if let Ok(Some(_)) = shared {
            return shared;
        }
        self.index.get(&row_key(TASKS, &task.0))?.map_or(shared, |row| Ok(creator(&row.value)))
    }

    /// [MCP-23] [MCP-25] Reserves a request's `name` durably. Calls with one name must not overlap.
    pub async fn reserve(&self, name: Digest) -> Result<(), NotReserved> {
        let Some(shared) = self.shared.get() else {
            if self.index.get(&row_key(REQUESTS, &name.0))?.is_some() {
                return Err(NotReserved::Taken);
            }
            return Ok(self.note_request(name, RESERVED).await?);
        };
        let name = HEXLOWER.encode(&name.0);
        let is_new = shared.request(move |objects| objects.create(&name, vec![0; 32])).await?;
        if is_new { Ok(()) } else { Err(NotReserved::Taken) }
    }

    /// Frees a reserved name, unless the storage fails.
    pub async fn release(&self, name: Digest) {
        let _stays_reserved = match self.shared.get() {
            Some(shared) => {
                shared.request(move |objects| objects.delete(&HEXLOWER.encode(&name.0))).await
            }
            None => self.note_request(name, FREE).await,
        };
    }

    async fn note_request(&self, name: Digest, state: u8) -> io::Result<()> {
        self.note(EntryType::MCP_REQUEST, &[&name.0[..], &[state]].concat()).await
    }

    async fn note(&self, entry_type: EntryType, content: &[u8]) -> io::Result<()> {
        let note = Draft::note(entry_type, content);
        let note = note.map_err(|_unspecified| io::Error::other("can't encrypt the entry"))?;
        self.journal.record(Draft { is_urgent: false, ..note }).await.map_err(io::Error::other)?;
        Ok(())
    }
}

impl From<io::Error> for NotReserved {
    fn from(error: io::Error) -> Self {
        Self::Storage(error)
    }
}

impl Shared {
    async fn get(&self, task: Digest) -> io::Result<Option<Digest>> {
        let object = self.request(move |objects| objects.get(&HEXLOWER.encode(&task.0))).await?;
        Ok(object.and_then(|it| creator(&it)))
    }

    async fn put(&self, task: Digest, creator: Digest) -> io::Result<()> {
        self.request(move |objects| objects.put(&HEXLOWER.encode(&task.0), creator.0.to_vec()))
            .await
    }

    async fn retry(self: Arc<Self>, task: Digest, creator: Digest) {
        let _turn = self.retries.lock().await;
        while self.put(task, creator).await.is_err() {
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn request<T: Send + 'static>(
        &self,
        request: impl FnOnce(&dyn SharedObjects) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let objects = Arc::clone(&self.objects);
        let request = tokio::task::spawn_blocking(move || request(&*objects));
        timeout(ARCHIVE_TIMEOUT, request).await??
    }
}

/// Returns the index row of a `task` or `mcp-request` entry.
pub fn row(piece: &Record) -> Option<Row> {
    let prefix = match piece.entry.entry_type {
        EntryType::TASK => TASKS,
        EntryType::MCP_REQUEST => REQUESTS,
        _ => return None,
    };
    let content = piece.hidden.content(&piece.entry.seal)?;
    let (name, value) = content.split_first_chunk()?;
    Some(Row { key: row_key(prefix, name), value: (value != [FREE]).then(|| value.to_vec()) })
}

fn creator(stored: &[u8]) -> Option<Digest> {
    stored.try_into().ok().map(Digest)
}

fn row_key(prefix: u8, name: &[u8; 32]) -> Vec<u8> {
    [&[prefix][..], name].concat()
}

/// Key prefixes of these rows in the index.
const TASKS: u8 = b'T';
const REQUESTS: u8 = b'Q';
/// The states in an `mcp-request` entry.
const FREE: u8 = 0;
const RESERVED: u8 = 1;
/// An outage of the storage delays a call by no more than this.
const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_PAUSE: Duration = Duration::from_secs(3);
const RETRY_FOR: Duration = Duration::from_secs(3600);
