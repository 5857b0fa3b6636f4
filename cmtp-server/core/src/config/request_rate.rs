//! The key `rate` of a plan.

use std::fmt;
use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};

/// A number of requests in a period.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(try_from = "Written", into = "Written")]
pub struct RequestRate {
    pub count: NonZeroU32,
    /// `None` for a plain number, which counts in each second, and beyond which requests wait.
    pub period: Option<Period>,
}

/// The unit of a rate such as `100/minute`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Period {
    name: &'static str,
    pub seconds: u64,
}

#[derive(Deserialize, Serialize)]
#[serde(untagged, expecting = "expected a number above 0, or a rate such as \"100/minute\"")]
enum Written {
    Number(NonZeroU32),
    Text(String),
}

impl From<NonZeroU32> for RequestRate {
    fn from(count: NonZeroU32) -> Self {
        Self { count, period: None }
    }
}

impl TryFrom<Written> for RequestRate {
    type Error = &'static str;

    fn try_from(written: Written) -> Result<Self, Self::Error> {
        let read = |text: &str| {
            let (count, unit) = text.split_once('/')?;
            let period = PERIODS.into_iter().find(|it| it.name == unit.trim())?;
            Some(Self { count: count.trim().parse().ok()?, period: Some(period) })
        };
        match written {
            Written::Number(count) => Ok(count.into()),
            Written::Text(text) => read(&text).ok_or(EXPECTED),
        }
    }
}

impl From<RequestRate> for Written {
    fn from(RequestRate { count, period }: RequestRate) -> Self {
        match period {
            Some(period) => Self::Text(format!("{count}/{}", period.name)),
            None => Self::Number(count),
        }
    }
}

impl fmt::Display for RequestRate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.period {
            Some(period) => write!(f, "{} requests per {}", self.count, period.name),
            None => write!(f, "{} requests a second", self.count),
        }
    }
}

const PERIODS: [Period; 4] = [
    Period { name: "second", seconds: 1 },
    Period { name: "minute", seconds: 60 },
    Period { name: "hour", seconds: 3600 },
    Period { name: "day", seconds: 86_400 },
];
const EXPECTED: &str = "expected a rate such as \"100/minute\", with second, minute, hour or day";
