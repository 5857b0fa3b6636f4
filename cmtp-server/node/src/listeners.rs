//! The node's listeners besides HTTPS, which is in `gateway/listener`.
//!
//! [`quic`] serves CMTP clients, peers and cluster members, and [`tunnel`] the clients whose datagrams the HTTPS
//! listener passes on. [`monitoring`] serves health, metrics and the transparency log over HTTP.

pub mod connection_ids;
mod greeting;
pub mod leased_socket;
pub mod monitoring;
pub mod quic;
mod stalled;
pub mod tunnel;
