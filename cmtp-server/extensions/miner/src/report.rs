//! Progress, warnings and the counts of outcomes.

use std::fmt;
use std::time::{Duration, Instant};

use cmtp_base::program::Progress;
use cmtp_codec::display::{count, printable};

use crate::outcome::Outcome;
use crate::source::QueuePosition;

/// A function that prints a diagnostic line.
pub type Note = fn(&dyn fmt::Display);

/// Outcome counts and their progress display.
pub(super) struct Report {
    note: Note,
    /// Started with the first outcome, because only then the amount of work is known.
    bar: Option<Progress>,
    /// The length of the file, unless it may still grow.
    size: Option<u64>,
    /// The offsets of the first record of this run, and of the furthest that has an outcome.
    range: Option<(u64, u64)>,
    started: Instant,
    logged: Instant,
    counts: Counts,
    has_warned: bool,
    doubts: Vec<&'static str>,
}

/// The number of lines with each kind of outcome.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    /// Requests that succeeded.
    pub succeeded: u64,
    /// Requests that failed or timed out.
    pub failed: u64,
    /// Lines that are not requests.
    pub invalid: u64,
    /// Lines whose outcome an earlier run has published.
    pub already_done: u64,
}

/// The totals of a run.
#[derive(Clone, Copy, Debug)]
pub struct Summary {
    /// The lines that were processed.
    pub counts: Counts,
    /// Whether there was a warning.
    pub has_warned: bool,
}

impl Report {
    pub(super) fn new(size: Option<u64>, note: Note) -> Self {
        let (now, counts) = (Instant::now(), Counts::default());
        Self {
            note,
            bar: None,
            size,
            range: None,
            started: now,
            logged: now,
            counts,
            has_warned: false,
            doubts: Vec::new(),
        }
    }

    pub(super) fn count(&mut self, position: QueuePosition, outcome: &Outcome) {
        let (first, furthest) = self.range.get_or_insert((position.at, position.at));
        *furthest = position.at.max(*furthest);
        let total = self.size.map(|size| size.saturating_sub(*first));
        self.bar.get_or_insert_with(|| Progress::new(total));
        match outcome {
            Outcome::Succeeded => self.counts.succeeded += 1,
            Outcome::Failed(reason) => {
                self.counts.failed += 1;
                if self.counts.failed == 1 {
                    let (line, reason) = (position.line + 1, printable(reason));
                    self.note(format_args!(
                        "line {line} failed: {reason} (later failures are only in the outcomes)"
                    ));
                }
            }
            Outcome::AlreadyDone => self.counts.already_done += 1,
            Outcome::Invalid(reason) => {
                self.counts.invalid += 1;
                if self.counts.invalid <= INVALID_SHOWN {
                    self.warn(&format!("line {}: {reason}", position.line + 1));
                } else if self.counts.invalid == INVALID_SHOWN + 1 {
                    self.warn("further invalid lines are reported only in the outcomes");
                }
            }
        }
    }

    pub(super) fn warn(&mut self, warning: &str) {
        self.has_warned = true;
        self.note(format_args!("warning: {}", printable(warning)));
    }

    /// Warns about an ambiguous line, once for each kind of ambiguity.
    pub(super) fn doubt(&mut self, position: QueuePosition, doubt: &'static str) {
        if !self.doubts.contains(&doubt) {
            self.doubts.push(doubt);
            self.warn(&format!("line {}, and any like it: {doubt}", position.line + 1));
        }
    }

    pub(super) fn note(&self, text: impl fmt::Display) {
        match &self.bar {
            Some(bar) => bar.suspend(|| (self.note)(&text)),
            None => (self.note)(&text),
        }
    }

    /// Updates the bar on a terminal. Elsewhere, prints a line each minute.
    pub(super) fn show(&mut self) {
        let (Some(bar), Some((first, furthest))) = (&self.bar, self.range) else { return };
        let Counts { succeeded, failed, invalid, .. } = self.counts;
        let rate = (succeeded + failed + invalid) as f64 / self.started.elapsed().as_secs_f64();
        let text = || format!("{}, {rate:.0}/s", self.counts);
        bar.update(furthest - first, text);
        if !bar.is_visible() && self.logged.elapsed() >= Duration::from_secs(60) {
            (self.note)(&text());
            self.logged = Instant::now();
        }
    }

    /// Removes the progress display, and returns the totals.
    pub(super) fn finish(self) -> Summary {
        drop(self.bar);
        Summary { counts: self.counts, has_warned: self.has_warned }
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} succeeded, {} failed",
            count(self.succeeded, "request", "requests"),
            self.failed
        )?;
        match self.invalid {
            0 => {}
            1 => f.write_str(", 1 invalid line")?,
            invalid => write!(f, ", {invalid} invalid lines")?,
        }
        if self.already_done > 0 {
            write!(f, "; {} already had an outcome", self.already_done)?;
        }
        Ok(())
    }
}

const INVALID_SHOWN: u64 = 10;
