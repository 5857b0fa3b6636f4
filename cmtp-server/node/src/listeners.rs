//! The node's listeners besides HTTPS, which is in `gateway/listener`.
//!
//! [`quic`] serves CMTP clients, peers and cluster members. [`monitoring`] serves health, metrics and the
//! transparency log over HTTP.

pub mod connection_ids;
pub mod monitoring;
pub mod quic;
