//! The `[archive]` and `[fleet]` tables.

use std::path::PathBuf;
use std::time::Duration;

use cmtp_base::{BucketUrl, text};
use cmtp_codec::PublicKey;
use cmtp_codec::fleet::{Pin, RosterNode};
use serde::{Deserialize, Serialize};

use crate::config::ConfigError;

/// The place in S3 to which the node copies its journal.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ArchiveSettings {
    /// The place of the records.
    pub url: BucketUrl,
    /// The place of their keys, if it is another.
    pub keys: Option<BucketUrl>,
    /// The time between two uploads.
    pub interval: Duration,
}

/// The fleet that the node belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FleetSettings {
    /// The fleet's public key.
    pub id: PublicKey,
    /// The node's name, in place of its host's.
    pub name: Option<String>,
    /// The directory with a file `API.json` of keys for each API.
    pub api_keys: Option<PathBuf>,
}

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct ArchiveTable {
    url: String,
    keys: Option<String>,
    interval_ms: Option<u64>,
}

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct FleetTable {
    id: String,
    name: Option<String>,
    api_keys: Option<PathBuf>,
}

/// Returns the settings for these places, with the default interval.
pub const fn archive_at(url: BucketUrl, keys: Option<BucketUrl>) -> ArchiveSettings {
    ArchiveSettings { url, keys, interval: INTERVAL }
}

impl ArchiveTable {
    pub(super) fn settings(self) -> Result<ArchiveSettings, ConfigError> {
        let url = |key: &'static str, typed: &str| {
            text::value(typed).parse().map_err(|error| ConfigError::ArchiveUrl { key, error })
        };
        let interval = self.interval_ms.map_or(INTERVAL, Duration::from_millis);
        if !(INTERVAL_MIN..=INTERVAL).contains(&interval) {
            return Err(ConfigError::ArchiveInterval);
        }
        let keys = self.keys.map(|keys| url("keys", &keys)).transpose()?;
        Ok(ArchiveSettings { url: url("url", &self.url)?, keys, interval })
    }

    pub(super) fn of(settings: &ArchiveSettings) -> Self {
        Self {
            url: settings.url.to_string(),
            keys: settings.keys.as_ref().map(ToString::to_string),
            interval_ms: u64::try_from(settings.interval.as_millis()).ok(),
        }
    }
}

impl FleetTable {
    pub(super) fn settings(self) -> Result<FleetSettings, ConfigError> {
        let id = text::value(&self.id).parse().ok().and_then(Pin::fleet);
        if let Some(name) = self.name.as_ref().filter(|name| !RosterNode::is_name(name)) {
            return Err(ConfigError::FleetName { name: name.clone() });
        }
        let api_keys = self.api_keys.as_deref().map(text::path).transpose();
        let api_keys =
            api_keys.map_err(|error| ConfigError::Path { key: "fleet.api-keys", error })?;
        Ok(FleetSettings { id: id.ok_or(ConfigError::FleetId)?, name: self.name, api_keys })
    }

    pub(super) fn of(settings: &FleetSettings) -> Self {
        let FleetSettings { id, name, api_keys } = settings.clone();
        Self { id: Pin::Fleet(id).to_string(), name, api_keys }
    }
}

/// Also the maximum, because other nodes wait only so long for a proof. A busy node then makes about
/// 70,000 writes a day.
const INTERVAL: Duration = Duration::from_secs(5);
const INTERVAL_MIN: Duration = Duration::from_millis(50);
