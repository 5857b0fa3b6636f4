//! The background task that prunes a journal. Each member of a cluster runs its own.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cmtp_client::archive::Part;
use tokio::time::sleep;

use crate::builtin::evidence::destroy::blocking;
use crate::builtin::evidence::retention::prune::{Progress, Run, Storage, renew_signature};
use crate::builtin::evidence::retention::{HOUR, POLL_INTERVAL, read_clocks, start_clock};
use crate::clock::micros;
use crate::config::{ArchiveSettings, Config};
use crate::storage::archive::DamagedPart;
use crate::storage::journal::Journal;

/// The settings that pruning depends on.
#[derive(Clone)]
pub(crate) struct PruneRules {
    /// `retention.age` and `retention.log-age`, if both are set.
    ages: Option<(Duration, Duration)>,
    clock_wait: Duration,
    archive: Option<ArchiveSettings>,
}

impl PruneRules {
    pub(crate) fn of(config: &Config) -> Self {
        Self {
            ages: config.retention.age.zip(config.retention_log_age),
            clock_wait: config.retention_clock_wait,
            archive: config.archive.clone(),
        }
    }
}

/// Prunes `journal` every hour, after each expiry, and whenever the rules change. Never returns.
///
/// `storage` may block, and returns `None` while the journal must stay as it is. `warn` is given a warning while
/// pruning fails, and `None` otherwise. `repair` is given a damaged part of the archive, which pruning waits for.
pub(crate) async fn keep_pruned<F: Future<Output = PruneRules>>(
    journal: &Arc<Journal>,
    rules: impl Fn() -> F,
    storage: impl Fn() -> io::Result<Option<Storage>> + Send + Sync + 'static,
    warn: impl Fn(Option<String>),
    repair: impl Fn(Part),
) {
    let storage: Arc<StorageFn> = Arc::new(storage);
    let mut steady = start_clock(journal, rules().await.clock_wait).await;
    let mut last = None;
    let mut retry: Option<(Instant, Duration)> = None;
    loop {
        let rules = rules().await;
        // [RET-6] One wrong reading of the clock must not remove anything.
        let now = steady.advance(read_clocks(), rules.clock_wait);
        let state = (rules.ages, journal.follow().erasures(), journal.signing().list().number);
        let is_due =
            last.is_none_or(|(seen, at): (_, u64)| seen != state || now.abs_diff(at) >= HOUR);
        let started = Instant::now();
        if is_due || retry.is_some_and(|(at, _)| at <= started) {
            last = Some((state, now));
            let result = run(journal, &storage, rules, now).await;
            let delay = retry.filter(|_| !is_due).map_or(POLL_INTERVAL, |(_, delay)| delay * 2);
            let delay = delay.min(RETRY_MAX);
            retry =
                (!matches!(result, Ok(Progress::Done))).then(|| (Instant::now() + delay, delay));
            let cause = result.as_ref().err().and_then(io::Error::get_ref);
            if let Some(damaged) = cause.and_then(|it| it.downcast_ref::<DamagedPart>()) {
                repair(damaged.part);
            }
            let warning =
                |error| format!("expired entries stay on the disk, because pruning fails: {error}");
            warn(result.err().map(warning));
        }
        // Callers get the disk half of the time.
        sleep(POLL_INTERVAL.max(started.elapsed().min(RETRY_MAX))).await;
    }
}

type StorageFn = dyn Fn() -> io::Result<Option<Storage>> + Send + Sync;

async fn run(
    journal: &Arc<Journal>,
    storage: &Arc<StorageFn>,
    rules: PruneRules,
    now: u64,
) -> io::Result<Progress> {
    let archive = rules.archive.filter(|_| rules.ages.is_some()).map(|it| it.open()).transpose();
    let archive = archive.map_err(io::Error::other)?.map(|it| it.node(journal.signing().public()));
    if rules.ages.is_none() && journal.base().index == 0 {
        return Ok(Progress::Done);
    }
    loop {
        let upkeep = journal.lock_upkeep().await;
        let (storage, archive) = (Arc::clone(storage), archive.clone());
        let step = move |journal: &Journal| {
            let _upkeep = upkeep;
            let Some(storage) = storage()? else { return Ok(Progress::Waiting) };
            let renewed = renew_signature(journal)?;
            let Some((age, log_age)) = rules.ages.filter(|_| renewed == Progress::Done) else {
                return Ok(renewed);
            };
            let before = |age| now.saturating_sub(micros(age));
            Run { storage, expired_until: before(age), log_until: before(log_age), archive }.step()
        };
        match blocking(journal, step).await?? {
            Progress::More => {}
            progress => return Ok(progress),
        }
    }
}

const RETRY_MAX: Duration = Duration::from_secs(600);
