//! The task that copies the journal to S3. No request waits for it.

mod api_keys;
mod reporter;
mod secrets;
mod signed;
mod start;
mod state;
mod tasks;

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cmtp_client_audit::archive::{Archive, NodeArchive, Part};
use cmtp_server_core::config::{ArchiveSettings, Config};
use cmtp_server_core::pipeline::Pipeline;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

pub use crate::archive::api_keys::DatedGroups;
pub use crate::archive::api_keys::KeysAt;
pub use crate::archive::api_keys::NewestGroups;
use crate::archive::reporter::Reporter;
pub use crate::archive::secrets::ArchivedSecrets;
pub use crate::archive::secrets::SingleReport;
pub use crate::archive::start::{check_identity, compare_epoch_with_archive, compare_with_archive};
pub use crate::archive::state::ArchiveState;
use crate::archive::tasks::TaskObjects;
use crate::fleet::{Membership, Occasion};
use crate::monitor::Monitor;
use crate::own_thread::on_own_thread;
use crate::upload::{Sweeper, UploadError, Uploaded, Uploader};
use crate::warnings::WarningSubject;
use crate::{Node, NodeError};

/// The state of a node that has an archive.
pub(super) struct Archiving {
    writer: Arc<Mutex<Writer>>,
    /// `None` in a fleet, whose nodes have another report. Lock it before `writer`.
    reporter: Option<Arc<Mutex<Reporter>>>,
    interval: Duration,
    pub(super) fleet: Option<Arc<Membership>>,
    /// The part that the next upload replaces.
    damaged: Mutex<Option<Part>>,
    /// The reason why the node must stop.
    fatal: watch::Sender<Option<String>>,
}

struct Writer {
    uploader: Uploader,
    sweeper: Sweeper,
    own: NodeArchive,
    /// The API keys that were uploaded last.
    api_keys: Option<Vec<KeysAt>>,
    uploads: u64,
}

impl Archiving {
    /// Returns `None` unless `config` has an archive.
    pub(super) fn open(
        config: &Config,
        pipeline: &Pipeline,
        monitor: &Monitor,
    ) -> Result<Option<Self>, NodeError> {
        let keys = pipeline.iam.keys.get();
        Membership::check_keys(config, &keys)?;
        let Some(settings @ ArchiveSettings { interval, .. }) = &config.archive else {
            return Ok(None);
        };
        // [ARC-17]
        if ArchiveState::of(&config.data).is_test() {
            return Ok(None);
        }
        let archive =
            Archive::open(&settings.url, settings.keys.as_ref()).map_err(UploadError::from)?;
        let (own, journal) = (archive.node(keys.public()), pipeline.ledger.journal.follow());
        let fleet = config.fleet.as_ref().map(|it| {
            Membership::new(
                it,
                archive.clone(),
                keys.public(),
                ArchiveState::of(&config.data).entries(),
            )
        });
        let fleet = fleet.transpose()?.map(Arc::new);
        if fleet.is_some() {
            pipeline.tasks.share(Arc::new(TaskObjects::new(&archive)));
        }
        let lease = fleet.as_ref().map(|it| it.lease.clone()).unwrap_or_default();
        let reporter = fleet.is_none().then(|| {
            let keys = pipeline.iam.keys.clone();
            Reporter::new(archive, &config.data, keys, lease.clone(), *interval)
        });
        // [FLT-14] Even after a crash, because an older copy of the directory looks the same.
        monitor.set_awaits_fleet(fleet.is_some());
        monitor.has_archive.store(true, Ordering::Relaxed);
        // [ARC-14] A claim also shows that no other copy runs, so a failed report delays no entry.
        let claim_lease = reporter.as_ref().map(Reporter::silence);
        let log = Arc::clone(&pipeline.log);
        let sweeper = Sweeper::new(own.clone(), lease.clone(), journal.clone(), &config.data);
        let lost = ArchiveState::of(&config.data).lost_entries_file();
        let uploader = Uploader::new(own.clone(), lease, claim_lease, journal, log, keys, lost);
        Ok(Some(Self {
            writer: Arc::new(Mutex::new(Writer {
                uploader,
                sweeper,
                own,
                api_keys: None,
                uploads: 0,
            })),
            reporter: reporter.map(|it| Arc::new(Mutex::new(it))),
            interval: *interval,
            fleet,
            damaged: Mutex::new(None),
            fatal: watch::Sender::new(None),
        }))
    }
}

impl Node {
    /// [ARC-4] Fails if the archive shows that this node must not serve. It waits only a few seconds for
    /// the storage, and any other problem is left to [`Node::keep_archive`].
    ///
    /// # Errors
    /// [`NodeError::Archive`] names the cause.
    pub async fn check_archive(&self) -> Result<(), NodeError> {
        let state = ArchiveState::of(&self.data);
        state.set(self.pipeline.live().config.archive.as_ref()).map_err(UploadError::from)?;
        state.former_archives().iter().for_each(|warning| tracing::warn!("{warning}"));
        if state.is_test() {
            self.set_warning(WarningSubject::Archive, Some(IS_TEST.to_owned()));
        }
        let Some(archiving) = &self.archiving else { return Ok(()) };
        if let Some(reason) = state.superseded() {
            return Err(UploadError::Superseded(reason).into());
        }
        let check = async {
            let listed = match &archiving.fleet {
                Some(fleet) => self.follow_roster(fleet).await?.then_some(fleet),
                None => None,
            };
            self.checkpoint_of_start().await;
            if let Some(fleet) = listed {
                self.end_wait(archiving, fleet).await?;
            }
            let writer = Arc::clone(&archiving.writer);
            on_own_thread(move || writer.lock().uploader.check()).await
        };
        match timeout(START_WAIT, check).await {
            Ok(Err(error)) if error.is_fatal() => {
                self.remember(&error);
                Err(error.into())
            }
            _ => Ok(()),
        }
    }

    /// Waits until a checkpoint covers the entries that the node has started with.
    async fn checkpoint_of_start(&self) {
        while self.pipeline.log.checkpoint().size < self.report.entries {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Copies the journal to the archive, and does the node's duties in its fleet. Never returns.
    pub async fn keep_archive(&self) {
        let Some(archiving) = &self.archiving else { return std::future::pending().await };
        let upload = async {
            let mut every = interval(archiving.interval);
            every.set_missed_tick_behavior(MissedTickBehavior::Delay);
            loop {
                every.tick().await;
                while self.upload_or_warn(archiving).await {}
            }
        };
        let erase = async {
            if let Some(fleet) = &archiving.fleet {
                self.keep_erasing(fleet).await;
            }
        };
        tokio::join!(upload, erase);
    }

    /// Waits until the archive shows that the node must stop, and returns the reason.
    pub async fn superseded(&self) -> String {
        let Some(archiving) = &self.archiving else { return std::future::pending().await };
        let mut fatal = archiving.fatal.subscribe();
        let reason = fatal.wait_for(Option::is_some).await.ok().and_then(|it| it.clone());
        reason.unwrap_or_default()
    }

    /// Uploads the last entries. Call it after [`Node::close`].
    pub async fn close_archive(&self) {
        let Some(archiving) = self.archiving.as_ref().filter(|it| it.fatal.borrow().is_none())
        else {
            return;
        };
        let finish = async {
            for _ in 0..STOP_ATTEMPTS {
                // An earlier checkpoint may still be in progress.
                while self.upload_or_warn(archiving).await || self.lacks_only_a_newer_checkpoint() {
                    sleep(POLL_INTERVAL).await;
                }
                let has_failed = self.monitor.warnings.has(WarningSubject::Archive);
                if !has_failed || archiving.fatal.borrow().is_some() {
                    break;
                }
            }
            match archiving.fleet.as_ref().filter(|_| self.unarchived() == 0) {
                Some(fleet) => self.report_to_fleet(fleet, Occasion::Stop).await,
                None if self.monitor.warnings.has(WarningSubject::Archive) => Ok(()),
                None => self.report_alone(archiving, Occasion::Stop).await,
            }
        };
        let is_late = |_elapsed| Err(io::Error::from(io::ErrorKind::TimedOut));
        let finished = timeout(STOP_WAIT, finish).await;
        let reported = finished.map_or_else(is_late, |it| it.map_err(io::Error::other));
        if let Some(error) = reported.err().filter(|_| archiving.fleet.is_some()) {
            tracing::warn!(%error, "can't tell the fleet that this node has stopped; start and stop it again before you retire it");
        }
        match self.unarchived() {
            0 => tracing::info!("the archive has every entry"),
            entries => {
                tracing::warn!(entries, "the archive lacks the last entries until the next start")
            }
        }
    }

    fn unarchived(&self) -> u64 {
        self.pipeline
            .ledger
            .journal
            .entries()
            .saturating_sub(self.monitor.archived.load(Ordering::Relaxed))
    }

    fn lacks_only_a_newer_checkpoint(&self) -> bool {
        !self.monitor.warnings.has(WarningSubject::Archive)
            && !self.is_waiting_for_fleet()
            && self.monitor.archived.load(Ordering::Relaxed) < self.pipeline.log.checkpoint().size
    }

    /// Returns whether there is more to upload at once.
    async fn upload_or_warn(&self, archiving: &Archiving) -> bool {
        let warn = |cause: &dyn std::fmt::Display| {
            let warning = format!(
                "the archive is not up to date, so a lost disk would lose entries: {cause}"
            );
            self.set_warning(WarningSubject::Archive, Some(warning));
        };
        let mut upload = std::pin::pin!(self.upload(archiving));
        let uploaded = match timeout(SLOW, &mut upload).await {
            Ok(uploaded) => uploaded,
            Err(_elapsed) => {
                warn(&IS_SLOW);
                archiving
                    .fleet
                    .iter()
                    .for_each(|it| it.set_upload_trouble(Some(IS_SLOW.to_owned())));
                upload.await
            }
        };
        match uploaded {
            Ok(has_more) => {
                self.set_warning(WarningSubject::Archive, None);
                return has_more;
            }
            Err(error) if error.is_fatal() => {
                warn(&error);
                self.remember(&error);
                archiving.fatal.send_replace(Some(error.to_string()));
            }
            Err(error) => warn(&error),
        }
        false
    }

    async fn upload(&self, archiving: &Archiving) -> Result<bool, UploadError> {
        let Some(fleet) = &archiving.fleet else { return self.upload_alone(archiving).await };
        // [FLT-7] Without the roster, the node can't know that it may still upload.
        let upload = async {
            if !self.follow_roster(fleet).await? {
                return Ok(false);
            }
            if self.is_waiting_for_fleet() {
                self.end_wait(archiving, fleet).await?;
            }
            self.upload_entries(archiving, fleet.listed_size()).await
        };
        let uploaded = tokio::select! {
            uploaded = upload => uploaded,
            fatal = self.keep_reporting(fleet, archiving.interval) => Err(fatal),
        };
        if uploaded.as_ref().is_err_and(UploadError::is_fatal) {
            return uploaded;
        }
        let needs_report = matches!(uploaded, Err(UploadError::Unreported));
        let trouble = uploaded.as_ref().err().filter(|_| !needs_report);
        fleet.set_upload_trouble(trouble.map(ToString::to_string));
        let reported = self.report_to_fleet(fleet, Occasion::Update).await;
        match reported {
            Err(error) if error.is_fatal() || trouble.is_none() => Err(error),
            Ok(()) if needs_report && !fleet.lease.is_over() => Ok(true),
            _ => uploaded,
        }
    }

    /// [ARC-14] Reports before and during an upload. A failed report delays no entry.
    async fn upload_alone(&self, archiving: &Archiving) -> Result<bool, UploadError> {
        let reported = self.report_alone(archiving, Occasion::Update).await;
        if reported.as_ref().is_err_and(UploadError::is_fatal) {
            return reported.map(|()| false);
        }
        let keep_reporting = async {
            loop {
                sleep(archiving.interval).await;
                match self.report_alone(archiving, Occasion::Update).await {
                    Err(error) if error.is_fatal() => return error,
                    _ => {}
                }
            }
        };
        let has_more = tokio::select! {
            uploaded = self.upload_entries(archiving, 0) => uploaded?,
            fatal = keep_reporting => return Err(fatal),
        };
        if has_more { Ok(true) } else { reported.map(|()| false) }
    }

    async fn report_alone(
        &self,
        archiving: &Archiving,
        occasion: Occasion,
    ) -> Result<(), UploadError> {
        let Some(reporter) = archiving.reporter.clone() else { return Ok(()) };
        let writer = Arc::clone(&archiving.writer);
        let last_entry = self.pipeline.ledger.journal.last_time();
        on_own_thread(move || {
            let mut reporter = reporter.lock();
            if occasion == Occasion::Stop {
                reporter.stop();
            }
            reporter.update(last_entry, || writer.lock().uploader.check())
        })
        .await
    }

    /// [FLT-14] Reports during an upload, so that a slow one does not look like a lost node. Returns only if
    /// the node must stop.
    async fn keep_reporting(&self, fleet: &Arc<Membership>, interval: Duration) -> UploadError {
        loop {
            sleep(interval).await;
            match self.report_to_fleet(fleet, Occasion::Update).await {
                Err(error) if error.is_fatal() => return error,
                _ => {}
            }
        }
    }

    /// [FLT-14] Lets a listed node serve, unless it is an older copy or its fleet has begun to retire it.
    async fn end_wait(
        &self,
        archiving: &Archiving,
        fleet: &Arc<Membership>,
    ) -> Result<(), UploadError> {
        let writer = Arc::clone(&archiving.writer);
        on_own_thread(move || writer.lock().uploader.compare()).await?;
        self.report_to_fleet(fleet, Occasion::Start).await?;
        self.monitor.set_awaits_fleet(false);
        Ok(())
    }

    async fn upload_entries(&self, archiving: &Archiving, known: u64) -> Result<bool, UploadError> {
        let (writer, data) = (Arc::clone(&archiving.writer), self.data.clone());
        let (keys, before) =
            (self.pipeline.iam.keys.get(), self.monitor.archived.load(Ordering::Relaxed));
        let needs_summaries =
            archiving.fleet.is_some() && self.pipeline.live().config.console.is_some();
        let damaged = archiving.damaged.lock().take();
        let upload = move || {
            let Writer { uploader, sweeper, own, api_keys, uploads } = &mut *writer.lock();
            uploader.needs_summaries = needs_summaries;
            let uploaded = uploader.upload(known, keys, damaged)?;
            KeysAt::upload(&data, own, api_keys)?;
            *uploads += 1;
            if let Some(all) = api_keys.as_deref().filter(|_| uploads.is_multiple_of(KEYS_CHECK)) {
                KeysAt::repair(all, own)?;
            }
            if uploaded.entries != before {
                ArchiveState::of(&data).set_entries(uploaded.entries);
            }
            sweeper.continue_after(uploaded);
            // An idle node would not read the claim otherwise.
            if sweeper.is_contested() {
                uploader.check()?;
            }
            Ok::<_, UploadError>((uploaded, uploader.storage_warning(), sweeper.result()))
        };
        let (Uploaded { entries, has_more, .. }, frozen, swept) = on_own_thread(upload).await?;
        self.set_warning(WarningSubject::ErasedKeys, swept.warning.clone());
        if let Some(fleet) = &archiving.fleet {
            fleet.set_swept(swept);
        }
        self.set_warning(WarningSubject::FrozenObjects, frozen);
        self.monitor.archived.store(entries, Ordering::Relaxed);
        Ok(has_more)
    }

    /// Keeps the node from starting again while the storage is unreachable.
    fn remember(&self, fatal: &UploadError) {
        // A leader that was replaced finds the later entries of its successor.
        if self.is_member() {
            return;
        }
        if let Err(error) = ArchiveState::of(&self.data).set_superseded(&fatal.to_string()) {
            tracing::error!(%error, "can't record that this node must not start again");
        }
    }
}

/// [ARC-11] Has the next upload replace a damaged part.
pub fn repair_part(node: &Node, part: Part) {
    if let Some(archiving) = &node.archiving {
        *archiving.damaged.lock() = Some(part);
    }
}

/// The uploads between two checks that the API keys are archived: a minute at the default interval.
const KEYS_CHECK: u64 = 12;
const START_WAIT: Duration = Duration::from_secs(5);
/// No later upload makes up for a connection that breaks during the last one.
const STOP_ATTEMPTS: u32 = 3;
const STOP_WAIT: Duration = Duration::from_secs(20);
/// The time after which an upload causes a warning.
const SLOW: Duration = Duration::from_secs(15);
const IS_SLOW: &str = "the storage is slow or does not respond";
const IS_TEST: &str = "this data directory comes from `cmtpd restore --test`, so the node gives no proofs, uploads nothing, and uses no witness, peer or audit stream";
const POLL_INTERVAL: Duration = Duration::from_millis(20);
