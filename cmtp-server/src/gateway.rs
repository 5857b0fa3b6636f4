//! The HTTPS gateway, through which callers who install nothing reach an API. See
//! `cmtp-spec/spec/33-shared-door.md`.
//!
//! A request passes these modules:
//!
//! 1. [`listener`] accepts the connection, ends TLS, and finds the API by its host name.
//! 2. [`site`] is one API. It has [`users`] authenticate and limit the caller.
//! 3. `cmtp_client::door` converts the request and signs it for that user. [`in_process`] passes it to
//!    the node's `pipeline`, which evaluates the policies, calls the API and seals the exchange.
//! 4. [`proofs`] adds a [`link`] to the response, and later serves the proof at that link.
//!
//! [`access_log`] follows a request through all of these, for its access record and its span.
//!
//! `console` is a further site, on which people find calls and download their proofs.
//!
//! `in_node` assembles these parts for `cmtpd serve`. [`standalone`] assembles them for the optional
//! shared door, which reaches its node over QUIC and stores proofs in files.

mod access_log;
mod console;
pub(crate) mod in_node;
mod in_process;
mod link;
pub(crate) mod listener;
mod proofs;
mod site;
pub(crate) mod standalone;
pub(crate) mod users;
