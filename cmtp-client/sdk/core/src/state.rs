//! State, the node's key-value store.

use cmtp_client::{Change, Kept, KeptRow, State, StateError, Update};

use crate::error::Error;
use crate::feed::Feed;
use crate::node::Node;
use crate::outage::should_retry;

/// The existing keys under a prefix with their values, and then each change.
#[derive(Clone, Debug)]
pub struct Watch {
    node: Node,
    key: String,
    /// The reader is `None` until the watch has started.
    feed: Feed<Option<cmtp_client::Watch>>,
}

/// These fail like [`Node::call`].
impl Node {
    /// Returns the value of `key`, or `None` if it has none. `version` selects an earlier one.
    pub async fn get(&self, key: &str, version: Option<u64>) -> Result<Option<Kept>, Error> {
        let state = self.state()?;
        let result = match version {
            Some(version) => state.get_version(key, version).await,
            None => state.get(key).await,
        };
        self.state_result(result, false)
    }

    /// Writes or removes `key`, and returns its new version.
    pub async fn write(&self, key: &str, change: Change) -> Result<u64, Error> {
        self.state_result(self.state()?.write(key, change).await, true)
    }

    /// Applies changes to keys under `prefix` atomically, and returns their new versions.
    pub async fn write_all(
        &self,
        prefix: &str,
        changes: Vec<(String, Change)>,
    ) -> Result<Vec<u64>, Error> {
        let start = format!("{prefix}:");
        if let Some(rest) = changes.iter().find_map(|(key, _)| key.strip_prefix(&start)) {
            return Err(Error::usage(format!(
                "the key {start}{rest} repeats the prefix; keys in a batch are relative to it, so \
                 pass {rest:?}"
            )));
        }
        self.state_result(self.state()?.write_all(prefix, changes).await, true)
    }

    /// Lists the keys under `prefix`.
    pub async fn list(&self, prefix: &str) -> Result<Vec<KeptRow>, Error> {
        self.state_result(self.state()?.list(prefix).await, false)
    }

    /// Lists the versions of `key`, newest first.
    pub async fn history(&self, key: &str) -> Result<Vec<KeptRow>, Error> {
        self.state_result(self.state()?.history(key).await, false)
    }

    /// Creates a watch on `key` and the keys under it. It starts on first use, and then resumes
    /// after any outage.
    pub fn watch(&self, key: &str) -> Watch {
        let feed = Feed::new(None, &self.shared.closed);
        Watch { node: self.clone(), key: key.to_owned(), feed }
    }

    fn state(&self) -> Result<State, Error> {
        self.check_open()?;
        Ok(State::new(self.channel()?.clone()))
    }

    fn state_result<T>(&self, result: Result<T, StateError>, is_write: bool) -> Result<T, Error> {
        result.map_err(|error| self.explained(Error::of_state(error, is_write)))
    }
}

impl Watch {
    /// Waits until the existing keys have been read.
    ///
    /// # Errors
    /// Those of a read.
    pub async fn ready(&self) -> Result<(), Error> {
        self.node.check_open()?;
        let started = self.feed.read(|mut turn| async move {
            let Some(watch) = turn.reader() else { return Ok(None) };
            self.started(watch).await.map(|_watch| Some(()))
        });
        started.await.map(drop)
    }

    /// Returns the next update, or `None` once the watch is closed. This method is cancel safe.
    ///
    /// # Errors
    /// Those of a read. An error closes the watch.
    pub async fn next(&self) -> Result<Option<Update>, Error> {
        let update = self.feed.read(|mut turn| async move {
            let Some(watch) = turn.reader() else { return Ok(None) };
            let watch = self.started(watch).await?;
            loop {
                let error = match watch.next_update().await {
                    Ok(update) => return Ok(update),
                    Err(error) => error,
                };
                if !should_retry(&error).await {
                    return Err(self.node.explained(error.into()));
                }
            }
        });
        self.node.checked_end(update.await?)
    }

    /// Returns the next update if it is already buffered. This sends nothing.
    ///
    /// # Errors
    /// As [`Watch::next`].
    pub fn next_buffered(&self) -> Result<Option<Update>, Error> {
        self.feed.take_buffered(
            |it| it.as_ref().is_some_and(cmtp_client::Watch::is_buffered),
            self.next(),
        )
    }

    /// Ends the watch.
    pub fn close(&self) {
        self.feed.close();
    }

    async fn started<'a>(
        &self,
        watch: &'a mut Option<cmtp_client::Watch>,
    ) -> Result<&'a mut cmtp_client::Watch, Error> {
        let started = match watch.take() {
            Some(started) => started,
            None => {
                let state = self.node.state()?;
                self.node.state_result(state.watch_with_values(&self.key).await, false)?
            }
        };
        Ok(watch.insert(started))
    }
}
