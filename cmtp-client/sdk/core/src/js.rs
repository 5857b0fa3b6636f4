//! The npm package's view of this crate, for both Node.js and browsers.
//!
//! A binding converts [`Js`] values, and runs the operations that [`Handle::invoke`] returns.
//! `sdk/node/lib/native.d.ts` declares the methods of each handle.

mod arguments;
mod events;
mod names;
mod node;
mod state;
mod value;

use std::pin::Pin;

pub(crate) use self::arguments::Arguments;
pub use self::value::Js;
use crate::error::Error;

/// An object whose methods JavaScript calls by name, such as a node or a subscription.
pub struct Handle(Box<dyn Methods>);

/// The result of [`Handle::invoke`].
pub enum Invoked {
    /// The method has finished.
    Value(Js),
    /// The method waits. Dropping the future cancels it.
    Operation(Operation),
}

/// The work of a method that waits.
pub type Operation = Pin<Box<dyn Future<Output = Result<Js, Error>> + Send>>;

/// The methods of one kind of [`Handle`].
pub(crate) trait Methods: Send {
    fn invoke(&self, method: &str, arguments: &mut Arguments) -> Result<Invoked, Error>;
}

impl Handle {
    pub(crate) fn new(methods: impl Methods + 'static) -> Self {
        Self(Box::new(methods))
    }

    /// Calls a method. Missing arguments are undefined.
    ///
    /// # Errors
    /// Those of a method that does not wait, and [`ErrorKind::Usage`](crate::ErrorKind::Usage) for
    /// an unknown method or an argument of another type.
    pub fn invoke(&self, method: &str, arguments: Vec<Js>) -> Result<Invoked, Error> {
        self.0.invoke(method, &mut Arguments::new(arguments))
    }
}

impl Invoked {
    pub(crate) fn value(value: impl Into<Js>) -> Self {
        Self::Value(value.into())
    }

    pub(crate) fn operation<T: Into<Js>>(
        work: impl Future<Output = Result<T, Error>> + Send + 'static,
    ) -> Self {
        Self::Operation(Box::pin(async move { work.await.map(Into::into) }))
    }
}

pub(crate) fn unknown(method: &str) -> Error {
    Error::usage(format!("unknown method {method}; the package's files are of different versions"))
}
