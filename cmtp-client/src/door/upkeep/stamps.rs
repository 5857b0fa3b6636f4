//! The timestamps of a door's proofs.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::thread;
use std::time::Duration;

use cmtp_base::text::format_duration;
use cmtp_codec::stamp::{StampBatch, StampFile};
use tokio::sync::oneshot;

use crate::door::proofs::reader::read_seal;
use crate::door::proofs::{Amender, Attachment, ProofFile};
use crate::door::upkeep::task::Task;
use crate::evidence::Tsa;

/// Stamps the proofs of a task until the door stops.
pub(super) async fn run(task: Task, tsa: Tsa) {
    let space = |directory: &Path, file: &ProofFile| {
        (!Attachment::Stamp.path(directory, file.id).exists()).then_some(STAMP_SPACE)
    };
    task.backlog.push_older(task.existing("timestamp", space).await);
    let mut retry = RETRY_MIN;
    loop {
        if task.finishing.run_until_cancelled(task.backlog.wait()).await.is_some() {
            task.pause(GATHER).await;
        }
        let is_last = task.finishing.is_cancelled();
        let result = stamp_backlog(&task, &tsa).await;
        if is_last {
            return;
        }
        let pause = match result {
            Ok(has_asked) => {
                retry = RETRY_MIN;
                if has_asked { INTERVAL - GATHER } else { Duration::ZERO }
            }
            Err(()) => {
                retry = INTERVAL.min(2 * retry);
                retry
            }
        };
        task.pause(pause).await;
    }
}

/// Stamps the proofs that wait now, and returns whether that took a request. Logs a failure.
async fn stamp_backlog(task: &Task, tsa: &Tsa) -> Result<bool, ()> {
    let mut has_asked = false;
    for _ in 0..task.backlog.len().div_ceil(BATCH_MAX) {
        let files = task.backlog.take(BATCH_MAX);
        match on_own_thread(task.store.clone(), tsa.clone(), files.clone()).await {
            Ok(was_needed) => has_asked |= was_needed,
            Err(error) => {
                let age = files.first().and_then(|it| it.time.elapsed().ok()).unwrap_or_default();
                let age = format_duration(Duration::from_secs(age.as_secs()));
                task.store.warn(format!(
                    "proofs have waited {age} for a timestamp, and the door retries: {error}"
                ));
                task.backlog.push_older(files);
                return Err(());
            }
        }
    }
    Ok(has_asked)
}

/// Runs [`stamp`] on a thread that neither the door's stop nor its calls wait for.
async fn on_own_thread(store: Amender, tsa: Tsa, files: Vec<ProofFile>) -> io::Result<bool> {
    let (sender, result) = oneshot::channel();
    thread::Builder::new().name("stamps".to_owned()).spawn(move || {
        #[cfg(target_os = "linux")]
        if files.len() > YIELDS_ABOVE {
            let _optional =
                rustix::process::setpriority_process(Some(rustix::thread::gettid()), 19);
        }
        let _door_has_stopped = sender.send(stamp(&store, &tsa, &files));
    })?;
    result.await.map_err(io::Error::other)?
}

/// Stamps those of `files` that have no stamp with one request, and returns whether there were any.
fn stamp(store: &Amender, tsa: &Tsa, files: &[ProofFile]) -> io::Result<bool> {
    let (mut ids, mut leaves) = (Vec::new(), Vec::new());
    for file in files.iter().filter(|it| !Attachment::Stamp.path(store.path(), it.id).exists()) {
        match read_seal(&file.path(store.path())) {
            Ok((seal, _)) => {
                let leaf = StampBatch::leaf(&seal, &[]);
                ids.extend(leaf.is_some().then_some(file.id));
                leaves.extend(leaf);
            }
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            // One such file must not keep the others waiting.
            Err(error)
                if matches!(
                    error.kind(),
                    ErrorKind::InvalidData | ErrorKind::InvalidInput | ErrorKind::PermissionDenied
                ) =>
            {
                store.warn(format!("can't stamp the proof of {}: {error}", file.id));
            }
            Err(error) => return Err(error),
        }
    }
    if leaves.is_empty() {
        return Ok(false);
    }
    let batch = StampBatch::new(leaves);
    // An authority may charge for a reply that cannot be stored.
    store.check_disk()?;
    let (reply, timestamp) = tsa.stamp_blocking(batch.imprint()).map_err(io::Error::other)?;
    tsa.clock_warning(&timestamp).into_iter().for_each(|it| store.warn(it));
    let contents = batch.into_stamps(reply).map(|stamp| StampFile(vec![stamp]).to_bytes());
    store.attach(Attachment::Stamp, ids.into_iter().zip(contents)).map(|()| true)
}

/// Minimum time between two requests. Authorities charge for each, or limit them.
const INTERVAL: Duration = Duration::from_secs(60);
/// Time for which the first proof after a quiet minute waits for others.
const GATHER: Duration = Duration::from_secs(1);
/// The disk space of a stamp file whose reply has three certificates.
const STAMP_SPACE: u64 = 12 << 10;
const RETRY_MIN: Duration = Duration::from_secs(1);
/// The proofs of one request. Their leaves take about 50 MB.
const BATCH_MAX: usize = 1 << 16;
/// A larger batch takes long enough to compete with calls, so it runs at the lowest priority.
#[cfg(target_os = "linux")]
const YIELDS_ABOVE: usize = 256;
