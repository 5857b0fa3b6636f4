//! The measurements of a run, and their medians and ratios.

use crate::measure::Measure;
use crate::row::Row;

/// The selected rows and their measurements.
pub(crate) struct Results {
    pub(crate) series: Vec<Series>,
}

/// A row, with one measure for each round.
pub(crate) struct Series {
    pub(crate) row: Row,
    pub(crate) tested: Vec<Measure>,
    /// Empty for a peer, and in a run without a baseline.
    pub(crate) baseline: Vec<Measure>,
}

/// Median and range of a value over the rounds.
#[derive(Clone, Copy)]
pub(crate) struct Spread {
    pub(crate) median: f64,
    pub(crate) min: f64,
    pub(crate) max: f64,
}

impl Results {
    pub(crate) fn get(&self, key: &str) -> Option<&Series> {
        self.series.iter().find(|series| series.row.key == key)
    }

    /// Divides the rates of two rows, if both were measured.
    pub(crate) fn rate_ratio(&self, of: &str, to: &str) -> Option<Spread> {
        Spread::ratio(&self.get(of)?.tested, &self.get(to)?.tested, |it| it.rate)
    }
}

impl Spread {
    /// Divides a value of one series by that of another, within each round.
    pub(crate) fn ratio(of: &[Measure], to: &[Measure], by: fn(&Measure) -> f64) -> Option<Self> {
        Self::of(of.iter().zip(to).map(|(of, to)| by(of) / by(to)))
    }

    fn of(values: impl Iterator<Item = f64>) -> Option<Self> {
        let mut values: Vec<_> = values.collect();
        values.sort_by(f64::total_cmp);
        let last = values.len().checked_sub(1)?;
        let median = f64::midpoint(values[last / 2], values[values.len() / 2]);
        Some(Self { median, min: values[0], max: values[last] })
    }
}

/// Returns the median of each value over the rounds.
pub(crate) fn medians(rounds: &[Measure]) -> Option<Measure> {
    let median = |by: fn(&Measure) -> f64| Some(Spread::of(rounds.iter().map(by))?.median);
    Some(Measure {
        rate: median(|it| it.rate)?,
        p50: median(|it| it.p50)?,
        p99: median(|it| it.p99)?,
        cpu: median(|it| it.cpu)?,
    })
}
