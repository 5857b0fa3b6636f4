//! The HTTPS gateway, through which callers who install nothing reach an API. See
//! `cmtp-spec/spec/33-shared-door.md`.
//!
//! A request passes these modules:
//!
//! 1. [`listener`] accepts the connection, ends TLS, and finds the API by its host name.
//! 2. [`site`] is one API. It has [`users`] authenticate and limit the caller.
//! 3. `cmtp_client_door` converts the request and signs it for that user. [`in_process`] passes it to
//!    the node's pipeline, which evaluates the policies, calls the API and seals the exchange.
//! 4. [`proofs`] adds a link to the response, and later serves the proof at that link.
//!
//! `access_log` follows a request through all of these, for its access record and its span.
//!
//! `cmtp_server::https` assembles these parts and the console for `cmtpd serve`. [`standalone`] assembles
//! them for the optional shared door, which reaches its node over QUIC and stores proofs in files.
//!
//! This crate uses the node, the crates below it, and the client's door. It uses no other extension.
//!
//! Start from [`Site`](site::Site) and [`SharedDoor`](standalone::SharedDoor).

#![expect(missing_docs, reason = "many items are public only for the other inner crates")]

mod access_log;
pub mod in_process;
mod link;
pub mod listener;
pub mod proofs;
pub mod site;
pub mod standalone;
pub mod users;
