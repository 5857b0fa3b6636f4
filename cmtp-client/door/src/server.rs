//! The HTTP server: connections, request bodies, and the checks that precede the mapping.

mod authority;
pub(super) mod body;
pub(super) mod connection;
pub(super) mod guard;
mod half_close;
pub(super) mod hop;
pub(super) mod http2;
pub(super) mod origin;
mod pacing;
pub(super) mod page_access;
pub(super) mod websocket;
