//! The `[retention]` table.

use std::time::Duration;

use cmtp_base::text::{duration, format_duration, period};
use cmtp_spec::limits;
use jiff::civil::Date;
use serde::{Deserialize, Serialize};

use crate::config::{Config, ConfigError};

/// Expiry of messages: `cmtp-spec/spec/17-journal.md`, section Retention. By default none expires.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RetentionSettings {
    /// The age at which a message expires if nothing depends on it. At least two hours.
    pub age: Option<Duration>,
    /// Maximum number of versions stored per key, including the newest. At least 1.
    pub versions: Option<u64>,
}

/// [RET-2] A younger request may still be retried.
pub const RETENTION_AGE_MIN: Duration = Duration::from_secs(2 * limits::ID_WINDOW);

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct RetentionTable {
    age: Option<String>,
    log_age: Option<String>,
    versions: Option<u64>,
    clock_wait: Option<String>,
    confirmed_date: Option<String>,
}

impl RetentionTable {
    /// The default of `clock-wait`: time synchronisation usually corrects a wrong clock within
    /// minutes.
    pub(super) const CLOCK_WAIT: Duration = Duration::from_secs(HOUR);

    /// `None` if every key has its default.
    pub(super) fn of(config: &Config) -> Option<Self> {
        let Config { retention: settings, retention_clock_wait: wait, .. } = *config;
        let clock_wait = (wait != Self::CLOCK_WAIT).then(|| format_duration(wait));
        let confirmed_date = config.retention_confirmed_date.map(|it| it.to_string());
        let has_clock_key = clock_wait.is_some() || confirmed_date.is_some();
        (settings != RetentionSettings::default() || has_clock_key).then(|| Self {
            age: settings.age.map(format_age),
            log_age: config.retention_log_age.map(format_age),
            versions: settings.versions,
            clock_wait,
            confirmed_date,
        })
    }

    /// [PRU-2] The log can't lose the hash of an entry that the journal still has.
    pub(super) fn log_age(&self) -> Result<Option<Duration>, ConfigError> {
        let Some(text) = &self.log_age else { return Ok(None) };
        // The error for an invalid `age` is another.
        let least = self.age.as_deref().map(|it| age(it).unwrap_or_default());
        let log_age = age(text).filter(|it| least.is_some_and(|least| *it >= least));
        log_age.map(Some).ok_or_else(|| ConfigError::RetentionLogAge { log_age: text.clone() })
    }

    pub(super) fn clock_wait(&self) -> Result<Duration, ConfigError> {
        let wait = self.clock_wait.as_deref().map_or(Ok(Self::CLOCK_WAIT), duration);
        wait.map_err(ConfigError::RetentionClockWait)
    }

    pub(super) fn confirmed_date(&self) -> Result<Option<Date>, ConfigError> {
        let Some(text) = &self.confirmed_date else { return Ok(None) };
        let date = text.parse().ok().map(Some);
        date.ok_or_else(|| ConfigError::RetentionConfirmedDate { date: text.clone() })
    }

    pub(super) fn settings(self) -> Result<RetentionSettings, ConfigError> {
        if self.versions == Some(0) {
            return Err(ConfigError::RetentionVersions);
        }
        let age = self.age.map(|text| age(&text).ok_or(ConfigError::RetentionAge { age: text }));
        Ok(RetentionSettings { age: age.transpose()?, versions: self.versions })
    }
}

fn format_age(age: Duration) -> String {
    match age.as_secs() {
        seconds if seconds % DAY == 0 => format!("{}d", seconds / DAY),
        seconds if seconds % HOUR == 0 => format!("{}h", seconds / HOUR),
        _ => format_duration(age),
    }
}

/// Rejects `600m` and `36500`: read as minutes or seconds, an age that meant months or days would
/// destroy data.
fn age(text: &str) -> Option<Duration> {
    let unit = text.trim().trim_start_matches(|it: char| !it.is_alphabetic());
    let is_ambiguous = unit.is_empty() || unit.eq_ignore_ascii_case("m");
    period(text).ok().filter(|age| !is_ambiguous && *age >= RETENTION_AGE_MIN)
}

/// Seconds.
const HOUR: u64 = 60 * 60;
const DAY: u64 = 24 * HOUR;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_age_is_hours_or_days() {
        // [RET-2]
        for (text, hours) in [
            ("2h", 2),
            ("36 hours", 36),
            ("30d", 720),
            (" 1 Day ", 24),
            ("2w", 336),
            ("1d 12h", 36),
        ] {
            assert_eq!(age(text), Some(Duration::from_secs(hours * HOUR)), "{text}");
        }
        for text in
            ["", "30", "d", "1h", "0d", "600m", "600 M", "36500", "-3d", "1.5d", "99999999999d"]
        {
            assert_eq!(age(text), None, "{text}");
        }
    }
}
