//! Parsing and formatting of durations and timestamps.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use jiff::civil::DateTime;
use jiff::fmt::friendly;
use jiff::tz::TimeZone;
use jiff::{Span, SpanRelativeTo, Timestamp};

use crate::text::value;

/// Parses a duration such as `90`, `30s`, `5m`, `1h30m`, `7d`, `2 weeks` or `PT5M`.
///
/// A number without a unit is seconds. A day has 24 hours.
///
/// ```
/// assert_eq!(cmtp_base::text::duration("1h30m")?.as_secs(), 5400);
/// # Ok::<(), cmtp_base::text::BadDuration>(())
/// ```
///
/// # Errors
/// [`BadDuration`] for any other text. Months and years are rejected, because their length varies.
pub fn duration(text: &str) -> Result<Duration, BadDuration> {
    let typed = value(text);
    if let Ok(seconds) = typed.parse() {
        return Ok(Duration::from_secs(seconds));
    }
    let parse = || {
        // Other programs read a capital M as months. A comma may be a decimal mark or a thousands
        // separator.
        let is_iso = typed.starts_with('P');
        if typed.contains(',') || (typed.ends_with('M') && !is_iso) {
            return None;
        }
        let span: Span = typed.to_ascii_lowercase().parse().ok()?;
        span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?.try_into().ok()
    };
    parse().ok_or_else(|| BadDuration::Syntax { text: text.to_owned() })
}

/// Parses a [`duration`] that may have months and years, such as `7y` or `18 months`.
///
/// The result is at least as long as that period from any date: a month has 31 days, and the first of
/// every four years has 366.
///
/// # Errors
/// [`BadDuration`] for any other text, and for minutes beside years, which may mean months.
pub fn period(text: &str) -> Result<Duration, BadDuration> {
    let calendar = || {
        let typed = Some(value(text)).filter(|it| !it.contains(','))?;
        let span: Span = typed.to_ascii_lowercase().parse().ok()?;
        let months = 12 * i64::from(span.get_years()) + i64::from(span.get_months());
        let months = u64::try_from(months).ok().filter(|it| *it > 0 && span.get_minutes() == 0)?;
        let years = months / 12;
        let days = 365 * years + years.div_ceil(4) + 31 * (months % 12);
        let rest = span.years(0).months(0).to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
        Duration::from_secs(days * DAY).checked_add(rest.try_into().ok()?)
    };
    duration(text).or_else(|error| calendar().ok_or(error))
}

/// Parses a [`duration`] of whole seconds, from one second to `max` seconds.
///
/// # Errors
/// [`BadDuration`] names the range.
pub fn seconds(text: &str, max: u64) -> Result<u64, BadDuration> {
    let duration = duration(text)?;
    if duration.subsec_nanos() != 0 || !(1..=max).contains(&duration.as_secs()) {
        return Err(BadDuration::Range { text: text.to_owned(), max: Duration::from_secs(max) });
    }
    Ok(duration.as_secs())
}

/// Parses a point in time: `2026-12-24`, `2026-12-24 20:00`, `2026-12-24T20:00+01:00`, or how long
/// ago as a [`period`], such as `2h` or `7y`.
///
/// A month such as `2026-12` is its first day. A time without an offset is in UTC. A time before 1970 counts as the start of 1970.
///
/// # Errors
/// [`BadTime`] for any other text, for a number without a unit, and for a time of day without a
/// date.
pub fn time(text: &str) -> Result<SystemTime, BadTime> {
    let typed = value(text);
    let absolute = || {
        let is_month =
            typed.split_once('-').is_some_and(|(year, month)| (year.len(), month.len()) == (4, 2));
        let civil = if is_month { format!("{typed}-01") } else { typed.to_owned() };
        let in_utc = || TimeZone::UTC.to_timestamp(civil.parse::<DateTime>().ok()?).ok();
        // A zone in brackets and no offset would be read as UTC.
        let time =
            typed.parse::<Timestamp>().ok().or_else(|| in_utc().filter(|_| !typed.contains('[')));
        SystemTime::try_from(time?).ok()
    };
    let relative = || {
        // `10:30:00` is also a valid duration, but means a time of day.
        let span = typed.strip_suffix(" ago").or((!typed.contains(':')).then_some(typed))?;
        let ago = period(span).ok()?;
        Some(crate::clock::system_time().checked_sub(ago).unwrap_or(UNIX_EPOCH))
    };
    let is_number = typed.parse::<u64>().is_ok();
    let time = absolute().or_else(relative).filter(|_| !is_number);
    time.map(|time| time.max(UNIX_EPOCH)).ok_or_else(|| BadTime { text: text.to_owned() })
}

/// Formats a duration so that [`duration`] reads it back, such as `1d 12h`.
pub fn format_duration(duration: Duration) -> String {
    let (days, rest) = (duration.as_secs() / DAY, duration.as_secs() % DAY);
    let rest = Duration::new(rest, duration.subsec_nanos());
    let clock = friendly::SpanPrinter::new().unsigned_duration_to_string(&rest);
    match days {
        0 => clock,
        _ if rest.is_zero() => format!("{days}d"),
        _ => format!("{days}d {clock}"),
    }
}

/// A text that is not an acceptable duration.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BadDuration {
    /// Not a duration.
    #[error("{text:?} is not a duration; use a number and a unit, such as 30s, 5m, 2h or 7d")]
    Syntax {
        /// The text.
        text: String,
    },
    /// Too short, too long, or not whole seconds.
    #[error("{text:?} is out of range; use whole seconds from 1s{}", up_to(*max))]
    Range {
        /// The text.
        text: String,
        /// The longest duration allowed.
        max: Duration,
    },
}

/// A text that is not a point in time.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not a time; use 2026-12-24, 2026-12-24T20:00Z, or how long ago, such as 2h")]
pub struct BadTime {
    /// The text.
    pub text: String,
}

fn up_to(max: Duration) -> String {
    if max.as_secs() == u64::MAX { String::new() } else { format!(" to {}", format_duration(max)) }
}

const DAY: u64 = 24 * 60 * 60;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn durations_take_every_usual_unit() {
        let cases = [
            ("90", 90),
            ("30s", 30),
            ("5m", 300),
            ("5 min", 300),
            ("1.5h", 5400),
            ("1h30m", 5400),
            ("36 hours", 129_600),
            (" 1 Day ", DAY),
            ("2w", 14 * DAY),
            ("PT5M", 300),
        ];
        for (text, seconds) in cases {
            let parsed = duration(text).unwrap();
            assert_eq!(parsed, Duration::from_secs(seconds), "{text}");
            assert_eq!(duration(&format_duration(parsed)), Ok(parsed), "{text}");
        }
        for text in ["", "d", "-3d", "3d ago", "1mo", "6M", "1y", "1,000s", "1.5", "99999999999d"] {
            assert!(duration(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_range_error_names_the_limit() {
        assert_eq!(seconds("15m", 900), Ok(900));
        for text in ["0", "901", "30d", "1500ms"] {
            assert!(seconds(text, 900).unwrap_err().to_string().ends_with("from 1s to 15m"));
        }
    }

    #[test]
    fn times_are_dates_timestamps_or_ages() {
        let noon = UNIX_EPOCH + Duration::from_secs(1_772_366_400);
        for text in ["2026-03-01T12:00Z", "2026-03-01 12:00", "2026-03-01T13:00:00+01:00"] {
            assert_eq!(time(text), Ok(noon), "{text}");
        }
        assert_eq!(time("2026-03-01"), Ok(noon - Duration::from_secs(DAY / 2)));
        assert_eq!(time("1900-01-01"), Ok(UNIX_EPOCH));
        for (text, days) in [("2d", 2), ("2 days ago", 2), ("7y", 2557), ("3 months ago", 93)] {
            let latest = |now: SystemTime| now - Duration::from_secs(days * DAY);
            let before = latest(SystemTime::now());
            let parsed = time(text).unwrap();
            assert!((before..=latest(SystemTime::now())).contains(&parsed), "{text}");
        }
        for text in
            ["", "2026", "20260301", "03/01/2026", "10:30:00", "2026-03-01T12:00[Asia/Tokyo]"]
        {
            assert!(time(text).is_err(), "{text}");
        }
    }
}
