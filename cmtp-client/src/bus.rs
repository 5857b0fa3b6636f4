//! NATS connections and key transport, for the CMTP node and its services:
//! `cmtp-spec/spec/11-nats.md`.

pub use cmtp_bus::{
    BusServer, BusUrl, BusUrlError, OpenedKeys, SealError, SealingKey, connect, connect_with,
    inbox_prefix, seal_keys, without_credentials,
};
