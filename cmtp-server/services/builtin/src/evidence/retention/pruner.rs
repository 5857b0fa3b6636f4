//! The background task that prunes a journal. Each member of a cluster runs its own.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cmtp_client_audit::archive::{Archive, Part};
use cmtp_server_core::config::{ArchiveSettings, Config};
use cmtp_server_store::clock::micros;
use cmtp_server_store::journal::Journal;
use tokio::time::sleep;

use crate::evidence::destroy::blocking;
use crate::evidence::retention::prune::{Progress, Run, Storage, renew_signature};
use crate::evidence::retention::read_back::DamagedPart;
use crate::evidence::retention::trusted_clock::{ClockRules, TrustedClock};
use crate::evidence::retention::{HOUR, POLL_INTERVAL};

/// The settings that pruning depends on.
#[derive(Clone)]
pub struct PruneRules {
    /// `retention.age` and `retention.log-age`, if both are set.
    ages: Option<(Duration, Duration)>,
    clock: ClockRules,
    archive: Option<ArchiveSettings>,
}

impl PruneRules {
    pub fn of(config: &Config) -> Self {
        Self {
            ages: config.retention.age.zip(config.retention_log_age),
            clock: ClockRules::of(config),
            archive: config.archive.clone(),
        }
    }
}

/// Prunes `journal` every hour, after each expiry, and whenever the rules change. Never returns.
///
/// `storage` may block, and returns `None` while the journal must stay as it is. `warn` is given a warning while
/// pruning fails, and `None` otherwise. `repair` is given a damaged part of the archive, which pruning waits for.
pub async fn keep_pruned<F: Future<Output = PruneRules>>(
    journal: &Arc<Journal>,
    data: &Path,
    rules: impl Fn() -> F,
    storage: impl Fn() -> io::Result<Option<Storage>> + Send + Sync + 'static,
    warn: impl Fn(Option<String>),
    repair: impl Fn(Part),
) {
    let storage: Arc<StorageFn> = Arc::new(storage);
    let mut trusted = TrustedClock::start(journal, data, rules().await.clock).await;
    let mut last = None;
    let mut retry: Option<(Instant, Duration)> = None;
    loop {
        let rules = rules().await;
        // [RET-6] A wrong clock must not remove anything.
        let time = trusted.read(rules.clock).await;
        let now = time.now;
        let is_held = time.is_held && rules.ages.is_some();
        let state =
            (rules.ages, is_held, journal.follow().erasures(), journal.signing().list().number);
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
            warn(result.err().map(warning).or_else(|| is_held.then(|| HELD.to_owned())));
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
    let archive = rules.archive.filter(|_| rules.ages.is_some());
    let archive = archive.map(|it| Archive::open(&it.url, it.keys.as_ref())).transpose();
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

/// A follower runs no retention, so this is its only warning.
const HELD: &str = "pruning is late, because the clock jumped or the node was down; check the clock, \
                    and set retention.confirmed-date to today";
const RETRY_MAX: Duration = Duration::from_secs(600);
