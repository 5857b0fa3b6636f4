//! The `[http]` table, and the parsing of listen addresses.

use std::net::SocketAddr;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};

use crate::config::ConfigError;

#[derive(Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct HttpTable {
    #[serde(default, deserialize_with = "address")]
    pub(super) listen: Option<SocketAddr>,
    pub(super) allow_remote: Option<bool>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) hosts: Vec<String>,
}

impl HttpTable {
    pub(super) fn settings(self) -> Result<(Option<SocketAddr>, Vec<String>), ConfigError> {
        let is_name = |host: &String| !host.is_empty() && !host.contains([':', '/', ' ']);
        if let Some(host) = self.hosts.iter().find(|host| !is_name(host)) {
            return Err(ConfigError::HttpHost { host: host.clone() });
        }
        match self.listen {
            Some(listen) if !listen.ip().is_loopback() && self.allow_remote != Some(true) => {
                Err(ConfigError::Remote { listen })
            }
            listen => Ok((listen, self.hosts)),
        }
    }
}

pub(super) fn address<'de, D: Deserializer<'de>>(value: D) -> Result<Option<SocketAddr>, D::Error> {
    let text = String::deserialize(value)?;
    let address = text.parse().map_err(|_syntax| {
        D::Error::custom("expected an IP address and a port, such as \"127.0.0.1:4433\"")
    });
    address.map(Some)
}
