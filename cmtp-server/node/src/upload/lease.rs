//! [ARC-14] [ARC-18] [FLT-14] The time for which a node may upload.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use cmtp_client_audit::archive::{Bucket, NodeArchive};
use parking_lot::Mutex;

use crate::upload::UploadError;

/// A node's permission to upload. It needs a recent report, and a claim that no other copy has replaced.
///
/// A restored copy can take over the archive of a silent node, and a fleet can list that node as lost and erase
/// there. A node that was only frozen must not continue its upload afterwards.
#[derive(Clone, Debug, Default)]
pub(crate) struct Lease {
    end: Arc<Mutex<Option<End>>>,
    claim: Arc<Mutex<Option<SeenClaim>>>,
}

/// The claim that a node has last written or read.
#[derive(Debug)]
pub(super) struct SeenClaim {
    keys: Bucket,
    bytes: Option<Bytes>,
    end: End,
}

/// Both clocks count. The monotonic one stands still in a suspended machine, and the other can be set back.
#[derive(Clone, Copy, Debug)]
struct End(Instant, SystemTime);

impl Lease {
    /// Runs `request`. If that succeeds, the lease lasts for `duration` from its start.
    pub(crate) fn renew<T, E>(
        &self,
        duration: Duration,
        request: impl FnOnce() -> Result<T, E>,
    ) -> Result<T, E> {
        let end = End::after(duration);
        request().inspect(|_| *self.end.lock() = Some(end))
    }

    /// Returns whether the node needs another report.
    pub(crate) fn is_over(&self) -> bool {
        self.end.lock().is_some_and(End::has_passed)
    }

    /// Fails unless the node may start a write now. It may read the claim.
    pub(super) fn check(&self) -> Result<(), UploadError> {
        if let Some(seen) = self.claim.lock().as_mut() {
            // One late response may be a pause of this process. After two, the storage is slow.
            for _ in 0..2 {
                if seen.end.has_passed() {
                    seen.reread()?;
                }
            }
        }
        if self.is_over() { Err(UploadError::Unreported) } else { Ok(()) }
    }

    /// Reads the claim, and fails if another copy has replaced it.
    pub(super) fn reread_claim(&self) -> Result<(), UploadError> {
        self.claim.lock().as_mut().map(SeenClaim::reread).transpose().map(drop)
    }

    /// Records that the request of `seen` has found or written the claim `bytes`.
    pub(super) fn set_claim(&self, seen: SeenClaim, bytes: Option<Bytes>) {
        *self.claim.lock() = Some(SeenClaim { bytes, ..seen });
    }
}

impl SeenClaim {
    /// Call it before the request that reads or writes the claim in `keys`.
    pub(super) fn begin(keys: &Bucket) -> Self {
        Self { keys: keys.clone(), bytes: None, end: End::after(CLAIM_TERM) }
    }

    fn reread(&mut self) -> Result<(), UploadError> {
        let end = End::after(CLAIM_TERM);
        if self.keys.get(NodeArchive::CLAIM)?.is_some_and(|it| Some(it.bytes) != self.bytes) {
            return Err(UploadError::Contested);
        }
        self.end = end;
        Ok(())
    }
}

impl End {
    fn after(duration: Duration) -> Self {
        Self(Instant::now() + duration, SystemTime::now() + duration)
    }

    fn has_passed(self) -> bool {
        self.0 <= Instant::now() || self.1 <= SystemTime::now()
    }
}

/// The time for which a node relies on the claim that it has seen. Most uploads are shorter, and need no request.
const CLAIM_TERM: Duration = Duration::from_secs(5);
/// The original's term, and as much again for its last request.
pub(super) const TAKEOVER_WAIT: Duration = CLAIM_TERM.saturating_mul(2);
