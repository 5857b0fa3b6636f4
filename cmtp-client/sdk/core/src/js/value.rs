//! Values on their way from or to JavaScript.

use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;

use crate::error::Error;
use crate::js::Handle;
use crate::response::Response;

/// A JavaScript value that any thread can build. It is exhaustive, because a binding converts each.
pub enum Js {
    /// `undefined`.
    Undefined,
    /// A `boolean`. It is never an argument.
    Bool(bool),
    /// A `number`. It is never an argument.
    Number(f64),
    /// A `bigint`.
    BigInt(u64),
    /// A `string`.
    Text(String),
    /// A `Uint8Array`.
    Bytes(Bytes),
    /// An array.
    List(Vec<Self>),
    /// A plain object. It is never an argument.
    Object(Vec<(&'static str, Self)>),
    /// An array of the status, the body and an object with the rest. It is never an argument.
    Response(Box<Response>),
    /// An instance of the binding's class `Handle`. It is never an argument.
    Handle(Handle),
}

impl Js {
    /// Creates a plain object.
    pub fn object<const N: usize>(properties: [(&'static str, Self); N]) -> Self {
        Self::Object(properties.into())
    }
}

impl From<()> for Js {
    fn from((): ()) -> Self {
        Self::Undefined
    }
}

impl From<bool> for Js {
    fn from(value: bool) -> Self {
        Self::Bool(value)
    }
}

/// A status.
impl From<u16> for Js {
    fn from(value: u16) -> Self {
        Self::Number(value.into())
    }
}

impl From<u64> for Js {
    fn from(value: u64) -> Self {
        Self::BigInt(value)
    }
}

impl From<String> for Js {
    fn from(value: String) -> Self {
        Self::Text(value)
    }
}

impl From<&str> for Js {
    fn from(value: &str) -> Self {
        Self::Text(value.to_owned())
    }
}

impl From<Bytes> for Js {
    fn from(value: Bytes) -> Self {
        Self::Bytes(value)
    }
}

/// Microseconds since 1970.
impl From<SystemTime> for Js {
    fn from(time: SystemTime) -> Self {
        let micros = time.duration_since(UNIX_EPOCH).unwrap_or_default().as_micros();
        Self::BigInt(micros.try_into().unwrap_or(u64::MAX))
    }
}

impl<T: Into<Self>> From<Option<T>> for Js {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Undefined, Into::into)
    }
}

impl<T: Into<Self>> From<Vec<T>> for Js {
    fn from(items: Vec<T>) -> Self {
        Self::List(items.into_iter().map(Into::into).collect())
    }
}

impl From<Handle> for Js {
    fn from(handle: Handle) -> Self {
        Self::Handle(handle)
    }
}

impl From<Response> for Js {
    fn from(response: Response) -> Self {
        Self::Response(Box::new(response))
    }
}

impl From<Error> for Js {
    fn from(error: Error) -> Self {
        Self::object([
            ("kind", error.kind.as_str().into()),
            ("message", error.message.into()),
            ("status", error.status.into()),
            ("remedy", error.remedy.into()),
            ("retryAfter", error.retry_after.into()),
            ("published", error.published.into()),
            ("response", error.response.map(Self::Response).into()),
        ])
    }
}
