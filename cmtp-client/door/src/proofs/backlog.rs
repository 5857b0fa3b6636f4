//! The proofs that a background task has not handled yet.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;

use crate::proofs::file::ProofFile;

/// A queue of proofs, oldest first.
#[derive(Debug)]
pub(crate) struct Backlog {
    files: Mutex<VecDeque<ProofFile>>,
    /// The number of proofs that fit in the directory. Any older ones have been removed.
    max: usize,
    added: Notify,
}

impl Backlog {
    pub(super) fn new(max: usize) -> Self {
        Self { files: Mutex::default(), max, added: Notify::new() }
    }

    /// Returns an empty queue with the same limit.
    pub(crate) fn sibling(&self) -> Self {
        Self::new(self.max)
    }

    pub(crate) fn push(&self, file: ProofFile) {
        let mut files = self.files();
        if files.len() >= self.max {
            files.pop_front();
        }
        files.push_back(file);
        self.added.notify_one();
    }

    /// Adds proofs that are older than those in the queue.
    pub(crate) fn push_older(&self, older: Vec<ProofFile>) {
        let mut files = self.files();
        let room = self.max.saturating_sub(files.len());
        older.into_iter().rev().take(room).for_each(|file| files.push_front(file));
    }

    /// Takes up to `count` proofs.
    pub(crate) fn take(&self, count: usize) -> Vec<ProofFile> {
        let mut files = self.files();
        let count = count.min(files.len());
        files.drain(..count).collect()
    }

    /// Takes up to `count` proofs with the latest times, wherever they are in the queue.
    pub(crate) fn take_newest(&self, count: usize) -> Vec<ProofFile> {
        let mut files = self.files();
        let mut times: Vec<_> = files.iter().map(|it| it.time).collect();
        let at = times.len().saturating_sub(count);
        let since = (!times.is_empty()).then(|| *times.select_nth_unstable(at).1);
        let mut newest = Vec::new();
        files.retain(|file| {
            let is_taken = newest.len() < count && Some(file.time) >= since;
            newest.extend(is_taken.then_some(*file));
            !is_taken
        });
        newest
    }

    pub(crate) fn len(&self) -> usize {
        self.files().len()
    }

    /// Waits until there is a proof. Cancel safe.
    pub(crate) async fn wait(&self) {
        while self.len() == 0 {
            self.added.notified().await;
        }
    }

    fn files(&self) -> MutexGuard<'_, VecDeque<ProofFile>> {
        self.files.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
