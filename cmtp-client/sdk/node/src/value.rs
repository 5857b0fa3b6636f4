//! Values on their way from the network thread to JavaScript.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use cmtp_sdk::{Bytes, Error, Response};
use napi::Env;
use napi::bindgen_prelude::{BigInt, BufferSlice, External, Object, ToNapiValue, Unknown};

/// A JavaScript value that any thread can build.
pub(crate) enum Js {
    Undefined,
    Bool(bool),
    Number(f64),
    BigInt(u64),
    Text(String),
    Buffer(Bytes),
    List(Vec<Self>),
    Object(Vec<(&'static str, Self)>),
    Handle(Box<dyn Handle>),
}

/// An instance of one of this library's classes.
pub(crate) trait Handle: Send {
    fn into_value(self: Box<Self>, env: &Env) -> napi::Result<Unknown<'_>>;
}

impl<T: ToNapiValue + Send> Handle for T {
    fn into_value(self: Box<Self>, env: &Env) -> napi::Result<Unknown<'_>> {
        ToNapiValue::into_unknown(*self, env)
    }
}

impl Js {
    pub(crate) fn object<const N: usize>(properties: [(&'static str, Self); N]) -> Self {
        Self::Object(properties.into())
    }

    pub(crate) fn handle(instance: impl Handle + 'static) -> Self {
        Self::Handle(Box::new(instance))
    }

    pub(crate) fn into_value(self, env: &Env) -> napi::Result<Unknown<'_>> {
        match self {
            Self::Undefined => ().into_unknown(env),
            Self::Bool(value) => value.into_unknown(env),
            Self::Number(value) => value.into_unknown(env),
            Self::BigInt(value) => BigInt::from(value).into_unknown(env),
            Self::Text(value) => value.into_unknown(env),
            Self::Buffer(value) => BufferSlice::copy_from(env, value)?.into_unknown(env),
            Self::List(items) => {
                let items = items.into_iter().map(|item| item.into_value(env));
                items.collect::<napi::Result<Vec<_>>>()?.into_unknown(env)
            }
            Self::Object(properties) => {
                let mut object = Object::new(env)?;
                for (name, value) in properties {
                    object.set(name, value.into_value(env)?)?;
                }
                object.into_unknown(env)
            }
            Self::Handle(instance) => Handle::into_value(instance, env),
        }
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
        Self::Buffer(value)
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

/// The status, the body, and a handle from which the rest is read on demand.
impl From<Response> for Js {
    fn from(response: Response) -> Self {
        let (status, body) = (response.status(), response.body());
        // The garbage collector can't see the memory behind a handle.
        let handle = External::new_with_size_hint(response, body.len() + LAYERS_BYTES);
        Self::List(vec![status.into(), body.into(), Self::handle(handle)])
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
            ("response", error.response.map(|response| *response).into()),
        ])
    }
}

/// Converts the result of a method that does not wait. JavaScript throws the error.
pub(crate) fn immediate(env: &Env, result: Result<Js, Error>) -> napi::Result<Unknown<'_>> {
    let property = match result {
        Ok(value) => ("value", value),
        Err(error) => ("error", error.into()),
    };
    Js::object([property]).into_value(env)
}

/// Returns a `bigint` whose range `lib/arguments.js` has checked.
pub(crate) fn unsigned(value: &BigInt) -> u64 {
    value.get_u64().1
}

/// Converts milliseconds.
pub(crate) fn duration(value: &BigInt) -> Duration {
    Duration::from_millis(unsigned(value))
}

/// Converts microseconds since 1970.
pub(crate) fn time(value: &BigInt) -> SystemTime {
    UNIX_EPOCH + Duration::from_micros(unsigned(value))
}

/// An estimate of the memory that a response needs besides its body.
const LAYERS_BYTES: usize = 2048;
