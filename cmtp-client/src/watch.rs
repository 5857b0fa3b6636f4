//! What a node keeps below a key, and then each change of it. `cmtp-spec/spec/27-state.md`, `29-events.md`.

use std::collections::{HashMap, VecDeque};
use std::slice;

use serde_json::Value;

use crate::events::{Events, EventsError};

/// The keys that are there, a mark, and from then on each change, once and in its order: [`State::watch`](crate::State::watch).
///
/// ```no_run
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
    ready: VecDeque<Watched>,
    /// Versions of the keys that were there: changes begin before they were listed.
    listed: HashMap<String, u64>,
    changes: Events,
}

/// What a watch tells. Closed: a key has a value or none. That a value's `ttl` ends is no change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Watched {
    /// A key has a value.
    Put {
        /// Such as `0x001:color`.
        key: String,
        /// The value's.
        version: u64,
    },
    /// A key was removed.
    Delete {
        /// Such as `0x001:color`.
        key: String,
        /// The removal's.
        version: u64,
    },
    /// All keys were told that were there; changes follow.
    CaughtUp,
}

impl Watch {
    /// `changes` begin before these keys and versions were read.
    pub(crate) fn new(listed: Vec<(String, u64)>, changes: Events) -> Self {
        let there = listed.iter().cloned().map(|(key, version)| Watched::Put { key, version });
        let ready = there.chain([Watched::CaughtUp]).collect();
        Self { ready, listed: listed.into_iter().collect(), changes }
    }

    /// Waits for what comes next; `None` where the node has no more, ever. May be dropped and called again.
    ///
    /// # Errors
    /// [`EventsError`].
    pub async fn next(&mut self) -> Result<Option<Watched>, EventsError> {
        while self.ready.is_empty() {
            let Some(event) = self.changes.next().await? else { break };
            let event = event.json();
            for change in event["changes"].as_array().map_or(slice::from_ref(event), Vec::as_slice)
            {
                self.take(change)
                    .ok_or_else(|| EventsError::Malformed("no change of State".to_owned()))?;
            }
        }
        Ok(self.ready.pop_front())
    }

    fn take(&mut self, change: &Value) -> Option<()> {
        let (key, version) = (key_of(change["changed"].as_str()?), change["version"].as_u64()?);
        if self.listed.get(&key).is_none_or(|listed| *listed < version) {
            self.listed.remove(&key);
            self.ready.push_back(match change["size"] {
                Value::Null => Watched::Delete { key, version },
                _ => Watched::Put { key, version },
            });
        }
        Some(())
    }
}

/// What stands behind a target's opcode.
pub(crate) fn key_of(target: &str) -> String {
    target.split_once(':').map_or(target, |(_, key)| key).to_owned()
}
