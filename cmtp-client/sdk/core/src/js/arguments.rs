//! The arguments of a method. `sdk/node/lib/arguments.js` has checked them, and explains mistakes.

use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::vec;

use bytes::Bytes;

use crate::error::Error;
use crate::js::Js;

/// The remaining arguments of a method, or the remaining elements of an array.
pub(crate) struct Arguments(vec::IntoIter<Js>);

/// A type that an argument converts to.
pub(crate) trait Argument: Sized {
    /// Returns `None` for a value of another type.
    fn of(value: Js) -> Option<Self>;
}

impl Arguments {
    pub(crate) fn new(values: Vec<Js>) -> Self {
        Self(values.into_iter())
    }

    /// Converts the next argument.
    pub(crate) fn take<T: Argument>(&mut self) -> Result<T, Error> {
        let value = self.0.next().unwrap_or(Js::Undefined);
        T::of(value).ok_or_else(|| Error::usage("an argument has the wrong type"))
    }
}

impl Argument for Arguments {
    fn of(value: Js) -> Option<Self> {
        if let Js::List(values) = value { Some(Self::new(values)) } else { None }
    }
}

impl Argument for String {
    fn of(value: Js) -> Option<Self> {
        if let Js::Text(text) = value { Some(text) } else { None }
    }
}

/// A string becomes UTF-8.
impl Argument for Bytes {
    fn of(value: Js) -> Option<Self> {
        match value {
            Js::Bytes(bytes) => Some(bytes),
            Js::Text(text) => Some(text.into()),
            _ => None,
        }
    }
}

impl Argument for u64 {
    fn of(value: Js) -> Option<Self> {
        if let Js::BigInt(number) = value { Some(number) } else { None }
    }
}

impl Argument for u16 {
    fn of(value: Js) -> Option<Self> {
        u64::of(value)?.try_into().ok()
    }
}

/// Milliseconds.
impl Argument for Duration {
    fn of(value: Js) -> Option<Self> {
        u64::of(value).map(Self::from_millis)
    }
}

/// Microseconds since 1970.
impl Argument for SystemTime {
    fn of(value: Js) -> Option<Self> {
        UNIX_EPOCH.checked_add(Duration::from_micros(u64::of(value)?))
    }
}

impl<T: Argument> Argument for Option<T> {
    fn of(value: Js) -> Option<Self> {
        if let Js::Undefined = value { Some(None) } else { T::of(value).map(Some) }
    }
}

impl<T: Argument> Argument for Vec<T> {
    fn of(value: Js) -> Option<Self> {
        Arguments::of(value)?.0.map(T::of).collect()
    }
}

/// A name and its value.
impl<T: Argument> Argument for (String, T) {
    fn of(value: Js) -> Option<Self> {
        let mut pair = Arguments::of(value)?;
        Some((pair.take().ok()?, pair.take().ok()?))
    }
}
