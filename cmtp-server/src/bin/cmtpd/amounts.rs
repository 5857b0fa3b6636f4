//! Short, human-readable counts, times and sizes.

use std::time::Duration;

pub(crate) use cmtp_view::value::count;

/// Formats a duration in the largest unit that gives at least 2, such as `47 h`.
pub(crate) fn span(seconds: u64) -> String {
    let units = [("days", 86_400), ("h", 3_600), ("min", 60)];
    let unit = units.into_iter().find(|(_, length)| seconds >= 2 * length);
    unit.map_or_else(
        || format!("{seconds} s"),
        |(unit, length)| format!("{} {unit}", seconds / length),
    )
}

/// Formats a size in the SI unit that leaves one to three digits before the point.
pub(crate) fn bytes(bytes: u64) -> String {
    bytesize::ByteSize(bytes).display().si().to_string()
}

/// Formats a request latency in s, ms or µs.
pub(crate) fn latency(time: Duration) -> String {
    match time.as_secs_f64() {
        seconds if seconds >= 1.0 => format!("{seconds:.1} s"),
        seconds if seconds >= 1e-3 => format!("{:.1} ms", seconds * 1e3),
        seconds => format!("{:.0} µs", seconds * 1e6),
    }
}

/// Formats seconds since 1970 as a date and time in UTC.
pub(crate) fn time(seconds: u64) -> String {
    let time = i64::try_from(seconds).ok().and_then(|it| jiff::Timestamp::from_second(it).ok());
    time.map_or_else(
        || "never".to_owned(),
        |time| time.strftime("%Y-%m-%d %H:%M:%S UTC").to_string(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_are_short() {
        let spans =
            [(0, "0 s"), (119, "119 s"), (120, "2 min"), (7_199, "119 min"), (172_800, "2 days")];
        for (seconds, text) in spans {
            assert_eq!(span(seconds), text);
        }
        for (size, text) in [(999, "999 B"), (1_500, "1.5 kB"), (23_100_000_000, "23.1 GB")] {
            assert_eq!(bytes(size), text);
        }
        for (micros, text) in [(120, "120 µs"), (1_400, "1.4 ms"), (2_000_000, "2.0 s")] {
            assert_eq!(latency(Duration::from_micros(micros)), text);
        }
        assert_eq!(time(1_700_000_000), "2023-11-14 22:13:20 UTC");
    }
}
