//! The thread that writes small proofs in batches.

use std::io;
use std::iter;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::sync::oneshot;
use uuid::Uuid;

use crate::proofs::amend::remove_abandoned;
use crate::proofs::directory::Directory;
use crate::proofs::file::{Owner, ProofFile};
use crate::proofs::log::Log;

/// A handle to the thread. Dropping it waits until the thread has synced its files.
#[derive(Debug)]
pub(super) struct Writer(Option<(mpsc::Sender<Job>, JoinHandle<()>)>);

struct Job {
    id: Uuid,
    owner: Owner,
    proof: Bytes,
    is_stored: oneshot::Sender<bool>,
}

/// The state of the thread.
struct Worker {
    directory: Arc<Directory>,
    /// `None` until the next write, after the previous log was retired.
    log: Option<Log>,
    /// The thread that retires the previous log.
    retiring: Option<JoinHandle<()>>,
    last_scan: Instant,
}

impl Writer {
    /// Recovers the directory, checks that it is writable, and starts the thread.
    pub(super) fn start(directory: Arc<Directory>) -> io::Result<Self> {
        Log::recover(&directory)?;
        remove_abandoned(directory.path())?;
        directory.scan()?;
        let log = Some(Log::create(&directory)?);
        let worker = Worker { directory, log, retiring: None, last_scan: Instant::now() };
        let (sender, jobs) = mpsc::channel();
        let thread =
            thread::Builder::new().name("proofs".to_owned()).spawn(move || worker.run(&jobs))?;
        Ok(Self(Some((sender, thread))))
    }

    /// Stores a proof durably, and returns whether that succeeded.
    pub(super) async fn write(&self, id: Uuid, owner: Owner, proof: Bytes) -> bool {
        let (is_stored, result) = oneshot::channel();
        let job = Job { id, owner, proof, is_stored };
        self.0.as_ref().is_some_and(|(jobs, _)| jobs.send(job).is_ok()) && result.await == Ok(true)
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        if let Some((jobs, thread)) = self.0.take() {
            drop(jobs);
            // After a panic the log stays, and the next door recovers it.
            let _panicked = thread.join();
        }
    }
}

impl Worker {
    fn run(mut self, jobs: &mpsc::Receiver<Job>) {
        let mut expired = Instant::now();
        loop {
            match jobs.recv_timeout(TICK) {
                Ok(first) => self.write(iter::once(first).chain(jobs.try_iter()).collect()),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }
            if expired.elapsed() >= TICK {
                self.directory.expire();
                expired = Instant::now();
            }
            let is_idle = self.retiring.as_ref().is_none_or(JoinHandle::is_finished);
            if is_idle && self.log.as_ref().is_some_and(Log::is_due) {
                self.retire_log();
            }
            if self.last_scan.elapsed() >= SCAN_INTERVAL {
                self.scan_in_background();
            }
        }
        self.retire_log();
        self.await_retiring();
    }

    /// Writes a batch with one sync, and reports the results.
    fn write(&mut self, jobs: Vec<Job>) {
        let files = jobs
            .iter()
            .map(|job| ProofFile::new(job.id, job.proof.len() as u64, true).owned_by(job.owner));
        let files: Vec<_> = files.collect();
        let mut results: Vec<_> = files.iter().map(|file| self.directory.reserve(file)).collect();
        if let Err(error) = self.write_reserved(&jobs, &files, &mut results) {
            // The log may end in a torn record, which would hide those after it.
            self.retire_log();
            results.fill_with(|| Err(io::Error::new(error.kind(), error.to_string())));
        }
        for ((job, file), result) in jobs.into_iter().zip(files).zip(results) {
            match &result {
                Ok(()) => self.directory.close(file),
                Err(error) => self.directory.discard(&file, error),
            }
            // The client may have left.
            let _left = job.is_stored.send(result.is_ok());
        }
    }

    /// Writes the proofs whose result is `Ok`, and updates the results. An error concerns all.
    fn write_reserved(
        &mut self,
        jobs: &[Job],
        files: &[ProofFile],
        results: &mut [io::Result<()>],
    ) -> io::Result<()> {
        let log = match &mut self.log {
            Some(log) => log,
            none => none.insert(Log::create(&self.directory)?),
        };
        // The log comes first, so that it repairs a file that a crash leaves half written.
        let reserved = jobs.iter().zip(&*results).filter(|(_, result)| result.is_ok());
        log.append(reserved.map(|(job, _)| (job.id, &job.proof[..])))?;
        log.sync()?;
        for ((job, file), result) in
            jobs.iter().zip(files).zip(results).filter(|(_, it)| it.is_ok())
        {
            *result = file.write(self.directory.path(), &job.proof);
        }
        Ok(())
    }

    /// Retires the current log on another thread, because syncing its files can take seconds.
    fn retire_log(&mut self) {
        let Some(log) = self.log.take() else { return };
        self.await_retiring();
        let directory = Arc::clone(&self.directory);
        let retire = move || {
            if let Err(error) = log.retire(&directory) {
                directory.warn(|| {
                    format!("can't sync the proofs; the next start repairs them: {error}")
                });
            }
        };
        // Without a thread the log stays, and is recovered later.
        self.retiring = thread::Builder::new().spawn(retire).ok();
    }

    fn await_retiring(&mut self) {
        if let Some(thread) = self.retiring.take() {
            // After a panic the log stays, and is recovered later.
            let _panicked = thread.join();
        }
    }

    /// Counts the files that other doors have added to the directory.
    fn scan_in_background(&mut self) {
        self.last_scan = Instant::now();
        let directory = Arc::clone(&self.directory);
        // Listing a full directory takes a moment, during which proofs are still written.
        let scan = move || {
            if let Err(error) = directory.scan()
                && error.kind() != io::ErrorKind::NotFound
            {
                directory.warn(|| format!("can't read the directory: {error}"));
            }
        };
        // Without a thread, the next interval tries again.
        let _detached = thread::Builder::new().spawn(scan);
    }
}

/// Interval at which the writer removes expired proofs.
const TICK: Duration = Duration::from_secs(1);
const SCAN_INTERVAL: Duration = Duration::from_secs(60);
