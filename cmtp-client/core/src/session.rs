//! Sessions: logging in to a node to obtain a token. See `cmtp-spec/spec/22-sessions.md`.

mod authenticator;
mod error;
mod fleet;
pub(crate) mod log_gate;
mod login;
mod sessions;
mod sharing;

pub use cmtp_codec::session::{GrantName, ScopeTexts};

pub(crate) use crate::session::authenticator::Authenticator;
pub use crate::session::error::LoginError;
pub use crate::session::fleet::FleetApproval;
#[cfg(not(target_arch = "wasm32"))]
pub(crate) use crate::session::login::join_request;
pub use crate::session::login::targets_request_with;
pub(crate) use crate::session::login::{Handshake, hangup_request, list_request, targets_request};
pub use crate::session::login::{Login, LoginOptions, Offer, Offered};
pub use crate::session::sessions::{Again, Session, Sessions, SessionsError};
