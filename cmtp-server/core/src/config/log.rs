//! The `[log]` table.

use std::time::Duration;

use cmtp_base::{text, without_password};
use cmtp_codec::log::{NoteKind, VerifierKey};
pub use cmtp_server_store::log::WitnessSettings;
use serde::{Deserialize, Serialize};

use super::ConfigError;

/// Settings of the transparency log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogSettings {
    /// Minimum time between checkpoints. No checkpoint is signed without new entries.
    pub interval: Duration,
    /// Seconds within which a checkpoint must cover an entry. Each R0 commits the node to this.
    pub merge_delay: u16,
    /// The witnesses that cosign each checkpoint.
    pub witnesses: Vec<WitnessSettings>,
}

impl Default for LogSettings {
    fn default() -> Self {
        Self { interval: INTERVAL, merge_delay: MERGE_DELAY, witnesses: Vec::new() }
    }
}

#[derive(Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct LogTable {
    interval_ms: Option<u64>,
    merge_delay: Option<u16>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    witness: Vec<WitnessTable>,
}

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct WitnessTable {
    key: String,
    url: String,
}

impl WitnessTable {
    fn settings(self) -> Result<WitnessSettings, ConfigError> {
        let (key, url) = (text::value(&self.key), text::value(&self.url));
        let key = key.parse::<VerifierKey>();
        let key = key.map_err(|error| ConfigError::WitnessKey { error })?;
        let host = url.strip_prefix("http://").or_else(|| url.strip_prefix("https://"));
        if key.kind() != NoteKind::Cosignature {
            return Err(ConfigError::WitnessKind { name: key.name().to_owned() });
        }
        // The configuration is journalled, so it must not contain a password.
        let is_bad = |host: &str| host.is_empty() || host.starts_with('/') || host.contains('@');
        if host.is_none_or(is_bad) {
            return Err(ConfigError::WitnessUrl { url: without_password(url) });
        }
        Ok(WitnessSettings { key, url: url.trim_end_matches('/').to_owned() })
    }
}

impl LogTable {
    pub(super) fn settings(self) -> Result<LogSettings, ConfigError> {
        let mut settings = LogSettings::default();
        if let Some(interval) = self.interval_ms {
            settings.interval = Duration::from_millis(interval);
        }
        settings.merge_delay = self.merge_delay.unwrap_or(settings.merge_delay);
        let LogSettings { interval, merge_delay, .. } = &settings;
        // The checkpoint interval alone must not be able to exceed the merge delay.
        let least = interval.as_secs().saturating_mul(2).max(1);
        if interval.is_zero() || u64::from(*merge_delay) < least {
            return Err(ConfigError::MergeDelay { merge_delay: *merge_delay, least });
        }
        let witnesses = self.witness.into_iter().map(WitnessTable::settings);
        settings.witnesses = witnesses.collect::<Result<_, _>>()?;
        if settings.witnesses.len() > WITNESSES_MAX {
            return Err(ConfigError::Witnesses { max: WITNESSES_MAX });
        }
        Ok(settings)
    }
}

impl From<&LogSettings> for LogTable {
    fn from(settings: &LogSettings) -> Self {
        Self {
            interval_ms: u64::try_from(settings.interval.as_millis()).ok(),
            merge_delay: Some(settings.merge_delay),
            witness: settings.witnesses.iter().map(WitnessTable::from).collect(),
        }
    }
}

impl From<&WitnessSettings> for WitnessTable {
    fn from(settings: &WitnessSettings) -> Self {
        Self { key: settings.key.to_string(), url: settings.url.clone() }
    }
}

/// Each witness needs a thread while cosigning, and up to 375 bytes in a checkpoint: far below
/// `checkpoint-max`.
const WITNESSES_MAX: usize = 16;
/// A caller waits half of this for a proof on average. A checkpoint costs about a dozen syncs.
const INTERVAL: Duration = Duration::from_secs(1);
/// A disk or a witness can be slow for a minute before the node breaks its commitment.
const MERGE_DELAY: u16 = 60;
