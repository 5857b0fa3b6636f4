//! The updates that a watch has yet to report, and the reads of their values.

use std::collections::VecDeque;

use bytes::Bytes;
use cmtp_base::runtime::{self, AbortOnDropHandle};
use cmtp_spec::Status;

use crate::api::state::{State, StateError};
use crate::api::watch::{RemovalCause, Update, Watched};

/// A queue of updates. The values of the first ones are read concurrently.
#[derive(Debug)]
pub(super) struct Updates {
    state: State,
    queue: VecDeque<Queued>,
}

#[derive(Debug)]
struct Queued {
    update: Update,
    wanted: Option<WantedValue>,
    /// A task, so that it continues while the program handles an update, or cancels its wait.
    read: Option<AbortOnDropHandle<Result<Option<Bytes>, StateError>>>,
}

/// A value that has to be read before its update is reported.
#[derive(Clone, Copy, Debug)]
pub(super) struct WantedValue {
    /// In bytes.
    pub(super) size: u64,
    pub(super) has_ttl: bool,
}

impl Updates {
    pub(super) const fn new(state: State) -> Self {
        Self { state, queue: VecDeque::new() }
    }

    /// Returns whether the value of a further update could be read ahead.
    pub(super) fn has_room(&self) -> bool {
        self.queue.len() < READS_AHEAD
    }

    /// Returns whether the first update needs no read.
    pub(super) fn is_buffered(&self) -> bool {
        self.queue.front().is_some_and(|first| first.wanted.is_none())
    }

    pub(super) fn push(&mut self, update: Update, wanted: Option<WantedValue>) {
        self.queue.push_back(Queued { update, wanted, read: None });
    }

    /// Returns the first update once it has its value, or `None` if there is no update.
    ///
    /// This method is cancel safe. After an error, the update stays first.
    pub(super) async fn next(&mut self) -> Option<Result<Update, StateError>> {
        self.start_reads();
        let first = self.queue.front_mut()?;
        if let (Some(wanted), Some(read)) = (first.wanted, &mut first.read) {
            let joined = read.await;
            first.read = None;
            let value = match joined {
                Ok(value) => value,
                Err(_ended) => read_value(self.state.clone(), first.update.watched.clone()).await,
            };
            match value {
                Ok(Some(value)) => first.update.value = Some(value),
                Ok(None) if wanted.has_ttl => first.update.cause = Some(RemovalCause::Expired),
                Ok(None) => first.update.cause = Some(RemovalCause::Erased),
                Err(error) => {
                    // The other reads have met the same outage, which is reported once.
                    self.queue.iter_mut().take(READS_AHEAD).for_each(|it| it.read = None);
                    return Some(Err(error));
                }
            }
        }
        self.queue.pop_front().map(|first| Ok(first.update))
    }

    fn start_reads(&mut self) {
        let mut bytes = 0_u64;
        for (position, queued) in self.queue.iter_mut().take(READS_AHEAD).enumerate() {
            let Some(wanted) = queued.wanted else { continue };
            bytes = bytes.saturating_add(wanted.size);
            if position > 0 && bytes > BYTES_AHEAD {
                return;
            }
            if queued.read.is_none() {
                let read = read_value(self.state.clone(), queued.update.watched.clone());
                queued.read = Some(AbortOnDropHandle::new(runtime::spawn(read)));
            }
        }
    }
}

/// Returns the value that was put, or `None` if it is gone.
async fn read_value(state: State, watched: Watched) -> Result<Option<Bytes>, StateError> {
    let Watched::Put { key, version } = watched else { return Ok(None) };
    match state.get_version(&key, version).await {
        Err(StateError::Refused(response)) if response.status() == Status::ERASED => Ok(None),
        kept => Ok(kept?.map(|kept| kept.data)),
    }
}

/// Maximum number of values that are read at once. A dropped watch cancels them, so this stays below
/// `stream-resets-max`.
const READS_AHEAD: usize = 64;
/// Maximum total size of those values. A larger one is read alone.
const BYTES_AHEAD: u64 = 4 << 20;
