//! A client for State, the node's versioned key-value store. See `cmtp-spec/spec/27-state.md`.

mod pages;
mod watching;

use std::time::Duration;

use bytes::Bytes;
use cmtp_codec::{Field, Fqmn, FqmnError};
use cmtp_spec::{FieldIndex, Opcode, Status, binding};
use data_encoding::BASE64;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

pub(crate) use crate::api::state::watching::Presence;
use crate::connection::channel::{Channel, ChannelError};
use crate::message::request::{PrepareError, Request};
use crate::message::response::Answer;

/// A client for a node's key-value store.
///
/// A key is an address followed by segments, such as `0x001:color`.
///
/// ```no_run
/// # use cmtp_client_core as cmtp_client;
/// # async fn example(channel: cmtp_client::Channel) -> Result<(), Box<dyn std::error::Error>> {
/// use cmtp_client::{Change, State};
///
/// let state = State::new(channel);
/// let stock = state.get("0x001:stock:tea").await?.ok_or("no stock record")?;
/// let left: u32 = std::str::from_utf8(&stock.data)?.parse()?;
/// // Write both keys atomically, and only if the stock has not changed.
/// let changes = [
///     ("stock:tea", Change::put((left - 1).to_string()).if_version(stock.version)),
///     ("order:17", Change::put("tea").if_absent()),
/// ];
/// state.write_all("0x001", changes).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct State {
    channel: Channel,
}

/// A stored value.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Kept {
    /// The value.
    pub data: Bytes,
    /// The media type, if the writer set one.
    pub content_type: Option<String>,
    /// The version of the key.
    pub version: u64,
}

/// A put or removal of one key, with an optional condition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// `None` removes the key.
    data: Option<Bytes>,
    content_type: Option<String>,
    ttl: Option<u64>,
    expected: Option<u64>,
}

/// One version of a key, from [`State::list`] or [`State::history`].
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[non_exhaustive]
pub struct KeptRow {
    /// The key as a target: `0xS:0x001:color`.
    pub target: String,
    /// The version.
    pub version: u64,
    /// The time of the write, in RFC 3339.
    pub time: Option<String>,
    /// The size of the value in bytes, or `None` if the key was removed.
    pub size: Option<u64>,
    /// The time at which the value expires, if it has a TTL.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires: Option<String>,
}

/// An error from a [`State`] operation.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StateError {
    /// The key is invalid.
    #[error("invalid key {0:?}: {1}; expected a key such as 0x001:color")]
    Key(String, FqmnError),
    /// The node is unreachable, or its response failed verification.
    #[error(transparent)]
    Channel(#[from] ChannelError),
    /// The node rejected the request. The status is 412 if a condition failed.
    #[error("{}", .0.detail().unwrap_or("the node rejected the request"))]
    Refused(Box<Answer>),
    /// The response is malformed.
    #[error("malformed response: {0}")]
    Malformed(String),
}

/// The response body of a batch write.
#[derive(Deserialize)]
struct BatchResponse {
    keys: Vec<WrittenKey>,
}

#[derive(Deserialize)]
struct WrittenKey {
    version: u64,
}

impl State {
    /// Creates a client for the State of the node at `channel`.
    pub const fn new(channel: Channel) -> Self {
        Self { channel }
    }

    /// Returns the value of `key`, or `None` if it has none.
    ///
    /// # Errors
    /// [`StateError`].
    pub async fn get(&self, key: &str) -> Result<Option<Kept>, StateError> {
        self.read(key, None).await
    }

    /// Returns the value of `key` at `version`, or `None` if the node does not have it.
    ///
    /// # Errors
    /// [`StateError`].
    pub async fn get_version(&self, key: &str, version: u64) -> Result<Option<Kept>, StateError> {
        self.read(key, Some(version)).await
    }

    async fn read(&self, key: &str, version: Option<u64>) -> Result<Option<Kept>, StateError> {
        let version = version.map(|version| ("version", version.to_string()));
        let request = Request::new(target(Opcode::S, key)?).text_fields(version);
        let response = match self.call(request).await {
            Err(StateError::Refused(response)) if response.status() == Status::NOT_FOUND => {
                return Ok(None);
            }
            response => response?,
        };
        let is_type = |field: &&Field| field.name.index() == Some(FieldIndex::CONTENT_TYPE);
        let content_type = response.fields().find(is_type);
        let text = |field: &Field| String::from_utf8_lossy(&field.value).into_owned();
        Ok(Some(Kept {
            content_type: content_type.map(text),
            version: version_of(&response)?,
            data: response.body().unwrap_or_default(),
        }))
    }

    /// Writes or removes `key` and returns its new version.
    ///
    /// # Errors
    /// [`StateError`].
    pub async fn write(&self, key: &str, change: Change) -> Result<u64, StateError> {
        let request = write_request(key)?.and_then(|request| change.request(request));
        version_of(&self.call(request).await?)
    }

    /// Applies all changes atomically and returns the new versions in the same order.
    ///
    /// Each key is relative to the prefix `above`.
    ///
    /// # Errors
    /// [`StateError`].
    pub async fn write_all(
        &self,
        above: &str,
        changes: impl IntoIterator<Item = (impl AsRef<str>, Change)>,
    ) -> Result<Vec<u64>, StateError> {
        let items = changes.into_iter().map(|(key, change)| change.item(key.as_ref()));
        let body = Value::from_iter(items).to_string();
        let fields =
            [("verb", "batch".to_owned()), ("content-type", "application/json".to_owned())];
        let request =
            write_request(above)?.and_then(|request| request.body(body).text_fields(fields));
        let BatchResponse { keys } = read(&self.call(request).await?)?;
        Ok(keys.into_iter().map(|WrittenKey { version }| version).collect())
    }

    /// Lists the keys under an address or under another key.
    ///
    /// # Errors
    /// [`StateError`].
    pub async fn list(&self, above: &str) -> Result<Vec<KeptRow>, StateError> {
        self.rows(above, "list").await
    }

    /// Lists the versions of `key`, newest first.
    ///
    /// # Errors
    /// [`StateError`].
    pub async fn history(&self, key: &str) -> Result<Vec<KeptRow>, StateError> {
        self.rows(key, "history").await
    }

    async fn call(&self, request: Result<Request, PrepareError>) -> Result<Answer, StateError> {
        let response = self.channel.call(request.map_err(ChannelError::Prepare)?).await?;
        if response.refused_at().is_some() {
            Err(StateError::Refused(Box::new(response)))
        } else {
            Ok(response)
        }
    }
}

impl Change {
    /// Stores a value.
    pub fn put(data: impl Into<Bytes>) -> Self {
        Self { data: Some(data.into()), ..Self::remove() }
    }

    /// Removes the value. Earlier versions stay readable.
    pub const fn remove() -> Self {
        Self { data: None, content_type: None, ttl: None, expected: None }
    }

    /// Sets the media type, such as `image/png`.
    #[must_use]
    pub fn content_type(self, name: impl Into<String>) -> Self {
        Self { content_type: Some(name.into()), ..self }
    }

    /// Sets a TTL. It is rounded down to whole seconds, with a minimum of one second.
    #[must_use]
    pub fn expires_after(self, time: Duration) -> Self {
        Self { ttl: Some(time.as_secs().max(1)), ..self }
    }

    /// Applies the change only if the key has this version.
    #[must_use]
    pub fn if_version(self, version: u64) -> Self {
        Self { expected: Some(version), ..self }
    }

    /// Applies the change only if the key has no value.
    #[must_use]
    pub fn if_absent(self) -> Self {
        self.if_version(0)
    }

    fn request(self, request: Request) -> Result<Request, PrepareError> {
        let Self { data, content_type, ttl, expected } = self;
        let ttl = ttl.map(|ttl| ("ttl", ttl.to_string()));
        let content_type = content_type.map(|name| ("content-type", name));
        let mut request = request.text_fields(ttl.into_iter().chain(content_type))?;
        if let Some(version) = expected {
            request = request.field(Field::number(FieldIndex::IF_STATE_VERSION, version));
        }
        if let Some(data) = data {
            request = request.body(data);
        }
        Ok(request)
    }

    /// Encodes the change as an item of a batch.
    fn item(self, key: &str) -> Value {
        let Self { data, content_type, ttl, expected } = self;
        let mut item = json!({ "key": key });
        match data.as_deref().map(|data| (data, std::str::from_utf8(data))) {
            None => item["delete"] = json!(true),
            Some((_, Ok(text))) => item["value"] = json!(text),
            Some((data, Err(_no_text))) => item["base64"] = json!(BASE64.encode(data)),
        }
        for (name, number) in [("ttl", ttl), ("if_state_version", expected)] {
            if let Some(number) = number {
                item[name] = json!(number);
            }
        }
        if let Some(name) = content_type {
            item["content_type"] = json!(name);
        }
        item
    }
}

fn target(opcode: Opcode, key: &str) -> Result<Fqmn, StateError> {
    let target = Fqmn::parse_target(&format!("{opcode}:{key}"));
    target.map_err(|error| StateError::Key(key.to_owned(), error))
}

/// [STT-11] Builds a write that is marked for State, so that it is not routed to a service.
fn write_request(key: &str) -> Result<Result<Request, PrepareError>, StateError> {
    let mark = [(binding::EXPECTED_SERVICE, "state".to_owned())];
    Ok(Request::new(target(Opcode::SW, key)?).text_fields(mark))
}

fn version_of(response: &Answer) -> Result<u64, StateError> {
    let version = response.number(FieldIndex::STATE_VERSION);
    version.ok_or_else(|| {
        StateError::Malformed("no version, so it came from a service instead of State".to_owned())
    })
}

fn read<T: DeserializeOwned>(response: &Answer) -> Result<T, StateError> {
    let read = serde_json::from_slice(&response.body().unwrap_or_default());
    read.map_err(|error| StateError::Malformed(error.to_string()))
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn encodes_changes_as_batch_items() {
        for (change, item) in [
            (Change::put("blue"), r#"{"key":"a","value":"blue"}"#),
            (Change::put(vec![255]), r#"{"base64":"/w==","key":"a"}"#),
            (Change::remove().if_version(2), r#"{"delete":true,"if_state_version":2,"key":"a"}"#),
            (
                Change::put("").if_absent().expires_after(Duration::ZERO).content_type("a/b"),
                r#"{"content_type":"a/b","if_state_version":0,"key":"a","ttl":1,"value":""}"#,
            ),
        ] {
            assert_eq!(change.item("a"), serde_json::from_str::<Value>(item).unwrap());
        }
    }
}
