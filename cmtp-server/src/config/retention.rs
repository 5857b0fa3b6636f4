//! The table `[retention]`.

use std::time::Duration;

use cmtp_spec::limits;
use serde::{Deserialize, Serialize};

use crate::config::ConfigError;

/// When messages expire: `cmtp-spec/spec/17-journal.md`, section Retention. By default none does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RetentionSettings {
    /// The age from which a message expires that nothing rests on; two hours at least.
    pub age: Option<Duration>,
    /// How many versions of a key are kept at most, the newest included; 1 at least.
    pub versions: Option<u64>,
}

impl RetentionSettings {
    /// [RET-2] What is younger may be asked for again.
    pub(crate) const AGE_MIN: Duration = Duration::from_secs(2 * limits::ID_WINDOW);
}

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RetentionTable {
    age: Option<String>,
    versions: Option<u64>,
}

impl RetentionTable {
    /// `None` where nothing expires.
    pub(super) fn of(settings: RetentionSettings) -> Option<Self> {
        let age = settings.age.map(|age| match age.as_secs() {
            seconds if seconds % DAY == 0 => format!("{}d", seconds / DAY),
            seconds => format!("{}h", seconds.div_ceil(HOUR)),
        });
        (settings != RetentionSettings::default())
            .then_some(Self { age, versions: settings.versions })
    }

    pub(super) fn settings(self) -> Result<RetentionSettings, ConfigError> {
        if self.versions == Some(0) {
            return Err(ConfigError::RetentionVersions);
        }
        let age = self.age.map(|text| age(&text).ok_or(ConfigError::RetentionAge { age: text }));
        Ok(RetentionSettings { age: age.transpose()?, versions: self.versions })
    }
}

/// No `m`: who means months must not get minutes.
fn age(text: &str) -> Option<Duration> {
    let text = text.trim().to_ascii_lowercase();
    let (number, unit) = text.split_at(text.find(|it: char| !it.is_ascii_digit())?);
    let unit = match unit.trim_start() {
        "h" | "hours" => HOUR,
        "d" | "day" | "days" => DAY,
        _ => return None,
    };
    let age = Duration::from_secs(u64::from(number.parse::<u32>().ok()?) * unit);
    (age >= RetentionSettings::AGE_MIN).then_some(age)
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
        for (text, hours) in [("2h", 2), ("36 hours", 36), ("30d", 720), (" 1 Day ", 24)] {
            assert_eq!(age(text), Some(Duration::from_secs(hours * HOUR)), "{text}");
        }
        for text in ["", "30", "d", "1h", "0d", "600m", "-3d", "1.5d", "99999999999d"] {
            assert_eq!(age(text), None, "{text}");
        }
    }
}
