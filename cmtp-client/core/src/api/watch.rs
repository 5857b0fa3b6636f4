//! Watches on State keys. See `cmtp-spec/spec/27-state.md` and `29-events.md`.

mod live_keys;
mod updates;

use std::collections::HashMap;
use std::slice;
use std::time::Duration;

use bytes::Bytes;
use cmtp_base::clock;
use cmtp_base::runtime::{self, Instant, sleep_until};
use futures::future::try_join_all;
use jiff::Timestamp;
use serde_json::Value;

use crate::api::events::{Event, Events, EventsError, data_of};
use crate::api::state::{KeptRow, Presence, State, StateError};
use crate::api::watch::live_keys::LiveKeys;
use crate::api::watch::updates::{Updates, WantedValue};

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
    updates: Updates,
    /// The end of the feed. It is reported after the updates that came before it.
    end: Option<Result<(), EventsError>>,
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
        let (listed, live) = Default::default();
        Self {
            updates: Updates::new(state.clone()),
            state,
            prefix: prefix.to_owned(),
            changes,
            with_values,
            end: None,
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
            let expires = row.expires.as_deref().and_then(micros);
            self.live.put(&key, version, expires);
            self.listed.insert(key.clone(), version);
            let value = value.filter(|_| self.with_values);
            let wanted = self.wanted(row.size, expires).filter(|_| value.is_none());
            self.updates
                .push(Update { value, ..Update::new(Watched::Put { key, version }) }, wanted);
        }
        self.updates.push(Update::new(Watched::CaughtUp), None);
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
        loop {
            if self.end.is_some() {
                return match self.updates.next().await {
                    Some(update) => Ok(Some(update?)),
                    None => self.end.take().transpose().map(|_| None),
                };
            }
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
            let has_room = self.updates.has_room();
            tokio::select! {
                biased;
                Some(update) = self.updates.next() => return Ok(Some(update?)),
                () = is_due => self.check_due().await?,
                event = self.changes.next(), if has_room => {
                    self.end = match event {
                        Ok(Some(event)) => self.apply(&event).err().map(Err),
                        ended => Some(ended.map(drop)),
                    };
                }
            }
        }
    }

    /// Returns whether the next item is already buffered.
    pub fn is_buffered(&self) -> bool {
        !self.must_list && self.updates.is_buffered()
    }

    /// Describes the value of a put, if this watch reports values.
    fn wanted(&self, size: Option<u64>, expires: Option<u64>) -> Option<WantedValue> {
        let wanted = WantedValue { size: size.unwrap_or_default(), has_ttl: expires.is_some() };
        self.with_values.then_some(wanted)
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
        if change["size"].is_null() {
            self.live.remove(&key);
            self.updates.push(Update::new(Watched::Delete { key, version }), None);
        } else {
            let expires = change["expires"].as_str().and_then(micros);
            self.live.put(&key, version, expires);
            let value = data_of(change).map(Bytes::from);
            let wanted = self.wanted(change["size"].as_u64(), expires).filter(|_| value.is_none());
            let update = Update { value, ..Update::new(Watched::Put { key, version }) };
            self.updates.push(update, wanted);
        }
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
        let mut is_any_gone = false;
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
            self.updates.push(Update { cause, ..Update::new(watched) }, None);
            is_any_gone = true;
        }
        // These keys stay due until the feed brings their renewal, so the checks must leave time to
        // read it.
        if !is_any_gone {
            self.checks_resume = Instant::now() + CHECK_PAUSE;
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
