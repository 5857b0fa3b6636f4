//! [RET-6] The time by which messages expire and are pruned.
//!
//! A node can't tell a jump of the wall clock from an outage, so neither counts until the operator has confirmed the
//! date. The journal soon has the wrong time too, so a file has the trusted one for the next start.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use cmtp_base::files::{Existing, write_whole};
use cmtp_base::text::format_duration;
use cmtp_server_core::config::{Config, RetentionSettings};
use cmtp_server_store::clock::steady::{ClockReading, SteadyClock};
use cmtp_server_store::clock::{self, micros};
use cmtp_server_store::journal::Journal;
use jiff::civil::Date;
use jiff::tz::TimeZone;
use tokio::task::spawn_blocking;

use crate::evidence::destroy::blocking;
use crate::evidence::retention::HOUR;

/// A [`SteadyClock`] that outlasts restarts, and follows no jump by itself.
pub(super) struct TrustedClock {
    steady: SteadyClock,
    file: PathBuf,
    /// The last attempt to write the file.
    saved: Option<Instant>,
}

/// The settings that a `TrustedClock` depends on.
#[derive(Clone, Copy)]
pub struct ClockRules {
    /// `retention.clock-wait`. Zero turns all checks off.
    wait: Duration,
    confirmed: Option<Date>,
    /// The lag beyond `wait` that causes no warning, in microseconds.
    tolerance: u64,
    /// Whether anything expires.
    is_used: bool,
}

/// One reading of a [`TrustedClock`]. Times are in microseconds since 1970.
pub(super) struct TrustedTime {
    pub(super) now: u64,
    wall: u64,
    /// Whether `now` is far behind, and does not catch up until the operator confirms the date.
    pub(super) is_held: bool,
}

impl TrustedClock {
    /// Starts from the time in the data directory `data`, or else from the newest entry that is old enough. Later entries
    /// may come from earlier starts under a wrong clock.
    pub(super) async fn start(journal: &Arc<Journal>, data: &Path, rules: ClockRules) -> Self {
        let now = read_clocks();
        let before = now.wall.saturating_sub(micros(rules.wait));
        let file = data.join(FILE);
        let path = file.clone();
        let read = move |journal: &Journal| {
            let saved = fs::read_to_string(path).ok().and_then(|it| it.trim().parse().ok());
            // If the journal can't be read, it shows no time to have passed.
            saved.unwrap_or_else(|| {
                let entry = journal.follow().last_until(before);
                entry.map_or(0, |entry| entry.map_or(before, |it| it.time))
            })
        };
        let time = blocking(journal, read).await.unwrap_or(0);
        Self { steady: SteadyClock::new(time, now), file, saved: None }
    }

    /// Reads the clock, and saves its time now and then.
    pub(super) async fn read(&mut self, rules: ClockRules) -> TrustedTime {
        let time = self.advance(read_clocks(), rules);
        let is_due = self.saved.is_none_or(|at| at.elapsed() >= SAVE_INTERVAL);
        if is_due && rules.is_used && !rules.wait.is_zero() {
            self.saved = Some(Instant::now());
            let file = self.file.clone();
            let text = format!("{}\n", self.steady.passed());
            let write = move || write_whole(&file, text.as_bytes(), Existing::Replace);
            if let Ok(Err(error)) = spawn_blocking(write).await {
                tracing::warn!(%error, "cannot save the time of retention");
            }
        }
        time
    }

    fn advance(&mut self, reading: ClockReading, rules: ClockRules) -> TrustedTime {
        let ClockReading { wall, .. } = reading;
        // First count the uptime since the last reading, because a long sweep is no jump.
        self.steady.advance_if(reading, rules.wait, false);
        let passed = self.steady.passed();
        let is_trusted = wall <= passed || rules.confirms(wall);
        let now = self.steady.advance_if(reading, rules.wait, is_trusted);
        if self.steady.passed().abs_diff(passed) > HOUR {
            self.saved = None;
        }
        TrustedTime { now, wall, is_held: !is_trusted && rules.is_late(wall - now) }
    }
}

impl ClockRules {
    pub fn of(config: &Config) -> Self {
        Self {
            wait: config.retention_clock_wait,
            confirmed: config.retention_confirmed_date,
            tolerance: config.retention.age.map_or(LAG_MAX, |age| micros(age).min(LAG_MAX)),
            is_used: config.retention != RetentionSettings::default(),
        }
    }

    /// Returns whether a steady wall clock counts, although it is ahead of the trusted time.
    fn confirms(&self, wall: u64) -> bool {
        // A day's difference allows for the operator's time zone, and for midnight during the wait.
        let is_near = |(confirmed, today): (Date, Date)| (today - confirmed).get_days().abs() <= 1;
        self.wait.is_zero() || self.confirmed.zip(date_of(wall)).is_some_and(is_near)
    }

    fn is_late(&self, lag: u64) -> bool {
        // The first start lags by about `wait`.
        lag > micros(self.wait).saturating_add(self.tolerance)
    }
}

impl TrustedTime {
    /// Returns a warning if this time is far behind the wall clock.
    pub(super) fn warning(&self, rules: ClockRules) -> Option<String> {
        let ahead = self.wall - self.now;
        if !rules.is_late(ahead) {
            return None;
        }
        let advice = if self.is_held {
            let today = date_of(self.wall)?;
            format!(
                "calls expire that much later until you correct the clock, or confirm its date: if today is {today}, \
                 set confirmed-date = \"{today}\" under [retention], and reload"
            )
        } else {
            format!(
                "retention follows once the clock has run steadily for {} (retention.clock-wait), so correct it now \
                 if it is wrong",
                format_duration(rules.wait)
            )
        };
        Some(format!(
            "the clock jumped ahead by about {}, or the node was down for that long in all; {advice}",
            format_duration(Duration::from_secs(ahead / HOUR * 3_600))
        ))
    }
}

fn date_of(time: u64) -> Option<Date> {
    clock::on_calendar(time).map(|it| TimeZone::UTC.to_datetime(it).date())
}

fn read_clocks() -> ClockReading {
    ClockReading { wall: clock::now(), monotonic: Instant::now() }
}

/// The file in the data directory, with microseconds since 1970.
const FILE: &str = "retention-time";
/// The longest lag without a warning, in microseconds.
const LAG_MAX: u64 = 24 * HOUR;
/// Each restart adds up to this time to the lag.
const SAVE_INTERVAL: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use jiff::civil::date;

    use super::*;

    #[test]
    fn a_jump_counts_only_with_its_date() {
        // [RET-6]
        let start = Instant::now();
        let at = |hours: u64, wall: u64| ClockReading {
            wall: wall * HOUR,
            monotonic: start + Duration::from_secs(hours * 3_600),
        };
        let steady = SteadyClock::new(100 * HOUR, at(0, 100));
        let mut clock = TrustedClock { steady, file: PathBuf::new(), saved: None };
        // Hours since the start, the wall clock, the confirmed day of January 1970, and the trusted time.
        for (hours, wall, confirmed, time) in [
            // Two short jumps.
            (1, 111, None, 101),
            (2, 112, None, 102),
            (3, 123, None, 103),
            (4, 124, None, 104),
            (5, 125, Some(6), 125),
            // A pause between two readings.
            (50, 170, None, 170),
            // Briefly set back.
            (51, 5, None, 5),
            (52, 172, None, 172),
            // A long jump, to 21 January.
            (53, 480, None, 173),
            (63, 490, None, 183),
            (64, 491, Some(8), 184),
            (65, 492, Some(31), 185),
            (66, 493, Some(21), 493),
            // The confirmation does not cover the next jump.
            (67, 700, Some(21), 494),
            (69, 702, Some(21), 496),
        ] {
            let confirmed = confirmed.map(|day| date(1970, 1, day));
            let wait = Duration::from_secs(3_600);
            let rules = ClockRules { wait, confirmed, tolerance: LAG_MAX, is_used: true };
            assert_eq!(
                clock.advance(at(hours, wall), rules).now,
                time * HOUR,
                "after {hours} hours"
            );
        }
    }
}
