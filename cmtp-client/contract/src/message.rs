//! The JSON text that a contract is given.

use std::collections::BTreeSet;
use std::fmt;

use cmtp_spec::{Status, limits};
use serde::Deserialize;
use serde::de::{Deserializer, Error, MapAccess, SeqAccess, Visitor};

use crate::edition::Edition;
use crate::stop::Stop;

/// Returns the method of a call's message: the name of its only member, or its text. Any other message has the method `_`.
///
/// # Errors
/// Those of [`check_message`], and an object with several members, in which a contract could find a second method.
pub fn method_of(message: &[u8]) -> Result<String, Stop> {
    Shape::parse(message)?.method(Edition::CURRENT)
}

/// Checks a message that has no method, such as one for `instantiate` or `migrate`.
///
/// # Errors
/// It is too long, is not JSON, or names a member twice, which parsers disagree on.
pub fn check_message(message: &[u8]) -> Result<(), Stop> {
    Shape::parse(message).map(drop)
}

/// The top level of a JSON value in which no object names a member twice.
pub(crate) enum Shape {
    /// A string, or an object with one member.
    Named(String),
    SeveralMembers,
    Other,
}

impl Shape {
    pub(crate) fn parse(message: &[u8]) -> Result<Self, Stop> {
        if message.len() as u64 > limits::CONTRACT_MESSAGE_MAX {
            let detail = format!("a message has {} bytes at most", limits::CONTRACT_MESSAGE_MAX);
            return Err(Stop::new(Status::BODY_TOO_LARGE, detail));
        }
        // [CON-2] A message that is not JSON, or names a member twice, MUST be rejected.
        serde_json::from_slice(message)
            .map_err(|error| Stop::failed(format!("the message is no valid JSON: {error}")))
    }

    pub(crate) fn method(self, edition: Edition) -> Result<String, Stop> {
        match self {
            Self::Named(name) if !name.is_empty() => Ok(name),
            // [CON-2] An object with more than one member MUST be rejected.
            Self::SeveralMembers if edition != Edition::First => {
                Err(Stop::failed("the message has several members; send one, which is the method"))
            }
            _ => Ok(NO_METHOD.to_owned()),
        }
    }
}

impl<'de> Deserialize<'de> for Shape {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Self::Other)
    }
}

impl<'de> Visitor<'de> for Shape {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Self, A::Error> {
        let mut names = BTreeSet::new();
        while let Some((name, _)) = members.next_entry::<String, Self>()? {
            if let Some(name) = names.replace(name) {
                return Err(Error::custom(format_args!("{name:?} stands twice")));
            }
        }
        Ok(match names.pop_first() {
            Some(name) if names.is_empty() => Self::Named(name),
            Some(_) => Self::SeveralMembers,
            None => Self::Other,
        })
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self, A::Error> {
        while items.next_element::<Self>()?.is_some() {}
        Ok(self)
    }

    fn visit_str<E>(self, text: &str) -> Result<Self, E> {
        Ok(Self::Named(text.to_owned()))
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
