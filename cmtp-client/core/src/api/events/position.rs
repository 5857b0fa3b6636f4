//! A follower's position, as sent in the `previous` field.

use std::fmt;
use std::time::SystemTime;

use jiff::Timestamp;

/// An event's number and time. A node on a disk snapshot reuses numbers, but not both together.
#[derive(Clone, Copy, Debug)]
pub(super) struct EventPosition {
    pub(super) sequence: u64,
    pub(super) time: Option<Timestamp>,
}

impl EventPosition {
    pub(super) fn new(sequence: u64, time: Option<SystemTime>) -> Self {
        Self { sequence, time: time.and_then(|time| time.try_into().ok()) }
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        let (sequence, time) = text.split_once(' ').unwrap_or((text, ""));
        Some(Self { sequence: sequence.parse().ok()?, time: time.parse().ok() })
    }
}

impl fmt::Display for EventPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.sequence)?;
        if let Some(time) = self.time {
            write!(f, " {time}")?;
        }
        Ok(())
    }
}

pub(super) const PREVIOUS: &str = "previous";
