//! Watches on State keys. See `cmtp-spec/spec/27-state.md` and `29-events.md`.

mod live_keys;

use std::collections::{HashMap, VecDeque};
use std::slice;
use std::time::Duration;

use bytes::Bytes;
use cmtp_base::clock;
use cmtp_base::runtime::{self, Instant, sleep_until};
use cmtp_spec::Status;
use futures::future::try_join_all;
use jiff::Timestamp;
use serde_json::Value;

use crate::api::events::{Event, Events, EventsError};
use crate::api::state::{KeptRow, Presence, State, StateError};
use crate::api::watch::live_keys::LiveKeys;

/// A watch on a key and the keys under it, from [`State::watch`](crate::State::watch).
///
/// It yields the existing keys, then [`Watched::CaughtUp`], then each change once and in order.
///
/// A key that is erased or reaches the end of its `ttl` is reported as [`Watched::Delete`], once
/// the node confirms that it is gone. If the node is restored from a backup, the watch fails with
/// [`EventsError::Diverged`]; start a new one.
///
/// ```no_run
/// # use cmtp_client_core as cmtp_client;
/// # async fn example(state: cmtp_client::State) -> Result<(), Box<dyn std::error::Error>> {
/// use cmtp_client::Watched;
///
/// let mut settings = state.watch("0x001:settings").await?;
/// while let Some(watched) = settings.next().await? {
///     if let Watched::Put { key, version } = watched {
///         println!("{key}: {:?}", state.get_version(&key, version).await?);
///     }
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Watch {
    state: State,
    /// The watched key or address.
    prefix: String,
    changes: Events,
    with_values: bool,
    ready: VecDeque<Update>,
    /// Versions of the initially listed keys. The feed starts before the list and may repeat them.
    listed: HashMap<String, u64>,
    live: LiveKeys,
    /// Whether an erasure notice has arrived since the keys were last listed.
    must_list: bool,
    /// Earliest time for the next round of checks.
    checks_resume: Instant,
}

/// An item from [`Watch::next`]. The enum is exhaustive, because a key either has a value or not.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Watched {
    /// A key has a value.
    Put {
        /// The key, such as `0x001:color`.
        key: String,
        /// The version of the value.
        version: u64,
    },
    /// A key was deleted or erased, or its `ttl` ended.
    Delete {
        /// The key, such as `0x001:color`.
        key: String,
        /// The version of the deletion. An erasure or expiry repeats the version of the last
        /// [`Watched::Put`].
        version: u64,
    },
    /// All existing keys were reported. Only changes follow.
    CaughtUp,
}

/// A [`Watched`] with its details.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Update {
    /// The change.
    pub watched: Watched,
    /// The value of a [`Watched::Put`], if the watch is from [`State::watch_with_values`] and the
    /// node still has it.
    pub value: Option<Bytes>,
    /// Set if a key was removed without a write, or the value of a [`Watched::Put`] was gone before
    /// it could be read.
    pub cause: Option<RemovalCause>,
}

/// The reason that a value is gone without a deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RemovalCause {
    /// The node's operator erased it.
    Erased,
    /// Its `ttl` ended.
    Expired,
}

/// A key that exists when a watch starts.
pub(crate) struct Listed {
    pub(crate) row: KeptRow,
    pub(crate) value: Option<Bytes>,
}

impl Watch {
    pub(crate) fn new(state: State, prefix: &str, changes: Events, with_values: bool) -> Self {
        let (ready, listed, live) = Default::default();
        Self {
            state,
            prefix: prefix.to_owned(),
            changes,
            with_values,
            ready,
            listed,
            live,
            must_list: false,
            checks_resume: Instant::now(),
        }
    }

    /// Queues the existing keys. They must have been read after the start of the change feed.
    pub(crate) fn after(mut self, listed: Vec<Listed>) -> Self {
        for Listed { row, value } in listed {
            let (key, version) = (key_of(&row.target), row.version);
            self.live.put(&key, version, row.expires.as_deref().and_then(micros));
            self.listed.insert(key.clone(), version);
            let value = value.filter(|_| self.with_values);
            self.ready.push_back(Update { value, ..Update::new(Watched::Put { key, version }) });
        }
        self.ready.push_back(Update::new(Watched::CaughtUp));
        self
    }

    /// Waits for the next item. Returns `None` if the feed has ended permanently.
    ///
    /// This method is cancel safe.
    ///
    /// # Errors
    /// [`EventsError`].
    pub async fn next(&mut self) -> Result<Option<Watched>, EventsError> {
        Ok(self.next_update().await?.map(|update| update.watched))
    }

    /// Like [`Watch::next`], with the value and the cause of a removal.
    ///
    /// # Errors
    /// [`EventsError`].
    pub async fn next_update(&mut self) -> Result<Option<Update>, EventsError> {
        while self.ready.is_empty() {
            // Changes that have arrived go first: they may renew a key, or bring further erasure
            // notices.
            let is_idle = !self.changes.is_at_hand();
            if is_idle && self.must_list {
                self.find_missing().await?;
                continue;
            }
            let check_at = self.live.next_check().filter(|_| is_idle);
            let checks_resume = self.checks_resume;
            let is_due = async move {
                sleep_until(checks_resume).await;
                wait_until(check_at).await;
            };
            tokio::select! {
                biased;
                () = is_due => self.check_due().await?,
                event = self.changes.next() => match event? {
                    Some(event) => self.apply(&event)?,
                    None => return Ok(None),
                },
            }
        }
        self.read_value().await?;
        Ok(self.ready.pop_front())
    }

    fn apply(&mut self, event: &Event) -> Result<(), EventsError> {
        if event.is_erased() {
            self.must_list |= !self.live.is_empty();
            return Ok(());
        }
        let json = event.json();
        let changes = json["changes"].as_array().map_or(slice::from_ref(json), Vec::as_slice);
        let applied = changes.iter().try_for_each(|change| self.apply_change(change));
        applied.ok_or_else(|| EventsError::Malformed("expected a State change".to_owned()))
    }

    fn apply_change(&mut self, change: &Value) -> Option<()> {
        let (key, version) = (key_of(change["changed"].as_str()?), change["version"].as_u64()?);
        if self.listed.get(&key).is_some_and(|listed| *listed >= version) {
            return Some(());
        }
        self.listed.remove(&key);
        let watched = if change["size"].is_null() {
            self.live.remove(&key);
            Watched::Delete { key, version }
        } else {
            self.live.put(&key, version, change["expires"].as_str().and_then(micros));
            Watched::Put { key, version }
        };
        self.ready.push_back(Update::new(watched));
        Some(())
    }

    /// [EVT-8] An erasure notice names no key, so the keys are listed again.
    async fn find_missing(&mut self) -> Result<(), StateError> {
        let rows = self.state.list(&self.prefix).await?;
        self.live.check_missing(&rows.iter().map(|row| key_of(&row.target)).collect());
        self.must_list = false;
        Ok(())
    }

    /// Queries the node for keys that may be gone. Only the node's clock decides whether a `ttl`
    /// has ended.
    async fn check_due(&mut self) -> Result<(), StateError> {
        let keys: Vec<_> = self.live.due(clock::now()).take(CONCURRENT_CHECKS).cloned().collect();
        let found = try_join_all(keys.iter().map(|key| self.state.presence(key))).await?;
        for (key, presence) in keys.into_iter().zip(found) {
            let Some(live) = self.live.get(&key) else { continue };
            let cause = match presence {
                Presence::Erased => Some(RemovalCause::Erased),
                // Without a `ttl`, retention removed the deletion before the feed could send it.
                Presence::Absent { newest } if newest <= live.version => {
                    live.expires.map(|_| RemovalCause::Expired)
                }
                // The node's clock is behind, or the feed is about to bring a later write.
                Presence::Value | Presence::Absent { .. } => {
                    let again = clock::now().saturating_add(clock::micros(RECHECK_DELAY));
                    self.live.check_at(&key, live.expires.map(|expires| expires.max(again)));
                    continue;
                }
                Presence::Hidden => {
                    self.live.remove(&key);
                    continue;
                }
            };
            self.live.remove(&key);
            let watched = Watched::Delete { key, version: live.version };
            self.ready.push_back(Update { cause, ..Update::new(watched) });
        }
        // These keys stay due until the feed brings their renewal, so the checks must leave time to
        // read it.
        if self.ready.is_empty() {
            self.checks_resume = Instant::now() + CHECK_PAUSE;
        }
        Ok(())
    }

    /// Reads the value of the next update, if it is wanted and missing.
    async fn read_value(&mut self) -> Result<(), StateError> {
        let update = self.ready.front_mut().filter(|it| self.with_values && it.value.is_none());
        let Some(Update { watched: Watched::Put { key, version }, value, cause }) = update else {
            return Ok(());
        };
        *value = match self.state.get_version(key, *version).await {
            Err(StateError::Refused(response)) if response.status() == Status::ERASED => None,
            kept => kept?.map(|kept| kept.data),
        };
        if value.is_none() {
            let has_ttl = self.live.get(key).is_some_and(|live| live.expires.is_some());
            *cause = Some(if has_ttl { RemovalCause::Expired } else { RemovalCause::Erased });
        }
        Ok(())
    }
}

impl Update {
    const fn new(watched: Watched) -> Self {
        Self { watched, value: None, cause: None }
    }
}

/// Waits until the wall clock reaches `time`, or forever if it is `None`. Polls, because the wall
/// clock can jump.
async fn wait_until(time: Option<u64>) {
    let Some(time) = time else { return std::future::pending().await };
    while let Some(left) = time.checked_sub(clock::now()) {
        runtime::sleep(Duration::from_micros(left).min(RECHECK_DELAY)).await;
    }
}

/// Parses an RFC 3339 time into microseconds since 1970.
fn micros(text: &str) -> Option<u64> {
    text.parse::<Timestamp>().ok()?.as_microsecond().try_into().ok()
}

/// Strips the opcode from a target.
fn key_of(target: &str) -> String {
    target.split_once(':').map_or(target, |(_, key)| key).to_owned()
}

/// Maximum number of keys that are checked concurrently.
const CONCURRENT_CHECKS: usize = 16;
/// Delay after a round of checks that found no key gone.
const CHECK_PAUSE: Duration = Duration::from_millis(50);
/// Delay before a key is checked again.
const RECHECK_DELAY: Duration = Duration::from_secs(1);
