//! The ratios that CMTP must reach.

use crate::measure::Measure;
use crate::results::{Results, Series, Spread};
use crate::row::{ETCD_GET, ETCD_PUT, ETCD_SINGLE, JETSTREAM, NGINX, Reference};

/// A required ratio and its measured value.
pub(crate) struct Verdict {
    pub(crate) name: String,
    pub(crate) limit: Limit,
    pub(crate) goal: Option<f64>,
    pub(crate) measured: Spread,
    /// The same ratio for the baseline build.
    pub(crate) baseline: Option<f64>,
}

#[derive(Clone, Copy)]
pub(crate) enum Limit {
    AtLeast(f64),
    AtMost(f64),
}

impl Verdict {
    pub(crate) fn is_met(&self) -> bool {
        match self.limit {
            Limit::AtLeast(least) => self.measured.median >= least,
            Limit::AtMost(most) => self.measured.median <= most,
        }
    }
}

/// Returns a verdict for each requirement whose rows were measured.
pub(crate) fn verdicts(results: &Results) -> Vec<Verdict> {
    let peers = FLOORS.iter().filter_map(|floor| floor.verdict(results));
    let regressions = results.series.iter().filter_map(regression);
    peers.chain(fairness(results)).chain(regressions).collect()
}

/// The minimum ratio between the rates of a row and its peer.
struct Floor {
    of: &'static str,
    to: Reference,
    least: f64,
    goal: Option<f64>,
}

impl Floor {
    fn verdict(&self, results: &Results) -> Option<Verdict> {
        let (of, to) = (results.get(self.of)?, results.get(self.to.key)?);
        let ratio = |of: &[Measure]| Spread::ratio(of, &to.tested, |it| it.rate);
        Some(Verdict {
            name: format!("`{}` ÷ {}", self.of, self.to.name),
            limit: Limit::AtLeast(self.least),
            goal: self.goal,
            measured: ratio(&of.tested)?,
            baseline: ratio(&of.baseline).map(|it| it.median),
        })
    }
}

/// Judges the factor by which a busy caller increases the p99 of light callers.
fn fairness(results: &Results) -> Option<Verdict> {
    let (beside, alone) = (results.get("ten-beside")?, results.get("ten-alone")?);
    Some(Verdict {
        name: "p99 of `ten-beside` ÷ `ten-alone`".to_owned(),
        limit: Limit::AtMost(3.0),
        goal: None,
        measured: Spread::ratio(&beside.tested, &alone.tested, |it| it.p99)?,
        baseline: Spread::ratio(&beside.baseline, &alone.baseline, |it| it.p99).map(|it| it.median),
    })
}

fn regression(series: &Series) -> Option<Verdict> {
    Some(Verdict {
        name: format!("`{}` ÷ baseline", series.row.key),
        limit: Limit::AtLeast(0.95),
        goal: None,
        measured: Spread::ratio(&series.tested, &series.baseline, |it| it.rate)?,
        baseline: None,
    })
}

const FLOORS: [Floor; 6] = [
    Floor { of: "put", to: ETCD_PUT, least: 1.1, goal: Some(1.5) },
    Floor { of: "get", to: ETCD_GET, least: 1.6, goal: Some(2.5) },
    Floor { of: "single", to: ETCD_SINGLE, least: 1.2, goal: None },
    Floor { of: "publish", to: JETSTREAM, least: 2.2, goal: Some(3.0) },
    Floor { of: "api-async", to: NGINX, least: 0.27, goal: Some(0.5) },
    Floor { of: "api-wal", to: NGINX, least: 0.27, goal: Some(0.5) },
];
