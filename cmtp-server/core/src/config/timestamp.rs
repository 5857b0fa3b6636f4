//! The `[timestamp]` table.

use std::time::Duration;

use cmtp_base::TsaUrl;
use serde::{Deserialize, Serialize};

use super::ConfigError;

/// The authority that stamps the node's checkpoints and exports.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TimestampSettings {
    /// The authority.
    pub tsa: TsaUrl,
    /// Minimum time between two timestamps of the log.
    pub interval: Duration,
    /// Minimum time between two requests to the authority.
    pub gap: Duration,
}

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct TimestampTable {
    url: String,
    interval_ms: Option<u64>,
    gap_ms: Option<u64>,
}

impl TimestampTable {
    pub(super) fn settings(self) -> Result<TimestampSettings, ConfigError> {
        let interval = self.interval_ms.map_or(INTERVAL, Duration::from_millis);
        if !(INTERVAL_MIN..=INTERVAL_MAX).contains(&interval) {
            return Err(ConfigError::TimestampInterval);
        }
        let gap = Duration::from_millis(self.gap_ms.unwrap_or(0));
        // Checkpoints go first, and must leave turns for exports.
        if gap > interval / 2 {
            return Err(ConfigError::TimestampGap);
        }
        Ok(TimestampSettings {
            tsa: self.url.parse().map_err(ConfigError::TimestampUrl)?,
            interval,
            gap,
        })
    }

    /// The configuration is journalled, so this has no password.
    pub(super) fn of(settings: &TimestampSettings) -> Self {
        let url = settings.tsa.to_string().replace("…@", "");
        let millis = |time: Duration| u64::try_from(time.as_millis()).ok();
        let gap_ms = millis(settings.gap).filter(|it| *it > 0);
        Self { url, interval_ms: millis(settings.interval), gap_ms }
    }
}

/// Each timestamp takes about 12 kB on disk, so a busy node stores up to 6 GB a year.
const INTERVAL: Duration = Duration::from_secs(60);
const INTERVAL_MIN: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_secs(24 * 3600);
