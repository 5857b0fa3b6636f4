//! The JSON text that a contract is given.

use std::collections::BTreeSet;
use std::fmt;

use cmtp_spec::{Status, limits};
use serde::Deserialize;
use serde::de::{Deserializer, Error, MapAccess, SeqAccess, Visitor};

use crate::stop::Stop;

/// What a message asks for: the name of its only member, or its text. `_` for any other message.
///
/// # Errors
/// It is too long, no JSON, or names a member twice, which readers differ on.
pub fn method_of(message: &[u8]) -> Result<String, Stop> {
    if message.len() as u64 > limits::CONTRACT_MESSAGE_MAX {
        let detail = format!("a message has {} bytes at most", limits::CONTRACT_MESSAGE_MAX);
        return Err(Stop::new(Status::BODY_TOO_LARGE, detail));
    }
    // [CON-2] A message that is no JSON, or names a member twice, MUST be refused.
    let Method(method) = serde_json::from_slice(message)
        .map_err(|error| Stop::failed(format!("the message is no valid JSON: {error}")))?;
    Ok(method.filter(|it| !it.is_empty()).unwrap_or_else(|| NO_METHOD.to_owned()))
}

/// Any value in which no object names a member twice.
struct Method(Option<String>);

impl<'de> Deserialize<'de> for Method {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Self(None))
    }
}

impl<'de> Visitor<'de> for Method {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Self, A::Error> {
        let mut names = BTreeSet::new();
        while let Some((name, Self(_))) = members.next_entry::<String, _>()? {
            if let Some(name) = names.replace(name) {
                return Err(Error::custom(format_args!("{name:?} stands twice")));
            }
        }
        Ok(Self(names.pop_first().filter(|_| names.is_empty())))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self, A::Error> {
        while let Some(Self(_)) = items.next_element()? {}
        Ok(self)
    }

    fn visit_str<E>(self, text: &str) -> Result<Self, E> {
        Ok(Self(Some(text.to_owned())))
    }

    fn visit_bool<E>(self, _: bool) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_i64<E>(self, _: i64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_u64<E>(self, _: u64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_f64<E>(self, _: f64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_unit<E>(self) -> Result<Self, E> {
        Ok(self)
    }
}

/// What stands in a target for a message that has no method.
const NO_METHOD: &str = "_";
