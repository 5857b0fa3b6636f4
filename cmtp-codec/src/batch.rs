//! The body of a State batch (`cmtp-spec/spec/27-state.md`, section Batches).
//!
//! The node and the auditor share this parser, so they cannot read one batch differently.

use std::collections::HashSet;
use std::fmt;
use std::marker::PhantomData;

use bytes::Bytes;
use data_encoding::BASE64;
use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

use crate::field::Field;
use crate::fqmn::Fqmn;
use crate::object::Object;

/// The write of one key in a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BatchWrite {
    /// The batch's target, followed by the key.
    pub target: Fqmn,
    /// The new value. `None` deletes the key.
    pub value: Option<Bytes>,
    /// The value's media type.
    pub content_type: Option<Bytes>,
    /// Seconds until the value expires, at least 1.
    pub ttl: Option<u64>,
    /// The version that the key must have.
    pub if_state_version: Option<u64>,
}

/// An error from parsing a batch.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BatchError {
    /// The body is not a JSON array of at most 1,000 objects with known members.
    #[error("the batch can't be read: {0}")]
    Json(String),
    /// The array is empty.
    #[error("the batch has no keys")]
    Empty,
    /// A key occurs twice.
    #[error("the batch has the key {0} twice")]
    Duplicate(String),
    /// One write is invalid.
    #[error("the batch's key {key:?}: {reason}")]
    Write {
        /// The key as it appears in the body.
        key: String,
        /// The problem with the write.
        reason: String,
    },
}

/// Parses the body of a request to `target`.
///
/// # Errors
/// See [`BatchError`].
pub fn parse(target: &Fqmn, body: &[u8]) -> Result<Vec<BatchWrite>, BatchError> {
    // [STT-10] A batch with an element that is not an object MUST be rejected.
    let items = items::<Object<Item>>(body)?;
    writes(target, items.into_iter().map(|Object(item)| item))
}

/// Parses a batch from a journal, where an element may also be an array of the members' values.
///
/// # Errors
/// See [`BatchError`].
pub fn parse_recorded(target: &Fqmn, body: &[u8]) -> Result<Vec<BatchWrite>, BatchError> {
    writes(target, items::<Item>(body)?.into_iter())
}

/// An element of the body. Journals contain arrays in this order, so the fields must not move.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Item {
    key: String,
    value: Option<String>,
    base64: Option<String>,
    #[serde(default)]
    delete: bool,
    content_type: Option<String>,
    ttl: Option<u64>,
    if_state_version: Option<u64>,
}

impl Item {
    fn write(self, parent: &Fqmn) -> Result<BatchWrite, BatchError> {
        let Self { key, value, base64, delete, content_type, ttl, if_state_version } = self;
        let invalid = |reason: &str| BatchError::Write { key: key.clone(), reason: reason.into() };
        let target = Fqmn::parse_target(&format!("{}:{key}", parent.target()));
        let target = target.map_err(|error| invalid(&error.kind.to_string()))?;
        let value = match (value, base64, delete) {
            (Some(text), None, false) => Some(Bytes::from(text)),
            (None, Some(text), false) => {
                let data = BASE64.decode(text.as_bytes());
                Some(data.map_err(|error| invalid(&format!("base64: {error}")))?.into())
            }
            (None, None, true) => None,
            _ => return Err(invalid("expected one of value, base64 and \"delete\": true")),
        };
        if value.is_none() && (content_type.is_some() || ttl.is_some()) {
            return Err(invalid("what is removed has neither content_type nor ttl"));
        }
        if ttl == Some(0) {
            return Err(invalid("ttl is a number of seconds, at least 1"));
        }
        let content_type = content_type.map(|it| Field::new("content-type", it)).transpose();
        let content_type =
            content_type.map_err(|error| invalid(&format!("content_type: {error}")))?;
        let content_type = content_type.map(|field| field.value);
        Ok(BatchWrite { target, value, content_type, ttl, if_state_version })
    }
}

/// A JSON array that is not parsed beyond [`KEYS_MAX`] elements.
struct Bounded<T>(Vec<T>);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Bounded<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Elements(PhantomData))
    }
}

struct Elements<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for Elements<T> {
    type Value = Bounded<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list of keys")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Bounded<T>, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = list.next_element()? {
            if items.len() == KEYS_MAX {
                return Err(A::Error::custom(format!("it has more than {KEYS_MAX} keys")));
            }
            items.push(item);
        }
        Ok(Bounded(items))
    }
}

fn items<'de, T: Deserialize<'de>>(body: &'de [u8]) -> Result<Vec<T>, BatchError> {
    let Bounded(items) =
        serde_json::from_slice(body).map_err(|error| BatchError::Json(error.to_string()))?;
    if items.is_empty() { Err(BatchError::Empty) } else { Ok(items) }
}

fn writes(parent: &Fqmn, items: impl Iterator<Item = Item>) -> Result<Vec<BatchWrite>, BatchError> {
    let mut seen = HashSet::new();
    let writes = items.map(|item| {
        let write = item.write(parent)?;
        match seen.replace(write.target.target().to_owned()) {
            Some(target) => Err(BatchError::Duplicate(target)),
            None => Ok(write),
        }
    });
    writes.collect()
}

/// Maximum number of keys in a batch. Journals contain batches of this size, so it may only grow.
const KEYS_MAX: usize = 1_000;
