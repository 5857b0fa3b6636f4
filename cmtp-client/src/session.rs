//! Sessions: logging in to a node to obtain a token. See `cmtp-spec/spec/22-sessions.md`.
//!
//! A login involves only the client and the node. [`Connection::begin_login`] requests an offer,
//! and [`Offered::consent`] accepts it. [`Sessions`] stores the open sessions, and a [`Connection`]
//! renews its token before it expires.
//!
//! A client logs in automatically only if [`crate::ClientConfig::login`] or [`Session::again`] is
//! set.
//!
//! [`Connection`]: crate::Connection
//! [`Connection::begin_login`]: crate::Connection::begin_login

mod authenticator;
mod error;
mod log_gate;
mod login;
mod sessions;
mod sharing;

pub use cmtp_codec::session::{GrantName, ScopeTexts};

pub(crate) use crate::session::authenticator::Authenticator;
pub use crate::session::error::LoginError;
pub(crate) use crate::session::login::{
    Handshake, hangup_request, join_request, list_request, targets_request, targets_request_with,
};
pub use crate::session::login::{Login, LoginOptions, Offer, Offered};
pub use crate::session::sessions::{Again, Session, Sessions, SessionsError};
