//! Retention: records expired messages in a note, destroys their keys, and reclaims their disk
//! space. See `cmtp-spec/spec/17-journal.md`.
//!
//! Only the segments that are done are stored, in the journal's catalog. If a crash interrupts a sweep, the next
//! sweep finds the remaining work.

mod kept;
mod prune;
mod pruner;
mod read_back;
mod space;
mod sweep;
mod trusted_clock;

use std::convert::Infallible;
use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{io, mem};

use cmtp_codec::journal::Degree;
use cmtp_server_core::config::RetentionSettings;
use cmtp_server_store::clock;
use cmtp_server_store::journal::{DestroyError, Draft, Journal, JournalError, REPAIR_ADVICE};
use cmtp_server_store::log::TransparencyLog;
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::EntryType;
use tokio::time::{sleep, timeout};

use crate::evidence::destroy::{blocking, destroy_keys};
pub use crate::evidence::retention::prune::KEPT_BYTES;
pub use crate::evidence::retention::prune::Storage;
pub use crate::evidence::retention::pruner::PruneRules;
pub use crate::evidence::retention::pruner::keep_pruned;
pub use crate::evidence::retention::space::ciphertext_size;
pub use crate::evidence::retention::space::is_worth_compacting;
use crate::evidence::retention::sweep::{Due, Sweep};
pub use crate::evidence::retention::trusted_clock::ClockRules;
use crate::evidence::retention::trusted_clock::TrustedClock;
use crate::state::{Rows, State};

/// The background task that expires messages.
pub struct Retention {
    journal: Arc<Journal>,
    log: Arc<TransparencyLog>,
    /// Maximum time to wait for the next checkpoint.
    checkpoint_timeout: Duration,
    state: State,
    /// The time for which the current sweep has waited for other programs.
    waited: Duration,
}

/// The current retention settings.
pub struct Rules {
    pub settings: RetentionSettings,
    pub clock: ClockRules,
    /// Whether `retention.log-age` is set.
    pub is_pruning: bool,
}

impl Retention {
    /// `interval` is the time between two checkpoints of the log.
    pub fn new(
        journal: Arc<Journal>,
        log: Arc<TransparencyLog>,
        interval: Duration,
        state: State,
    ) -> Self {
        Self {
            journal,
            log,
            checkpoint_timeout: 2 * interval + POLL_INTERVAL,
            state,
            waited: Duration::ZERO,
        }
    }

    /// Sweeps immediately, then hourly and whenever the settings change. Never returns.
    ///
    /// `data` is the data directory. `warn` is given a warning while retention is delayed, and `None` otherwise.
    pub async fn keep(
        mut self,
        data: &Path,
        rules: impl Fn() -> Rules,
        warn: impl Fn(Option<String>),
    ) {
        let mut trusted = TrustedClock::start(&self.journal, data, rules().clock).await;
        let mut last = None;
        let mut failure = None;
        loop {
            let Rules { settings, clock, is_pruning } = rules();
            // [RET-6] A wrong clock must not destroy anything.
            let time = trusted.read(clock).await;
            let now = time.now;
            let started = Instant::now();
            let is_on = settings != RetentionSettings::default();
            let jump = time.warning(clock);
            let report = |failure: Option<String>| warn(jump.clone().or(failure).filter(|_| is_on));
            report(failure.clone());
            let is_due = last.is_none_or(|(by, at)| by != settings || now.abs_diff(at) >= HOUR);
            let mut least = POLL_INTERVAL;
            if is_due && is_on {
                let swept = tokio::select! {
                    swept = self.sweep(settings, is_pruning, now) => swept,
                    never = warn_if_overdue(&report) => match never {},
                };
                failure = match swept {
                    Ok(warning) => {
                        last = Some((settings, now));
                        warning
                    }
                    Err(error) => {
                        tracing::warn!(%error, "retention sweep failed; retrying");
                        least = RETRY_DELAY;
                        Some(format!("old calls do not expire, because retention fails: {error}"))
                    }
                };
            }
            report(failure.clone());
            // Pause at least as long as the sweep worked, so that callers get the disk half of the
            // time however much data has to be rescanned.
            let worked = started.elapsed().saturating_sub(mem::take(&mut self.waited));
            sleep(least.max(worked)).await;
        }
    }

    /// Returns a warning if damage or a consumer group has kept some messages from expiring.
    async fn sweep(
        &mut self,
        settings: RetentionSettings,
        is_pruning: bool,
        now: u64,
    ) -> Result<Option<String>, RetentionError> {
        let _upkeep = self.journal.lock_upkeep().await;
        let mut sweep = Sweep::new(self.state.clone(), settings, is_pruning, now);
        let until = sweep.until();
        let files = self.run_blocking(move |journal| Ok(journal.files_until(until)?)).await?;
        for first in files {
            let is_log = !self.journal.is_moved(first);
            // On a full disk, expiring the earlier files frees the space needed to move a log file.
            if is_log || sweep.is_note_full() {
                self.expire(sweep.take()).await?;
            }
            if is_log {
                // [ERA-3] A quiet node may write to one log for years.
                self.journal.move_to_segment(first).await?;
            }
            sweep = self
                .run_blocking(move |journal| sweep.read(journal, first).map(|()| sweep))
                .await?;
        }
        self.expire(sweep.take()).await?;
        let warning = sweep.lost_write().map(|damage| {
            format!("old values and events do not expire, because {damage}; {REPAIR_ADVICE}")
        });
        let warning = warning.or_else(|| sweep.backlogs.warning());
        self.run_blocking(move |journal| {
            sweep.space.swept.into_iter().for_each(|first| journal.set_swept(first));
            Ok(())
        })
        .await?;
        Ok(warning)
    }

    async fn expire(&mut self, due: Due) -> Result<(), RetentionError> {
        let Due { expiry, mut rows, files } = due;
        let pieces: Vec<u64> = expiry.pieces.iter().cloned().flatten().collect();
        if pieces.is_empty() && files.is_empty() {
            return Ok(());
        }
        let locked = self.lock_records().await?;
        if !pieces.is_empty() {
            rows.extend(Rows::replay_expiry(&expiry));
            let note = Draft::note(EntryType::EXPIRED, expiry.to_string().as_bytes());
            let note = note.map_err(|_crypto| JournalError::Failed)?;
            // [RET-1] The entry MUST be durable before a key is destroyed.
            let noted = self.journal.record(Draft { rows, ..note }).await?.index;
            // An archive ends at a checkpoint and must explain missing keys, so wait for one that
            // covers the note. On a full disk, none is written.
            let _late = timeout(self.checkpoint_timeout, self.log.beyond(noted)).await;
            tracing::info!(entries = pieces.len(), noted, "messages expired");
        }
        let index = Arc::clone(self.state.rows().index());
        self.run_blocking(move |journal| {
            let _locked = locked;
            if !pieces.is_empty() {
                destroy_keys(journal, &index, &pieces, Degree::Forget)?;
            }
            Ok(files.into_iter().try_for_each(|first| journal.compact(first))?)
        })
        .await
    }

    /// Waits until no other program reads the journal.
    async fn lock_records(&mut self) -> io::Result<File> {
        loop {
            if let Some(locked) = self.journal.lock_records()? {
                return Ok(locked);
            }
            let paused = Instant::now();
            sleep(POLL_INTERVAL).await;
            self.waited += paused.elapsed();
        }
    }

    /// Runs `work` on a thread that may block on the disk.
    async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Journal) -> Result<T, RetentionError> + Send + 'static,
    ) -> Result<T, RetentionError> {
        blocking(&self.journal, work).await?
    }
}

/// Warns once a sweep has run for an hour, whatever delays it.
async fn warn_if_overdue(warn: &impl Fn(Option<String>)) -> Infallible {
    let started = clock::now();
    while clock::now().saturating_sub(started) < HOUR {
        sleep(POLL_INTERVAL).await;
    }
    warn(Some(OVERDUE.to_owned()));
    std::future::pending().await
}

/// An error that aborts a sweep.
#[derive(Debug, thiserror::Error)]
enum RetentionError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("{0}")]
    Journal(#[from] JournalError),
    #[error("{0}")]
    Destroy(#[from] DestroyError),
    #[error("{}", .0.detail)]
    Index(Refusal),
    #[error("cannot read journal/{first:020}.records with its entries: {source}")]
    Unreadable { first: u64, source: io::Error },
}

const OVERDUE: &str = "old calls are overdue, because a run of retention has lasted over an hour; end any audit, export \
                       or backup that reads the journal, and check the disk";
/// One hour in microseconds.
const HOUR: u64 = 3_600_000_000;
/// Interval between checks of the clock, the settings and the lock.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const RETRY_DELAY: Duration = Duration::from_secs(10);
