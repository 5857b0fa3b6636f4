//! The task that copies the journal to S3. No request waits for it.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use std::{fs, io};

use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

use crate::config::{ArchiveSettings, Config};
use crate::node::fleet::Membership;
use crate::node::warnings::WarningSubject;
use crate::node::{Node, NodeError};
use crate::pipeline::Pipeline;
use crate::storage::archive::{UploadError, Uploaded, Uploader};

/// The state of a node that has an archive.
pub(super) struct Archiving {
    uploader: Arc<Mutex<Uploader>>,
    interval: Duration,
    pub(super) fleet: Option<Arc<Membership>>,
    /// The reason why the node must stop.
    fatal: watch::Sender<Option<String>>,
}

impl Archiving {
    /// Returns `None` unless `config` has an archive.
    pub(super) fn open(config: &Config, pipeline: &Pipeline) -> Result<Option<Self>, NodeError> {
        let keys = pipeline.iam.keys.get();
        Membership::check_keys(config, &keys)?;
        let Some(settings @ ArchiveSettings { interval, .. }) = &config.archive else {
            return Ok(None);
        };
        let archive = settings.open().map_err(UploadError::from)?;
        let (own, journal) = (archive.node(keys.public()), pipeline.ledger.journal.follow());
        let fleet = config.fleet.as_ref().map(|it| Membership::new(it, archive, keys.public()));
        Ok(Some(Self {
            uploader: Arc::new(Mutex::new(Uploader::new(
                own,
                journal,
                Arc::clone(&pipeline.log),
                keys,
            ))),
            interval: *interval,
            fleet: fleet.transpose()?.map(Arc::new),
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
        let Some(archiving) = &self.archiving else {
            note_progress(&self.data, None);
            return Ok(());
        };
        note_progress(&self.data, Some(archived_entries(&self.data).unwrap_or(0)));
        let check = async {
            if let Some(fleet) = &archiving.fleet {
                self.follow_roster(fleet).await?;
            }
            while self.pipeline.log.checkpoint().size < self.report.entries {
                sleep(POLL_INTERVAL).await;
            }
            let uploader = Arc::clone(&archiving.uploader);
            on_own_thread(move || uploader.lock().check()).await
        };
        match timeout(START_WAIT, check).await {
            Ok(Err(error)) if error.is_fatal() => Err(error.into()),
            _ => Ok(()),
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
            // An earlier checkpoint may still be in progress.
            while self.upload_or_warn(archiving).await || self.lacks_only_a_newer_checkpoint() {}
            let fleet = archiving.fleet.as_ref().filter(|_| self.unarchived() == 0);
            if let Some(fleet) = fleet
                && let Err(error) = self.report_to_fleet(fleet, true).await
            {
                tracing::warn!(%error, "can't tell the fleet that this node has stopped");
            }
        };
        let _late = timeout(STOP_WAIT, finish).await;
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
                warn(&"the storage is slow or does not respond");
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
                archiving.fatal.send_replace(Some(error.to_string()));
            }
            Err(error) => warn(&error),
        }
        false
    }

    async fn upload(&self, archiving: &Archiving) -> Result<bool, UploadError> {
        let Some(fleet) = &archiving.fleet else { return self.upload_entries(archiving, 0).await };
        let followed = self.follow_roster(fleet).await;
        if followed.as_ref().is_err_and(UploadError::is_fatal) {
            return followed.map(|()| false);
        }
        self.set_warning(
            WarningSubject::Fleet,
            followed.err().map(|it| format!("can't follow the fleet's roster: {it}")),
        );
        let uploaded = match self.is_waiting_for_fleet() {
            true => Ok(false),
            false => self.upload_entries(archiving, fleet.listed_size()).await,
        };
        if uploaded.as_ref().is_err_and(UploadError::is_fatal) {
            return uploaded;
        }
        fleet.set_upload_trouble(uploaded.as_ref().err());
        let reported = self.report_to_fleet(fleet, false).await;
        uploaded.and_then(|has_more| reported.map(|()| has_more))
    }

    async fn upload_entries(&self, archiving: &Archiving, known: u64) -> Result<bool, UploadError> {
        let (uploader, data) = (Arc::clone(&archiving.uploader), self.data.clone());
        let before = self.monitor.archived.load(Ordering::Relaxed);
        let upload = move || {
            let uploaded = uploader.lock().upload(known)?;
            if uploaded.entries != before && archived_entries(&data).is_some() {
                note_progress(&data, Some(uploaded.entries));
            }
            Ok::<_, UploadError>(uploaded)
        };
        let Uploaded { entries, has_more } = on_own_thread(upload).await?;
        self.monitor.archived.store(entries, Ordering::Relaxed);
        Ok(has_more)
    }
}

/// Returns the number of entries that the single node in `data` has archived with their erasures, or
/// `None` if it has no archive.
pub fn archived_entries(data: &Path) -> Option<u64> {
    Some(fs::read_to_string(data.join(PROGRESS)).ok()?.trim().parse().unwrap_or(0))
}

/// Tells `cmtpd erase` how far the archive is. A lost write only makes it wait.
fn note_progress(data: &Path, entries: Option<u64>) {
    let path = data.join(PROGRESS);
    let _or_outdated = match entries {
        Some(entries) => fs::write(path, format!("{entries}\n")),
        None => fs::remove_file(path),
    };
}

/// Runs `work` on a thread that the process does not wait for when it exits.
pub(crate) async fn on_own_thread<T: Send + 'static, E: From<io::Error> + Send + 'static>(
    work: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> Result<T, E> {
    let (sender, result) = oneshot::channel();
    std::thread::Builder::new()
        .name("cmtpd-archive".to_owned())
        .spawn(|| drop(sender.send(work())))?;
    result.await.map_err(io::Error::other)?
}

const PROGRESS: &str = "archived";
const START_WAIT: Duration = Duration::from_secs(5);
const STOP_WAIT: Duration = Duration::from_secs(20);
/// The time after which an upload causes a warning.
const SLOW: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
