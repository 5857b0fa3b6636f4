//! [FLT-17] The waits of a fleet, which all follow from one value.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// A fleet's silence in seconds, with the times that depend on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "u64")]
pub struct Pace(u64);

impl Pace {
    /// Its lease outlasts the longest `archive.interval-ms`, and ends three seconds before the silence. The
    /// storage's times have whole seconds.
    pub const SHORTEST: Self = Self(9);
    /// Also the longest.
    pub const DEFAULT: Self = Self(90);

    /// Returns the age of a report from which its node counts as gone.
    pub const fn silence(self) -> Duration {
        Duration::from_secs(self.0)
    }

    /// Returns the time after a report for which its node may start to upload an object. The rest of the
    /// silence is for that request.
    pub(super) fn lease(self) -> Duration {
        self.silence() * 2 / 3
    }

    /// Returns the time after which a running node repeats its report.
    pub fn interval(self) -> Duration {
        self.lease() / 3
    }
}

impl Default for Pace {
    fn default() -> Self {
        Self::DEFAULT
    }
}

impl TryFrom<u64> for Pace {
    type Error = &'static str;

    fn try_from(seconds: u64) -> Result<Self, Self::Error> {
        let is_valid = (Self::SHORTEST.0..=Self::DEFAULT.0).contains(&seconds);
        is_valid.then_some(Self(seconds)).ok_or("expected a silence from 9s to 90s")
    }
}
