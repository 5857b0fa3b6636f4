//! The `bus` setting.

use std::fmt;
use std::str::FromStr;

use cmtp_base::{text, without_password};
use cmtp_bus::{BusUrl, BusUrlError};

use crate::config::ConfigError;

/// The transport to services outside the process.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Bus {
    /// No NATS connection.
    Local,
    /// The NATS server at this URL.
    Nats(BusUrl),
}

impl FromStr for Bus {
    type Err = ConfigError;

    fn from_str(text: &str) -> Result<Self, ConfigError> {
        let text = text::value(text);
        if text == "local" {
            return Ok(Self::Local);
        }
        text.parse().map(Self::Nats).map_err(|error| match error {
            BusUrlError::Server { .. } => ConfigError::Bus { bus: without_password(text) },
            error => ConfigError::BusUrl { error },
        })
    }
}

impl fmt::Display for Bus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Local => f.write_str("local"),
            Self::Nats(url) => write!(f, "nats={url}"),
        }
    }
}
