//! A cache of loaded contract modules, by digest.
//!
//! The cache is in memory only, so that the disk has a single, encrypted copy of the code.

use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use cmtp_codec::Digest;
use cmtp_contract::{Program, Stop, interpreted, native};
use cmtp_spec::Status;
use quick_cache::Weighter;
use quick_cache::sync::Cache;

pub(super) struct Programs {
    compiler: Option<&'static str>,
    /// Whether this machine turned out to forbid generating or running native code.
    is_denied: AtomicBool,
    recent: Cache<Digest, Program, ByteWeighter>,
    /// Load errors, so that a caller that retries after a timeout learns the cause.
    rejected: Cache<Digest, Stop>,
}

#[derive(Clone)]
struct ByteWeighter;

impl Weighter<Digest, Program> for ByteWeighter {
    fn weight(&self, _: &Digest, program: &Program) -> u64 {
        (program.size() as u64).clamp(CACHE_BYTES / MAX_PROGRAMS, CACHE_BYTES / 4)
    }
}

impl Programs {
    pub(super) fn new(compiler: Option<&'static str>) -> Self {
        let compiler = compiler.filter(|_| native::IS_BUILT);
        // A low item estimate gives the cache a single shard, which fits the largest program.
        let recent = Cache::with_weighter(16, CACHE_BYTES, ByteWeighter);
        Self { compiler, is_denied: AtomicBool::new(false), recent, rejected: Cache::new(64) }
    }

    /// Returns a cached program or loads it. Concurrent requests for one digest share a
    /// compilation.
    pub(super) fn get(
        &self,
        digest: Digest,
        code: &dyn Fn() -> Result<Bytes, Stop>,
        is_new: bool,
    ) -> Result<Program, Stop> {
        if let Some(stop) = self.rejected.get(&digest).filter(|_| is_new) {
            return Err(stop);
        }
        self.recent.get_or_insert_with(&digest, || {
            self.load(&code()?, is_new)
                .inspect_err(|stop| self.rejected.insert(digest, stop.clone()))
        })
    }

    fn load(&self, module: &[u8], is_new: bool) -> Result<Program, Stop> {
        // [CON-5] Reject code that an auditor could not run again.
        let interpreted = interpreted::load(module)?;
        let compiler = self.compiler.filter(|_| !self.is_denied.load(Ordering::Relaxed));
        let Some(compiler) = compiler else { return Ok(interpreted) };
        match native::load(module, compiler) {
            Err(stop) if stop.status != Status::CODE_REFUSED => {
                tracing::warn!(
                    reason = stop.detail,
                    "native code is unavailable; contracts are interpreted from now on"
                );
                self.is_denied.store(true, Ordering::Relaxed);
                Ok(interpreted)
            }
            // The contract was deployed on a faster machine, or on one without a compiler.
            Err(_rejected) if !is_new => Ok(interpreted),
            loaded => loaded,
        }
    }
}

/// Capacity of the cache in bytes.
const CACHE_BYTES: u64 = 256 << 20;
/// Maximum number of cached programs. Each may hold a file open.
const MAX_PROGRAMS: u64 = 256;
