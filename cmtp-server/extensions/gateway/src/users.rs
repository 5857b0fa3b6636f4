//! The authentication and the limits of an API's users, which apply before a body is read.
//!
//! [`credentials`] identifies a user by an API key or a bearer token. [`limits`] applies their rate and
//! quota, and `strangers` limits all other requests. `cors` checks the origin of a web page.
//!
//! Nothing here decides which paths a user may call. The policies in `access` do.

pub mod api_credential;
pub(crate) mod caching;
pub(crate) mod cors;
pub mod credentials;
pub mod forwarded;
mod headers;
pub(crate) mod key_headers;
pub mod limits;
pub(crate) mod metadata;
pub(crate) mod metered;
mod misplaced;
pub(crate) mod password;
pub(crate) mod proof_request;
pub(crate) mod queue;
pub(crate) mod rejections;
pub(crate) mod strangers;
pub(crate) mod websocket;
