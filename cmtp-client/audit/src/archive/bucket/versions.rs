//! [ARC-6] Finds out whether a bucket keeps the contents that a write replaces.

use std::time::{Duration, Instant};

use object_store::{GetOptions, ObjectStore};
use uuid::Uuid;

use crate::archive::bucket::{Bucket, Tag};
use crate::archive::error::{ArchiveError, Request, is_outage, status};

impl Bucket {
    /// Returns whether the write that returned `written` may have kept the earlier content.
    pub fn has_kept_version(&self, written: &Tag) -> Result<bool, ArchiveError> {
        let is_known = self.client.unversioned_at.lock().is_some_and(|it| it.elapsed() < RECHECK);
        Ok(written.is_versioned && !is_known && self.keeps_versions()?)
    }

    /// Overwrites an object, and returns whether the earlier content may still exist. Several processes may
    /// do this at once.
    pub fn keeps_versions(&self) -> Result<bool, ArchiveError> {
        let content = Uuid::now_v7().to_string();
        let Some(version) = self.put(PROBE, content.clone())?.version else { return Ok(false) };
        self.put(PROBE, "")?;
        let path = self.path(PROBE);
        let options = GetOptions { version: Some(version), ..GetOptions::default() };
        let old = async { self.client.store.get_opts(&path, options).await?.bytes().await };
        let is_kept = match self.wait_for(old)? {
            Ok(old) if old == content => true,
            Err(object_store::Error::NotFound { .. }) => false,
            Err(error) if is_outage(&error) => {
                return Err(ArchiveError::of(&self.url_of(PROBE), Request::Get, &error));
            }
            // S3 has a separate permission for old versions.
            Err(error) if matches!(status(&error), Some(401 | 403)) => true,
            // The storage has ignored or rejected the ID. A proxy could do that for a versioned bucket.
            _ => self.get(PROBE)?.is_none_or(|it| it.tag.is_versioned),
        };
        *self.client.unversioned_at.lock() = (!is_kept).then(Instant::now);
        Ok(is_kept)
    }
}

const PROBE: &str = "probe";
/// Versioning can be switched on at any time. This adds two writes to the 48 that a busy node makes in a minute.
const RECHECK: Duration = Duration::from_secs(60);
