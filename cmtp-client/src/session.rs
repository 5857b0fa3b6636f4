//! Sessions: logging in to a node to obtain a token. See `cmtp-spec/spec/22-sessions.md`.
//!
//! A login involves only the client and the node. [`Connection::begin_login`] requests an offer,
//! and [`Offered::consent`] accepts it. [`Sessions`] stores the open sessions, and a [`Connection`]
//! renews its token before it expires.
//!
//! A client logs in automatically only if [`crate::ClientConfig::login`] or [`Session::again`] is
//! set, or if the user has approved a login at another node of the same fleet.
//!
//! [`Connection`]: crate::Connection
//! [`Connection::begin_login`]: crate::Connection::begin_login

pub use cmtp_client_core::session::{
    Again, FleetApproval, GrantName, Login, LoginError, LoginOptions, Offer, Offered, ScopeTexts,
    Session, Sessions, SessionsError,
};
