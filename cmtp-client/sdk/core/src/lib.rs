//! The part that the Python and npm packages share: `cmtp-client` with plain arguments, shared
//! handles and one error type.
//!
//! It implements nothing of the protocol, and links to neither language. Start from [`Node`] and
//! [`Error`]. Every future is `Send`, and needs a Tokio runtime, except in a browser.

#[cfg(target_arch = "wasm32")]
mod browser;
mod call;
mod error;
mod events;
mod feed;
pub mod js;
mod log;
mod names;
#[cfg(not(target_arch = "wasm32"))]
mod native;
mod node;
mod outage;
mod response;
mod state;

pub use bytes::Bytes;
pub use cmtp_client::{
    Beginning, Change, Event, Kept, KeptRow, NameAction, RemovalCause, Update, Watched,
};

#[cfg(target_arch = "wasm32")]
use crate::browser as platform;
pub use crate::call::Call;
pub use crate::error::{Error, ErrorKind};
pub use crate::events::{Group, Subscription};
#[cfg(not(target_arch = "wasm32"))]
use crate::native as platform;
pub use crate::node::Node;
pub use crate::platform::*;
pub use crate::response::Response;
pub use crate::state::Watch;
