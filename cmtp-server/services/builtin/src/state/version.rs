//! The value and metadata of one version of a key.

use bytes::Bytes;
use cmtp_codec::Layer;
use cmtp_server_store::clock::Micros;
use cmtp_spec::FieldIndex;

/// A value and its content type.
#[derive(Clone, Debug)]
pub(crate) struct Value {
    pub(crate) data: Bytes,
    pub(crate) content_type: Option<Bytes>,
}

/// Metadata of one version of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct VersionInfo {
    /// Size of the value in bytes, or `None` for a removal.
    pub(crate) size: Option<u64>,
    /// Time of the write, in microseconds since 1970.
    pub(crate) time: u64,
    /// Expiry time of the value, in microseconds since 1970.
    pub(crate) expires: Option<u64>,
}

impl Value {
    /// Returns the value that an origin writes, or `None` if it has no body and so removes the key.
    pub(crate) fn of(origin: &Layer) -> Option<Self> {
        let content_type = origin.value(FieldIndex::CONTENT_TYPE).cloned();
        // Copy, because the body may be a slice of a much larger buffer.
        origin.data().map(|data| Self { data: Bytes::copy_from_slice(data), content_type })
    }
}

impl VersionInfo {
    /// Describes a write of `size` bytes at `time` that expires after `ttl` seconds. A write
    /// without a size is a removal.
    pub(crate) fn new(size: Option<u64>, ttl: Option<u64>, time: u64) -> Self {
        let expires = ttl.map(|seconds| time.saturating_add(Micros::from_seconds(seconds).0));
        Self { size, time, expires }
    }
}

/// Origin field with the lifetime of a value, in seconds.
pub(crate) const TTL: &str = "ttl";
