//! The State reads that start a [`Watch`] and check its keys.

use std::pin::pin;
use std::time::{Duration, UNIX_EPOCH};

use cmtp_spec::{JournalMode, Opcode, Status};
use futures::TryStreamExt;

use crate::api::events::{Beginning, Events};
use crate::api::state::pages::listing;
use crate::api::state::{KeptRow, State, StateError, target};
use crate::api::watch::{Listed, Watch};
use crate::message::request::Request;

/// The current status of a key at the node.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Presence {
    Value,
    /// No value. `newest` is the last version that the node stores, or 0.
    Absent {
        newest: u64,
    },
    Erased,
    /// The caller may not read the key any more.
    Hidden,
}

impl State {
    /// Watches a key or an address, and all keys under it that the caller may read.
    ///
    /// The caller also needs read access to `0xE:0xS:KEY`.
    ///
    /// # Errors
    /// [`StateError`].
    pub async fn watch(&self, key: &str) -> Result<Watch, StateError> {
        self.start_watch(key, false).await
    }

    /// Like [`State::watch`], but [`Watch::next_update`] returns each value too. Small values
    /// arrive with their keys, and the others are read up to 64 at a time.
    ///
    /// # Errors
    /// [`StateError`].
    pub async fn watch_with_values(&self, key: &str) -> Result<Watch, StateError> {
        self.start_watch(key, true).await
    }

    async fn start_watch(&self, key: &str, with_values: bool) -> Result<Watch, StateError> {
        // The feed starts before the keys are read, so no change falls between the two.
        let changes = self.changes_from_now(key).await?.with_erasures();
        let changes = if with_values { changes.with_values() } else { changes };
        let mut listed = Vec::from_iter(self.own_row(key).await?);
        let fields = match with_values {
            // [EVT-10] A larger page would not carry more values.
            true => vec![("verb", "list".to_owned()), ("include", "values".to_owned())],
            false => listing("list"),
        };
        let mut pages = pin!(self.pages(key, fields));
        while let Some(rows) = pages.try_next().await? {
            listed.extend(
                rows.into_iter().map(|mut it| Listed { value: it.take_value(), row: it.kept }),
            );
        }
        Ok(Watch::new(self.clone(), key, changes, with_values).after(listed))
    }

    /// Makes a journalled read and subscribes to the changes after it.
    async fn changes_from_now(&self, key: &str) -> Result<Events, StateError> {
        let fields = [("verb", "list".to_owned()), ("limit", "1".to_owned())];
        let now =
            Request::new(target(Opcode::S, key)?).journal(JournalMode::WAL).text_fields(fields);
        let response = self.call(now).await?;
        // A peer's feed has the numbers of the peer's journal.
        let receipt = match response.replay().forwarding() {
            Some(forwarding) => forwarding.seal.map(|seal| seal.receipt),
            None => response.replay().message.seal.receipt.clone(),
        };
        let (channel, feed) =
            (self.channel.clone(), target(Opcode::E, &format!("{}:{key}", Opcode::S))?);
        Ok(match receipt.and_then(|it| Some((it.index()?, it.statement.time))) {
            Some((entry, time)) => Events::resume(
                channel,
                feed,
                entry,
                UNIX_EPOCH.checked_add(Duration::from_micros(time)),
            ),
            None => Events::new(channel, feed, Beginning::Event(0)),
        })
    }

    /// Reads the watched key itself, which a list does not include.
    async fn own_row(&self, key: &str) -> Result<Option<Listed>, StateError> {
        let kept = match key.contains(':') {
            true => self.get(key).await,
            false => Ok(None),
        };
        let kept = match kept {
            Err(StateError::Refused(response)) if response.status() == Status::ERASED => None,
            kept => kept?,
        };
        let Some(kept) = kept else { return Ok(None) };
        // Only the history says when the value expires.
        let row = self.newest_before(key, kept.version.saturating_add(1)).await?;
        Ok(row
            .filter(|row| row.version == kept.version)
            .map(|row| Listed { row, value: Some(kept.data) }))
    }

    pub(crate) async fn presence(&self, key: &str) -> Result<Presence, StateError> {
        match self.get(key).await {
            Ok(Some(_)) => Ok(Presence::Value),
            Ok(None) => {
                let newest = self.newest_before(key, u64::MAX).await?;
                Ok(Presence::Absent { newest: newest.map_or(0, |row| row.version) })
            }
            Err(StateError::Refused(it)) if it.status() == Status::ERASED => Ok(Presence::Erased),
            Err(StateError::Refused(it)) if it.status() == Status::FORBIDDEN => {
                Ok(Presence::Hidden)
            }
            Err(error) => Err(error),
        }
    }

    /// Returns the newest row of a key's history with a lower version than `version`.
    async fn newest_before(&self, key: &str, version: u64) -> Result<Option<KeptRow>, StateError> {
        let fields = vec![
            ("verb", "history".to_owned()),
            ("limit", "1".to_owned()),
            ("after", version.to_string()),
        ];
        match pin!(self.pages(key, fields)).try_next().await {
            Err(StateError::Refused(response)) if response.status() == Status::NOT_FOUND => {
                Ok(None)
            }
            page => Ok(page?.and_then(|mut rows| rows.pop()).map(|row| row.kept)),
        }
    }
}
