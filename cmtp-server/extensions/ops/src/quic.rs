//! The QUIC sockets of a cluster's member: its port for clients, and its links to other members.

pub(crate) mod client_port;
pub(crate) mod epoch_socket;
pub(crate) mod member;
pub(crate) mod relay;
