//! A blocking client for one prefix of a bucket.

use std::error::Error as _;
use std::ffi::OsString;
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Setting};
use object_store::path::Path;
use object_store::{
    ClientConfigKey, ObjectStore, ObjectStoreExt, PutMode, RetryConfig, UpdateVersion,
};
use tokio::runtime::{Builder, Runtime};

/// A location such as `s3://evidence/prod`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketUrl {
    bucket: String,
    prefix: Path,
}

/// The objects below a [`BucketUrl`].
#[derive(Clone)]
pub struct Bucket {
    store: Arc<AmazonS3>,
    url: BucketUrl,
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
    /// Whether the bucket keeps the object's earlier contents.
    pub is_versioned: bool,
}

impl BucketUrl {
    /// The start of every such URL.
    pub const SCHEME: &'static str = "s3://";
}

impl FromStr for BucketUrl {
    type Err = ArchiveError;

    fn from_str(text: &str) -> Result<Self, ArchiveError> {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_./=".contains(&byte);
        let parse = || {
            let rest =
                text.trim().strip_prefix(Self::SCHEME).filter(|it| it.bytes().all(is_plain))?;
            let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
            let bucket = bucket.starts_with(char::is_alphanumeric).then(|| bucket.to_owned())?;
            Some(Self { bucket, prefix: Path::parse(prefix).ok()? })
        };
        parse().ok_or(ArchiveError::Url)
    }
}

impl fmt::Display for BucketUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let slash = if self.prefix.as_ref().is_empty() { "" } else { "/" };
        write!(f, "{}{}{slash}{}", Self::SCHEME, self.bucket, self.prefix)
    }
}

impl Bucket {
    /// Prepares a client with the endpoint, region and credentials of the `AWS_` variables.
    pub fn open(url: &BucketUrl) -> Result<Self, ArchiveError> {
        // An environment file that was saved on Windows leaves a CR in each value.
        let is_broken = |(name, value): &(OsString, OsString)| {
            name.as_encoded_bytes().starts_with(b"AWS_")
                && value.as_encoded_bytes().ends_with(b"\r")
        };
        if let Some((name, _)) = std::env::vars_os().find(is_broken) {
            return Err(ArchiveError::LineEnd(name.to_string_lossy().into_owned()));
        }
        let mut builder = AmazonS3Builder::from_env().with_bucket_name(&url.bucket);
        let value = |setting: Setting| builder.get_config_value(&setting);
        if let Some(endpoint) = value(Setting::S3Endpoint).or(value(Setting::Endpoint)) {
            let sources =
                [Setting::AccessKeyId, Setting::RoleArn, Setting::ContainerCredentialsFullUri];
            // The library would ask the cloud's metadata address, and send its answer to this endpoint.
            if sources.into_iter().all(|it| value(it).is_none()) && !is_amazon(&endpoint) {
                return Err(ArchiveError::NoCredentials);
            }
            if !endpoint.starts_with("https://") {
                let allow_http = Setting::Client(ClientConfigKey::AllowHttp);
                let is_allowed = value(allow_http).is_some_and(|it| ["true", "1"].contains(&&*it));
                if !endpoint.starts_with("http://") || !is_allowed && !is_loopback(&endpoint) {
                    return Err(ArchiveError::Endpoint);
                }
                builder = builder.with_config(allow_http, "true");
            }
        }
        if std::env::var_os("AWS_TIMEOUT").is_none() {
            builder = builder.with_config(Setting::Client(ClientConfigKey::Timeout), TIMEOUT);
        }
        let retry =
            RetryConfig { max_retries: 3, retry_timeout: RETRY_TIME, ..RetryConfig::default() };
        let store = builder.with_retry(retry).build().map_err(|it| ArchiveError::of(url, &it))?;
        Ok(Self { store: Arc::new(store), url: url.clone() })
    }

    /// Returns the objects below `directory`.
    #[must_use]
    pub fn below(&self, directory: &str) -> Self {
        Self { store: Arc::clone(&self.store), url: self.url_of(directory) }
    }

    /// Returns its location.
    pub const fn url(&self) -> &BucketUrl {
        &self.url
    }

    /// Reads an object that is not a part, if it exists.
    pub fn get(&self, name: &str) -> Result<Option<Object>, ArchiveError> {
        self.get_up_to(name, OBJECT_MAX)
    }

    /// Reads an object whose signature the caller checks. One that is too large counts as absent, like an invalid one.
    pub fn get_signed(&self, name: &str) -> Result<Option<Object>, ArchiveError> {
        match self.get(name) {
            Err(ArchiveError::Damaged { .. }) => Ok(None),
            read => read,
        }
    }

    /// Reads an object for [`Bucket::replace`]. One that is too large is deleted, because its tag is not read.
    pub fn get_to_replace(&self, name: &str) -> Result<Option<Object>, ArchiveError> {
        match self.get(name) {
            Err(ArchiveError::Damaged { .. }) => self.delete([name.to_owned()]).map(|()| None),
            read => read,
        }
    }

    /// Reads the records or the keys of a part, if they exist.
    pub fn get_part(&self, name: &str) -> Result<Option<Object>, ArchiveError> {
        self.get_up_to(name, PART_MAX)
    }

    fn get_up_to(&self, name: &str, size_max: u64) -> Result<Option<Object>, ArchiveError> {
        let path = self.path(name);
        let found = self.run(name, async {
            match self.store.get(&path).await {
                Err(object_store::Error::NotFound { .. }) => Ok(None),
                found => found.map(Some),
            }
        })?;
        let Some(found) = found else { return Ok(None) };
        if found.meta.size > size_max {
            return Err(self.damaged(name, "the object is larger than any that a node writes"));
        }
        let tag = Tag::new(found.meta.e_tag.clone(), found.meta.version.as_deref());
        let modified = found.meta.last_modified.timestamp_micros().try_into().unwrap_or(0);
        Ok(Some(Object { bytes: self.run(name, found.bytes())?, tag, modified }))
    }

    /// Creates or overwrites an object.
    pub fn put(&self, name: &str, bytes: impl Into<Bytes>) -> Result<Tag, ArchiveError> {
        self.write(name, bytes.into(), PutMode::Overwrite)
    }

    /// Writes an object if it still has the tag `old`, or without one if it does not exist. Otherwise the
    /// error is [`ArchiveError::Conflict`].
    pub fn replace(
        &self,
        name: &str,
        bytes: impl Into<Bytes>,
        old: Option<&Tag>,
    ) -> Result<Tag, ArchiveError> {
        let update = |old: &Tag| UpdateVersion { e_tag: old.etag.clone(), version: None };
        self.write(name, bytes.into(), old.map(update).map_or(PutMode::Create, PutMode::Update))
    }

    /// Lists the names of up to `max` objects in `directory` that sort behind `after`, in ascending order.
    /// An object in a subdirectory has a name such as `copy/NAME`.
    pub fn list(
        &self,
        directory: &str,
        after: &str,
        max: usize,
    ) -> Result<Vec<String>, ArchiveError> {
        let path = self.path(directory);
        let prefix = format!("{path}/");
        // `after` may come from a listing, so it must not be escaped a second time.
        let offset = Path::parse(format!("{prefix}{after}")).ok().filter(|_| !after.is_empty());
        let objects = match offset {
            None => self.store.list(Some(&path)),
            Some(offset) => self.store.list_with_offset(Some(&path), &offset),
        };
        let name = |it: object_store::ObjectMeta| {
            let location = it.location.as_ref();
            location.strip_prefix(&prefix).unwrap_or(location).to_owned()
        };
        self.run(directory, objects.take(max).map_ok(name).try_collect())
    }

    /// Lists the subdirectories of `directory`.
    pub fn directories(&self, directory: &str) -> Result<Vec<String>, ArchiveError> {
        let listed =
            self.run(directory, self.store.list_with_delimiter(Some(&self.path(directory))))?;
        Ok(listed.common_prefixes.iter().filter_map(|it| Some(it.filename()?.to_owned())).collect())
    }

    /// Deletes objects, which need not exist.
    pub fn delete(&self, names: impl IntoIterator<Item = String>) -> Result<(), ArchiveError> {
        let paths = Vec::from_iter(names.into_iter().map(|name| Ok(self.path(&name))));
        let deleted = self.store.delete_stream(stream::iter(paths).boxed());
        self.run("", deleted.try_for_each(|_path| std::future::ready(Ok(()))))
    }

    /// Returns the error for an object with invalid content.
    pub fn damaged(&self, name: &str, what: impl ToString) -> ArchiveError {
        ArchiveError::Damaged { url: self.url_of(name).to_string(), what: what.to_string() }
    }

    fn write(&self, name: &str, bytes: Bytes, mode: PutMode) -> Result<Tag, ArchiveError> {
        let path = self.path(name);
        let written = self.run(name, self.store.put_opts(&path, bytes.into(), mode.into()))?;
        Ok(Tag::new(written.e_tag, written.version.as_deref()))
    }

    fn run<T>(
        &self,
        name: &str,
        request: impl Future<Output = object_store::Result<T>>,
    ) -> Result<T, ArchiveError> {
        // It has a thread of its own, which notices when the storage closes an idle connection.
        static RUNTIME: LazyLock<std::io::Result<Runtime>> = LazyLock::new(|| {
            Builder::new_multi_thread()
                .worker_threads(1)
                .thread_name("cmtp-s3")
                .enable_all()
                .build()
        });
        let runtime = RUNTIME.as_ref().map_err(|error| ArchiveError::Storage {
            url: self.url.to_string(),
            cause: error.to_string(),
        })?;
        runtime.block_on(request).map_err(|error| ArchiveError::of(&self.url_of(name), &error))
    }

    fn path(&self, name: &str) -> Path {
        self.url.prefix.parts().chain(Path::from(name).parts()).collect()
    }

    fn url_of(&self, name: &str) -> BucketUrl {
        BucketUrl { bucket: self.url.bucket.clone(), prefix: self.path(name) }
    }
}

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

    fn new(etag: Option<String>, version: Option<&str>) -> Self {
        Self { etag, is_versioned: version.is_some_and(|it| !["", "null"].contains(&it)) }
    }
}

/// An error from an archive.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ArchiveError {
    /// A location is malformed.
    #[error("expected s3://BUCKET or s3://BUCKET/PREFIX, with letters, digits and - _ . = only")]
    Url,
    /// The environment names an endpoint, but no credentials.
    #[error(
        "AWS_ENDPOINT_URL is set, but no credentials; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
    )]
    NoCredentials,
    /// The value of this variable ends in a carriage return.
    #[error("{0} ends in a carriage return; save its file with Unix line ends")]
    LineEnd(String),
    /// The endpoint is malformed, or has no TLS.
    #[error(
        "AWS_ENDPOINT_URL must start with https://; for http:// on another machine, set AWS_ALLOW_HTTP=true"
    )]
    Endpoint,
    /// A request failed.
    #[error("{url}: {cause}")]
    Storage {
        /// The object or the directory.
        url: String,
        /// The cause.
        cause: String,
    },
    /// A node's keys are in another place.
    #[error("{given} does not have the keys, which the node has written to {recorded}")]
    OtherKeys {
        /// The place that was given.
        given: BucketUrl,
        /// The place that the archive names.
        recorded: BucketUrl,
    },
    /// A conditional write failed.
    #[error("{url}: another process has changed it")]
    Conflict {
        /// The object.
        url: String,
    },
    /// An object has invalid content, or is missing.
    #[error("{url}: {what}")]
    Damaged {
        /// The object.
        url: String,
        /// The damage.
        what: String,
    },
}

impl ArchiveError {
    fn of(url: &BucketUrl, error: &object_store::Error) -> Self {
        use object_store::Error::{AlreadyExists, Precondition};
        let url = url.to_string();
        if matches!(error, AlreadyExists { .. } | Precondition { .. }) {
            return Self::Conflict { url };
        }
        // The outer errors only repeat the request.
        let inner = std::iter::successors(error.source(), |&it| it.source()).last();
        let cause = inner.map_or_else(|| error.to_string(), ToString::to_string);
        let code = cause.split_once("<Code>").and_then(|(_, rest)| rest.split_once("</Code>"));
        let advice = match code.map(|(code, _)| code) {
            Some("NoSuchBucket") => "; check the bucket's name, or create it",
            Some("AccessDenied" | "InvalidAccessKeyId" | "SignatureDoesNotMatch") => {
                "; check the credentials and their permissions"
            }
            Some("PermanentRedirect" | "AuthorizationHeaderMalformed") => "; set AWS_REGION",
            _ => "",
        };
        let cause = code.map_or(cause.clone(), |(code, _)| format!("the storage responded {code}"));
        let cause: String = cmtp_view::printable(&cause).chars().take(CAUSE_MAX).collect();
        Self::Storage { url, cause: cause + advice }
    }
}

fn host(endpoint: &str) -> &str {
    let rest = endpoint.split_once("://").map_or(endpoint, |(_, rest)| rest);
    let authority = rest.split('/').next().unwrap_or(rest);
    let port = authority.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok());
    port.map_or(authority, |(host, _)| host).trim_matches(['[', ']'])
}

fn is_loopback(endpoint: &str) -> bool {
    host(endpoint) == "localhost" || host(endpoint).parse().is_ok_and(|it: IpAddr| it.is_loopback())
}

fn is_amazon(endpoint: &str) -> bool {
    host(endpoint).ends_with(".amazonaws.com")
}

/// The time for one request: a part of 4 MiB at 0.6 Mbit/s.
const TIMEOUT: &str = "60s";
const RETRY_TIME: Duration = Duration::from_secs(10);
/// A part has at least one commit, which has at most a few bodies.
const PART_MAX: u64 = 2 << 30;
/// A roster of 20,000 nodes.
const OBJECT_MAX: u64 = 16 << 20;
const CAUSE_MAX: usize = 300;
