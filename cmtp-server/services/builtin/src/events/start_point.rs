//! The start point of a stream: a sequence number or a time.

use std::ops::Range;

use cmtp_codec::Layer;
use cmtp_server_core::service::fields::text;
use cmtp_server_core::service::order::unreadable;
use cmtp_server_store::journal::Follower;
use cmtp_server_store::refusal::Refusal;
use jiff::Timestamp;

/// A start point, parsed from a field of an origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StartPoint {
    Number(u64),
    /// Microseconds since 1970.
    Time(u64),
}

impl StartPoint {
    /// Parses the field `name`, if present.
    pub(crate) fn read(origin: &Layer, name: &str) -> Result<Option<Self>, Refusal> {
        let detail = || {
            format!("the field {name} is neither a number nor a time such as 2026-12-24T20:00:00Z")
        };
        text(origin, name)?
            .map(|text| Self::of(text).ok_or_else(|| Refusal::bad_request(detail())))
            .transpose()
    }

    fn of(text: &str) -> Option<Self> {
        if let Ok(number) = text.parse() {
            return Some(Self::Number(number));
        }
        let time: Timestamp = text.parse().ok()?;
        // A time before 1970 precedes all events.
        Some(Self::Time(u64::try_from(time.as_microsecond()).unwrap_or_default()))
    }

    /// Resolves the start point to a number. A time resolves to the first number in `range` at or
    /// after that time, or to `range.end` if all are earlier. `time_of` must be ascending.
    pub(crate) fn number(
        self,
        range: Range<u64>,
        time_of: impl Fn(u64) -> Result<u64, Refusal>,
    ) -> Result<u64, Refusal> {
        let wanted = match self {
            Self::Number(number) => return Ok(number),
            Self::Time(wanted) => wanted,
        };
        let Range { start: mut first, mut end } = range;
        while first < end {
            let middle = first + (end - first) / 2;
            if time_of(middle)? < wanted { first = middle + 1 } else { end = middle }
        }
        Ok(first)
    }
}

/// Returns the time at which an entry was journaled. For a pruned one, that is a later time.
pub(crate) fn time_of(journal: &Follower, entry: u64) -> Result<u64, Refusal> {
    Ok(journal.stated_time(entry).map_err(|error| unreadable(&error))?.unwrap_or(u64::MAX))
}

/// Origin field that sets the start point.
pub(super) const FROM: &str = "from";

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn a_time_resolves_to_the_first_event_at_or_after_it() {
        let times = [10, 20, 20, 30];
        let begins = |text: &str| {
            let time_of = |number: u64| Ok(times[usize::try_from(number).unwrap() - 1]);
            StartPoint::of(text).unwrap().number(1..5, time_of).unwrap()
        };
        assert_eq!((begins("7"), begins("1969-01-01T00:00:00Z")), (7, 1));
        for (text, number) in [
            ("1970-01-01T00:00:00.000010Z", 1),
            ("1970-01-01T00:00:00.000011Z", 2),
            ("1970-01-01T00:00:00.00002Z", 2),
            ("1970-01-01T00:00:00.000021Z", 4),
            ("1970-01-01T01:00:00+01:00", 1),
            ("1970-01-01T00:00:01Z", 5),
        ] {
            assert_eq!(begins(text), number, "{text}");
        }
        assert_eq!((StartPoint::of("yesterday"), StartPoint::of("")), (None, None));
    }
}
