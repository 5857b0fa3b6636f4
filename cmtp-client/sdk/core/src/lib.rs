//! The part that the Python and Node.js packages share: `cmtp-client` with plain arguments, shared
//! handles and one error type.
//!
//! It implements nothing of the protocol, and knows neither language. Start from [`Node`] and
//! [`Error`]. Every future is `Send`, and needs a Tokio runtime.

mod api;
mod call;
mod connections;
mod contracts;
mod error;
mod events;
mod feed;
mod log;
mod names;
mod node;
mod outage;
mod response;
mod state;
mod stored_proof;

pub use bytes::Bytes;
pub use cmtp_client::contracts::ContractAction;
pub use cmtp_client::{
    Beginning, Change, Event, Kept, KeptRow, NameAction, RemovalCause, Update, Watched,
};

pub use crate::api::{Api, ApiOptions, HttpBody, HttpRequest, HttpResponse};
pub use crate::call::Call;
pub use crate::connections::Connections;
pub use crate::error::{Error, ErrorKind};
pub use crate::events::{Group, Subscription};
pub use crate::node::{ConnectOptions, Node};
pub use crate::response::{Response, save};
pub use crate::state::Watch;
pub use crate::stored_proof::StoredProof;
