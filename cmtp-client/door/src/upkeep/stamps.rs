//! The timestamps of a door's proofs.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::thread;
use std::time::Duration;

use cmtp_base::text::format_duration;
use cmtp_client_core::evidence::{Tsa, TsaPriority, TsaQueue};
use cmtp_codec::stamp::{StampBatch, StampFile};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::proofs::reader::read_seal;
use crate::proofs::{Amender, Attachment, ProofFile};
use crate::upkeep::task::Task;

/// Stamps the proofs of a task until the door stops, with at least `gap` between two requests.
pub(super) async fn run(task: Task, tsa: Tsa, gap: Duration) {
    let gap = gap.min(GAP_MAX);
    let queue = TsaQueue::new(tsa);
    queue.set_gap(gap);
    // Only a longer pause, which the authority has asked for, gets a warning.
    let patience = INTERVAL + gap;
    let space =
        |directory: &Path, file: &ProofFile| (!has_stamp(directory, file)).then_some(STAMP_SPACE);
    task.backlog.push_older(task.existing("timestamp", space).await);
    let mut retry = RETRY_MIN;
    loop {
        if task.finishing.run_until_cancelled(task.backlog.wait()).await.is_some() {
            task.pause(GATHER).await;
        }
        let is_last = task.finishing.is_cancelled();
        let result = stamp_backlog(&task, &queue, patience).await;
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
async fn stamp_backlog(task: &Task, queue: &TsaQueue, patience: Duration) -> Result<bool, ()> {
    let mut has_asked = false;
    for _ in 0..task.backlog.len().div_ceil(BATCH_MAX) {
        let files = task.backlog.take(BATCH_MAX);
        match stamp(&task.store, queue, patience, files.clone()).await {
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

/// Stamps those of `files` that have no stamp with one request, and returns whether there were any.
async fn stamp(
    store: &Amender,
    queue: &TsaQueue,
    patience: Duration,
    files: Vec<ProofFile>,
) -> io::Result<bool> {
    let count = files.len();
    let Some((stamped, batch)) =
        on_own_thread(store, count, move |store| gather(store, &files)).await?
    else {
        return Ok(false);
    };
    let stamping = queue.stamp(batch.imprint(), TsaPriority::Normal, Instant::now() + patience);
    let (reply, timestamp) = stamping.await.map_err(io::Error::other)?;
    queue.tsa().clock_warning(&timestamp).into_iter().for_each(|it| store.warn(it));
    let attaching = on_own_thread(store, count, move |store| {
        let contents = batch.into_stamps(reply).map(|stamp| StampFile(vec![stamp]).to_bytes());
        let mut partial = Vec::new();
        let complete = stamped.into_iter().zip(contents).filter_map(|(file, content)| {
            if file.is_complete {
                return Some((file.id, content));
            }
            partial.push((file.id, content));
            None
        });
        store.attach(Attachment::Stamp, complete)?;
        match partial.is_empty() {
            true => Ok(()),
            false => store.attach(Attachment::PartialStamp, partial.into_iter()),
        }
    });
    attaching.await.map(|()| true)
}

/// Runs `work` for `count` proofs on a thread that neither the door's stop nor its calls wait for.
async fn on_own_thread<T: Send + 'static>(
    store: &Amender,
    count: usize,
    work: impl FnOnce(&Amender) -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let store = store.clone();
    let (sender, result) = oneshot::channel();
    thread::Builder::new().name("stamps".to_owned()).spawn(move || {
        if count > YIELDS_ABOVE {
            let _optional = cmtp_base::platform::lower_priority(19);
        }
        let _door_has_stopped = sender.send(work(&store));
    })?;
    result.await.map_err(io::Error::other)?
}

/// Returns those of `files` that have no stamp, and their batch, if there are any.
fn gather(
    store: &Amender,
    files: &[ProofFile],
) -> io::Result<Option<(Vec<ProofFile>, StampBatch)>> {
    let mut stamped = Vec::new();
    let mut leaves = Vec::new();
    for file in files.iter().filter(|it| !has_stamp(store.path(), it)) {
        match read_seal(store.path(), file) {
            Ok((seal, _)) if !file.is_complete && seal.keys.is_none() => {
                store.warn(format!(
                    "the partial proof of {} has no key list; run `cmtp stamp` for it",
                    file.id
                ));
            }
            Ok((seal, _)) => {
                let leaf = StampBatch::leaf(&seal, &[]);
                stamped.extend(leaf.is_some().then_some(*file));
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
        return Ok(None);
    }
    // An authority may charge for a reply that cannot be stored.
    store.check_disk()?;
    Ok(Some((stamped, StampBatch::new(leaves))))
}

fn has_stamp(directory: &Path, file: &ProofFile) -> bool {
    Attachment::stamp_of(file).path(directory, file.id).exists()
}

/// Minimum time between two rounds of timestamps. Authorities charge for each, or limit them.
const INTERVAL: Duration = Duration::from_secs(60);
/// Time for which the first proof after a quiet minute waits for others.
const GATHER: Duration = Duration::from_secs(1);
/// The disk space of a stamp file whose reply has three certificates.
const STAMP_SPACE: u64 = 12 << 10;
/// Keeps the sums of times in range.
const GAP_MAX: Duration = Duration::from_secs(365 * 24 * 3600);
const RETRY_MIN: Duration = Duration::from_secs(1);
/// The proofs of one request. Their leaves take about 50 MB.
const BATCH_MAX: usize = 1 << 16;
/// A larger batch takes long enough to compete with calls, so it runs at the lowest priority.
const YIELDS_ABOVE: usize = 256;
