//! A blocking client for one prefix of a bucket.
//!
//! Storages differ from S3. The client finds out how by trying, so that its callers need no settings.

mod conditions;
mod deletion;
mod listing;
mod versions;

use std::fmt;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use cmtp_base::BucketUrl;
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::path::Path;
use object_store::{GetResult, ObjectStore, ObjectStoreExt, PutMode};
use parking_lot::Mutex;
use tokio::runtime::{Builder, Runtime};

use crate::archive::bucket::conditions::TagForm;
pub(super) use crate::archive::bucket::listing::Listed;
use crate::archive::error::{ArchiveError, Request, is_outage};
use crate::archive::variables;

/// The objects below a [`BucketUrl`].
#[derive(Clone)]
pub struct Bucket {
    client: Arc<Client>,
    url: BucketUrl,
    /// The prefix of `url`, as the client takes it.
    prefix: Path,
    /// The bytes of the objects that it has read.
    downloaded: Arc<AtomicU64>,
    /// The time for which a read is repeated during an outage.
    patience: Duration,
}

/// The connection to a bucket, and the facts that it has found out about the storage.
struct Client {
    store: AmazonS3,
    settings: AmazonS3Builder,
    /// The client that deletes one object at a time, once the storage has needed that.
    single_deletes: OnceLock<AmazonS3>,
    /// The form in which the storage has accepted a tag.
    tag_form: OnceLock<TagForm>,
    /// The time at which a version ID last turned out to keep nothing.
    unversioned_at: Mutex<Option<Instant>>,
}

/// An object that was read.
#[derive(Clone, Debug)]
pub struct Object {
    /// Its content.
    pub bytes: Bytes,
    /// Its version, for [`Bucket::replace`].
    pub tag: Tag,
    /// The time of its last change by the storage's clock, in microseconds since 1970.
    pub modified: u64,
}

/// The ETag of an object.
#[derive(Clone, Debug)]
pub struct Tag {
    etag: Option<String>,
    /// Whether the storage has sent a version ID. Some do that although they keep no versions, which
    /// [`Bucket::has_kept_version`] finds out.
    pub is_versioned: bool,
    version: Option<String>,
}

impl Bucket {
    /// Prepares a client with the endpoint, region and credentials of the `AWS_` variables.
    pub fn open(url: &BucketUrl) -> Result<Self, ArchiveError> {
        let settings = variables::read(url.bucket())?;
        let client = Client {
            store: variables::build(settings.clone(), &url.to_string())?,
            settings,
            single_deletes: OnceLock::new(),
            tag_form: OnceLock::new(),
            unversioned_at: Mutex::new(None),
        };
        Ok(Self {
            client: Arc::new(client),
            url: url.clone(),
            prefix: Path::from(url.prefix()),
            downloaded: Arc::default(),
            patience: Duration::ZERO,
        })
    }

    /// Returns the objects below `directory`.
    #[must_use]
    pub fn below(&self, directory: &str) -> Self {
        Self { url: self.url_of(directory), prefix: self.path(directory), ..self.clone() }
    }

    /// Returns a bucket that adds the bytes that it reads to `downloaded`.
    #[must_use]
    pub fn metered(&self, downloaded: &Arc<AtomicU64>) -> Self {
        Self { downloaded: Arc::clone(downloaded), ..self.clone() }
    }

    /// Returns a bucket that repeats each read for up to `patience` if the storage fails, once it has read
    /// something. A long job needs that, and a wrong endpoint still fails at once.
    #[must_use]
    pub fn patient(&self, patience: Duration) -> Self {
        Self { patience, ..self.clone() }
    }

    /// Returns its location.
    pub const fn url(&self) -> &BucketUrl {
        &self.url
    }

    /// Reads an object that is not a part, if it exists.
    pub fn get(&self, name: &str) -> Result<Option<Object>, ArchiveError> {
        self.get_up_to(name, OBJECT_MAX)
    }

    /// Reads an object whose signature the caller checks. One that is too large or frozen counts as absent, like an
    /// invalid one.
    pub fn get_signed(&self, name: &str) -> Result<Option<Object>, ArchiveError> {
        match self.get(name) {
            Err(error) if error.is_unreadable() => Ok(None),
            read => read,
        }
    }

    /// Reads an object for [`Bucket::replace`]. One that is too large or frozen is deleted, because its tag is not read.
    pub fn get_to_replace(&self, name: &str) -> Result<Option<Object>, ArchiveError> {
        match self.get(name) {
            Err(error) if error.is_unreadable() => self.delete([name.to_owned()]).map(|()| None),
            read => read,
        }
    }

    /// Reads the records or the keys of a part, if they exist.
    pub fn get_part(&self, name: &str) -> Result<Option<Object>, ArchiveError> {
        self.get_up_to(name, PART_MAX)
    }

    /// Reads some bytes of a part's object. Returns `None` if that fails, so that the caller reads all of it, and
    /// learns why.
    pub(super) fn get_range(&self, name: &str, bytes: Range<u64>) -> Option<Bytes> {
        let length = bytes.end.checked_sub(bytes.start).filter(|it| (1..=PART_MAX).contains(it))?;
        let read = self.wait_for(self.client.store.get_range(&self.path(name), bytes)).ok()?;
        let read = read.ok().filter(|it| it.len() as u64 == length)?;
        self.downloaded.fetch_add(length, Ordering::Relaxed);
        Some(read)
    }

    /// Returns whether the storage rejects a read of the object because of its storage class.
    pub fn is_frozen(&self, name: &str) -> Result<bool, ArchiveError> {
        match self.start_reading(name) {
            Err(ArchiveError::Frozen { .. }) => Ok(true),
            started => started.map(|_| false),
        }
    }

    /// Fails if the object is frozen, for a caller that must not take it for absent.
    pub fn check_not_frozen(&self, name: &str) -> Result<(), ArchiveError> {
        self.start_reading(name).map(drop)
    }

    /// Creates or overwrites an object.
    pub fn put(&self, name: &str, bytes: impl Into<Bytes>) -> Result<Tag, ArchiveError> {
        self.write(name, bytes.into(), PutMode::Overwrite)
    }

    /// Returns the error for an object with invalid content.
    pub fn damaged(&self, name: &str, what: impl ToString) -> ArchiveError {
        ArchiveError::Damaged { url: self.url_of(name).to_string(), what: what.to_string() }
    }

    fn get_up_to(&self, name: &str, size_max: u64) -> Result<Option<Object>, ArchiveError> {
        let path = self.path(name);
        let found = self.read(Request::Get, name, async || {
            let found = match self.client.store.get(&path).await {
                Err(object_store::Error::NotFound { .. }) => return Ok(None),
                found => found?,
            };
            let meta = found.meta.clone();
            let bytes = if meta.size > size_max { None } else { Some(found.bytes().await?) };
            Ok(Some((meta, bytes)))
        })?;
        let Some((meta, bytes)) = found else { return Ok(None) };
        let too_large = || self.damaged(name, "the object is larger than any that a node writes");
        let bytes = bytes.ok_or_else(too_large)?;
        self.downloaded.fetch_add(meta.size, Ordering::Relaxed);
        let modified = meta.last_modified.timestamp_micros().try_into().unwrap_or(0);
        Ok(Some(Object { bytes, tag: Tag::new(meta.e_tag, meta.version), modified }))
    }

    /// Like [`Self::run`], for a request that may be repeated.
    fn read<T>(
        &self,
        request: Request,
        name: &str,
        attempt: impl AsyncFn() -> object_store::Result<T>,
    ) -> Result<T, ArchiveError> {
        let has_read = self.downloaded.load(Ordering::Relaxed) > 0;
        let deadline = Instant::now() + if has_read { self.patience } else { Duration::ZERO };
        self.run(request, name, async {
            loop {
                match attempt().await {
                    Err(error) if is_outage(&error) && Instant::now() < deadline => {
                        tokio::time::sleep(RETRY_INTERVAL).await;
                    }
                    result => return result,
                }
            }
        })
    }

    /// Requests an object, and returns the response with its body unread.
    fn start_reading(&self, name: &str) -> Result<Option<GetResult>, ArchiveError> {
        let path = self.path(name);
        self.run(Request::Get, name, async {
            match self.client.store.get(&path).await {
                Err(object_store::Error::NotFound { .. }) => Ok(None),
                found => found.map(Some),
            }
        })
    }

    fn write(&self, name: &str, bytes: Bytes, mode: PutMode) -> Result<Tag, ArchiveError> {
        let request = match mode {
            PutMode::Overwrite => Request::Put,
            PutMode::Create => Request::Create,
            PutMode::Update(_) => Request::Replace,
        };
        let path = self.path(name);
        let writing = self.client.store.put_opts(&path, bytes.into(), mode.into());
        let written = self.run(request, name, writing)?;
        Ok(Tag::new(written.e_tag, written.version))
    }

    fn run<T>(
        &self,
        request: Request,
        name: &str,
        response: impl Future<Output = object_store::Result<T>>,
    ) -> Result<T, ArchiveError> {
        self.wait_for(response)?
            .map_err(|error| ArchiveError::of(&self.url_of(name), request, &error))
    }

    fn wait_for<T>(&self, response: impl Future<Output = T>) -> Result<T, ArchiveError> {
        // It has a thread of its own, which notices when the storage closes an idle connection.
        static RUNTIME: LazyLock<std::io::Result<Runtime>> = LazyLock::new(|| {
            Builder::new_multi_thread()
                .worker_threads(1)
                .thread_name("cmtp-s3")
                .enable_all()
                .build()
        });
        let runtime = RUNTIME.as_ref().map_err(|error| self.failure(error))?;
        Ok(runtime.block_on(response))
    }

    /// Returns the error for a storage that does not work as an archive needs.
    pub fn failure(&self, cause: impl ToString) -> ArchiveError {
        ArchiveError::Storage { url: self.url.to_string(), cause: cause.to_string() }
    }

    fn path(&self, name: &str) -> Path {
        self.prefix.parts().chain(Path::from(name).parts()).collect()
    }

    fn url_of(&self, name: &str) -> BucketUrl {
        self.url.with_prefix(self.path(name).to_string())
    }
}

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

impl fmt::Debug for Bucket {
    /// The client would print its credentials.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Bucket({})", self.url)
    }
}

impl Tag {
    /// Returns a tag that no object has.
    pub fn unused() -> Self {
        Self::new(Some(format!("\"{:032}\"", 0)), None)
    }

    fn new(etag: Option<String>, version: Option<String>) -> Self {
        let version = version.filter(|it| !["", "null"].contains(&it.as_str()));
        Self { etag, is_versioned: version.is_some(), version }
    }
}

/// A part has at least one commit, which has at most a few bodies.
const PART_MAX: u64 = 2 << 30;
/// A roster of 20,000 nodes.
const OBJECT_MAX: u64 = 16 << 20;
