//! A request for a reload, which is a temporary file in the data directory.
//!
//! The command creates the file, with room for the report, and keeps it open. The node locks it, removes
//! its name, reloads, writes the report and closes it. A signal has no response, and a cluster member would
//! pass a QUIC request on to its leader. The file needs only access to the directory, and nothing remains
//! of it.
//!
//! A request of another kind names a policy file that a command has written. It gets no report.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::{FileExt, MetadataExt, fchown};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use cmtp_base::files::TEMP_PREFIX;
use cmtp_base::platform::watch_renames;
use cmtp_server_core::config::JOURNAL;
use cmtp_server_store::journal::is_in_use;
use rustix::fs::{Mode, OFlags};
use tempfile::{Builder, TempPath};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::reload::Report;

/// The requests to the node of one data directory.
pub(crate) struct Requests(UnboundedReceiver<Request>);

/// A request whose command waits for the report.
pub(crate) struct Request {
    file: File,
    /// Set if the node must load only this policy file.
    pub(crate) policy_file: Option<String>,
}

/// Requests a reload of the node on `data`, and waits for its report.
pub(super) fn send(data: &Path) -> anyhow::Result<Report> {
    let place = data.display();
    let (mut file, path) = create(data, Builder::new().prefix(PREFIX))
        .with_context(|| format!("nothing was reloaded; {FALLBACK}; can't write to {place}"))?;
    let started = Instant::now();
    while path.exists() || file.try_lock().is_err() {
        ensure!(is_in_use(&data.join(JOURNAL))?, "the node on {place} stopped before it reloaded");
        // Only one side can remove the name, so the node cannot accept the request afterwards.
        if started.elapsed() > ACCEPT_TIMEOUT && fs::remove_file(&path).is_ok() {
            bail!(
                "nothing was reloaded, because the node on {place} did not accept the request within {} s. \
                 If it has not restarted since an upgrade, restart it or {FALLBACK}. Otherwise, check its log",
                ACCEPT_TIMEOUT.as_secs()
            );
        }
        ensure!(
            started.elapsed() < TIMEOUT,
            "the node on {place} has not finished its reload within {} s; check its log for the result",
            TIMEOUT.as_secs()
        );
        std::thread::sleep(REPORT_INTERVAL);
    }
    let mut report = Vec::new();
    file.read_to_end(&mut report)?;
    serde_json::from_slice(&report).ok().with_context(|| {
        format!("the node on {place} sent no report, but may have reloaded; check its log")
    })
}

/// Tells the node on `data` that a policy file is complete. Dropping the result withdraws the request.
pub(crate) fn announce_policy(data: &Path, file: &str) -> io::Result<TempPath> {
    let suffix = format!("-{file}");
    Ok(create(data, Builder::new().prefix(POLICY_PREFIX).suffix(&suffix))?.1)
}

/// Creates a request with a name from `name`. The node sees it only when it is complete.
fn create(data: &Path, name: &Builder<'_, '_>) -> io::Result<(File, TempPath)> {
    let (file, draft) = Builder::new().prefix(TEMP_PREFIX).tempfile_in(data)?.into_parts();
    // A full disk must stop the command before the reload, and not after it. JSON may end with spaces.
    file.write_all_at(&[b' '; REPORT_ROOM], 0)?;
    // The data directory may belong to root, and be open to the node through its group.
    let node = fs::metadata(data.join(JOURNAL))?.uid();
    if file.metadata()?.uid() != node {
        // Without the right to do so, the node may still be able to open the file.
        let _not_permitted = fchown(&file, Some(node), None);
    }
    let request = name.make_in(data, |path| fs::rename(&draft, path))?;
    Ok((file, request.into_temp_path()))
}

impl Requests {
    /// Accepts requests until this is dropped, also while the node works on an earlier one.
    pub(crate) fn listen(data: &Path) -> Self {
        let (sender, receiver) = mpsc::unbounded_channel();
        tokio::spawn(accept_all(data.to_owned(), sender));
        Self(receiver)
    }

    /// Waits for the next request. Cancelling this loses none.
    pub(crate) async fn next(&mut self) -> Request {
        match self.0.recv().await {
            Some(request) => request,
            None => std::future::pending().await,
        }
    }
}

async fn accept_all(data: PathBuf, sender: UnboundedSender<Request>) {
    let mut logged = BTreeSet::new();
    // Without it, or for a rename on another machine, the next poll finds the request.
    let renames = watch_renames(&data).and_then(register).ok();
    loop {
        let data = data.clone();
        let waiting = spawn_blocking(move || list(&data)).await.unwrap_or_default();
        if sender.is_closed() {
            return;
        }
        logged.retain(|path| waiting.contains(path));
        for path in waiting {
            match Request::accept(&path) {
                Ok(request) => drop(sender.send(request)),
                // The command has given up.
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => {
                    if logged.insert(path.clone()) {
                        tracing::warn!(%error, file = %path.display(), "can't accept a request of `cmtpd reload`");
                    }
                }
            }
        }
        let _or_polls = timeout(REQUEST_INTERVAL, next_rename(renames.as_ref())).await;
    }
}

#[expect(
    deprecated,
    reason = "it is sound for a `File`, which owns its descriptor, and its successor is `unsafe`"
)]
fn register(renames: File) -> io::Result<AsyncFd<File>> {
    AsyncFd::with_interest(renames, Interest::READABLE)
}

/// Waits for a rename, or forever if there is no way to notice one.
async fn next_rename(renames: Option<&AsyncFd<File>>) {
    let read = |mut events: &File| events.read(&mut [0; EVENT_BYTES]);
    match renames {
        Some(renames) if renames.async_io(Interest::READABLE, read).await.is_ok() => {}
        _ => std::future::pending().await,
    }
}

impl Request {
    fn accept(path: &Path) -> io::Result<Self> {
        let flags = OFlags::WRONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let file = File::from(rustix::fs::open(path, flags, Mode::empty())?);
        file.try_lock()?;
        fs::remove_file(path)?;
        let name = path.file_name().and_then(OsStr::to_str).unwrap_or_default();
        let parts =
            name.strip_prefix(POLICY_PREFIX).map(|it| it.split_once('-').unwrap_or_default());
        Ok(Self { file, policy_file: parts.map(|(_random, file)| file.to_owned()) })
    }

    pub(crate) fn respond(mut self, report: &Report) {
        let json = serde_json::to_vec(report).map_err(io::Error::from);
        if let Err(error) = json.and_then(|json| self.file.write_all(&json)) {
            tracing::warn!(%error, "can't send the report to `cmtpd reload`");
        }
    }
}

fn list(data: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(data).into_iter().flatten().flatten();
    let requests = entries.filter(|entry| {
        let name = entry.file_name();
        [PREFIX, POLICY_PREFIX].iter().any(|it| name.as_encoded_bytes().starts_with(it.as_bytes()))
    });
    requests.map(|entry| entry.path()).collect()
}

/// It starts like all temporary files, which a backup leaves out.
const PREFIX: &str = ".cmtp-reload-";
const POLICY_PREFIX: &str = ".cmtp-policy-";
const FALLBACK: &str = "send SIGHUP to reload without a report";
const REQUEST_INTERVAL: Duration = Duration::from_millis(250);
const REPORT_INTERVAL: Duration = Duration::from_millis(10);
/// Room for several events, whatever the length of their names.
const EVENT_BYTES: usize = 4096;
/// A report has a few sentences.
const REPORT_ROOM: usize = 8 << 10;
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(10);
/// A reload takes a moment, but waits for the journal's disk.
const TIMEOUT: Duration = Duration::from_secs(60);

#[cfg(all(test, target_os = "linux"))]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_request_wakes_the_node_without_a_poll() {
        let data = tempfile::tempdir().unwrap();
        fs::create_dir(data.path().join(JOURNAL)).unwrap();
        // A test of the fallbacks has only the poll.
        let Ok(renames) = watch_renames(data.path()) else { return };
        let renames = register(renames).unwrap();
        let _request = create(data.path(), Builder::new().prefix(PREFIX)).unwrap();
        timeout(TIMEOUT, next_rename(Some(&renames))).await.unwrap();
    }
}
