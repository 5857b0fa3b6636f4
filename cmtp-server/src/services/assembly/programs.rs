//! Modules that are ready to run, by their digest. In memory only: on the disk code stands once, under its keys.

use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use cmtp_codec::Digest;
use cmtp_contract::{Program, Stop, interpreted, native};
use cmtp_spec::Status;
use quick_cache::Weighter;
use quick_cache::sync::Cache;

pub(super) struct Programs {
    compiler: Option<&'static str>,
    /// Whether this machine turned out to let no code be made or run.
    is_denied: AtomicBool,
    recent: Cache<Digest, Program, ByteWeighter>,
    /// So that who asks again, because it took too long, learns why.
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
        // So few are expected that it has one shard, in which the largest has room.
        let recent = Cache::with_weighter(16, CACHE_BYTES, ByteWeighter);
        Self { compiler, is_denied: AtomicBool::new(false), recent, rejected: Cache::new(64) }
    }

    /// Of those who want the same one at a time, one compiles it.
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
        // [CON-5] What an auditor could not run again is not taken.
        let interpreted = interpreted::load(module)?;
        let compiler = self.compiler.filter(|_| !self.is_denied.load(Ordering::Relaxed));
        let Some(compiler) = compiler else { return Ok(interpreted) };
        match native::load(module, compiler) {
            Err(stop) if stop.status != Status::CODE_REFUSED => {
                tracing::warn!(reason = stop.detail, "contracts are interpreted from now on");
                self.is_denied.store(true, Ordering::Relaxed);
                Ok(interpreted)
            }
            // It was deployed on a faster machine, or where nothing is compiled.
            Err(_rejected) if !is_new => Ok(interpreted),
            loaded => loaded,
        }
    }
}

/// Bytes of programs that are kept.
const CACHE_BYTES: u64 = 256 << 20;
/// At most: each may hold a file open.
const MAX_PROGRAMS: u64 = 256;
