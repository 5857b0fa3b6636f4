//! The report: medians, ratios, and whether the floors are met.

use std::fmt::Write;

use serde_json::{Value, json};

use crate::cell::{Cell, Measure};

/// All cells and their measurements.
pub(crate) struct Table {
    pub(crate) rows: Vec<Row>,
}

/// A cell, with one measure for each round.
pub(crate) struct Row {
    pub(crate) cell: Cell,
    pub(crate) measured: Vec<Measure>,
}

/// The minimum and target ratio between the rates of two cells, identified by key.
struct Floor {
    of: &'static str,
    to: &'static str,
    least: f64,
    goal: f64,
}

impl Table {
    /// Selects the cells whose key starts with one of `only`, or all cells if it is empty.
    pub(crate) fn new(cells: Vec<Cell>, only: &[String]) -> Self {
        let wanted =
            |cell: &Cell| only.is_empty() || only.iter().any(|it| cell.key.starts_with(it));
        let rows = cells.into_iter().filter(wanted);
        Self { rows: rows.map(|cell| Row { cell, measured: Vec::new() }).collect() }
    }

    fn row(&self, key: &str) -> Option<&Row> {
        self.rows.iter().find(|row| row.cell.key == key)
    }

    /// The median over the rounds of the ratio of two rates in one round.
    fn ratio(&self, of: &str, to: &str) -> Option<f64> {
        self.ratio_by(of, to, |it| it.rate)
    }

    /// Returns the factor by which a busy caller increases a light caller's p99.
    fn fairness(&self) -> Option<f64> {
        self.ratio_by("ten-beside", "ten", |it| it.p99)
    }

    fn ratio_by(&self, of: &str, to: &str, by: fn(&Measure) -> f64) -> Option<f64> {
        let (of, to) = (self.row(of)?, self.row(to)?);
        let pairs = of.measured.iter().zip(&to.measured);
        median(pairs.map(|(of, to)| by(of) / by(to)))
    }

    fn floors(&self) -> impl Iterator<Item = (&Floor, f64)> {
        FLOORS.iter().filter_map(|floor| Some((floor, self.ratio(floor.of, floor.to)?)))
    }

    /// Returns a floor's ratio with the ceiling in place of the node. A higher floor is
    /// unreachable.
    fn reach(&self, floor: &Floor) -> Option<f64> {
        let (_, ceiling) = CEILINGS.iter().find(|(of, _)| *of == floor.of)?;
        self.ratio(ceiling, floor.to)
    }

    pub(crate) fn to_markdown(&self, conditions: &str) -> String {
        let mut text = format!(
            "{conditions}\n\n\
             | | thousand req/s | ÷ raw quinn | p50 / p99 µs | server CPU µs per request |\n\
             |---|---|---|---|---|\n"
        );
        for row in &self.rows {
            let ratio = self.ratio(row.cell.key, BASE);
            let ratio = ratio.map_or(String::new(), |ratio| format!("{ratio:.2}"));
            // Writing to a string does not fail.
            let _written = writeln!(
                text,
                "| {} | {} | {ratio} | {:.0} / {:.0} | {:.1} |",
                row.cell.name,
                thousands(row.median(|it| it.rate)),
                row.median(|it| it.p50),
                row.median(|it| it.p99),
                row.median(|it| it.cpu),
            );
        }
        text += "\n| floor | least | measured | | goal | its ceiling has |\n|---|---|---|---|---|---|\n";
        for (floor @ Floor { of, to, least, goal }, measured) in self.floors() {
            let reach = self.reach(floor).map_or(String::new(), |reach| format!("{reach:.2}"));
            let verdict = if measured >= *least { "holds" } else { "**missed**" };
            let _written = writeln!(
                text,
                "| {of} ÷ {to} | {least:.2} | {measured:.2} | {verdict} | {goal:.2} | {reach} |"
            );
        }
        if let Some(times) = self.fairness() {
            let verdict = if times <= FAIR { "holds" } else { "**missed**" };
            text += &format!(
                "| p99 of ten-beside ÷ ten | at most {FAIR:.2} | {times:.2} | {verdict} | | |\n"
            );
        }
        text
    }

    pub(crate) fn to_json(&self) -> Value {
        let cells = self.rows.iter().map(|row| {
            let value = json!({
                "name": row.cell.name,
                "in_flight": row.cell.in_flight,
                "requests_per_second": row.median(|it| it.rate),
                "ratio_to_quinn": self.ratio(row.cell.key, BASE),
                "p50_us": row.median(|it| it.p50),
                "p99_us": row.median(|it| it.p99),
                "server_cpu_us": row.median(|it| it.cpu),
                "rates": row.measured.iter().map(|it| it.rate).collect::<Vec<_>>(),
            });
            (row.cell.key.to_owned(), value)
        });
        let floors = self.floors().map(|(floor, measured)| {
            json!({
                "of": floor.of, "to": floor.to, "least": floor.least, "goal": floor.goal,
                "measured": measured, "holds": measured >= floor.least, "ceiling": self.reach(floor),
            })
        });
        json!({
            "cells": cells.collect::<serde_json::Map<_, _>>(),
            "p99_beside_busy": self.fairness(),
            "floors": floors.collect::<Vec<_>>(),
        })
    }
}

impl Row {
    fn median(&self, of: impl Fn(&Measure) -> f64) -> f64 {
        median(self.measured.iter().map(of)).unwrap_or(f64::NAN)
    }
}

fn thousands(rate: f64) -> String {
    let digits = if rate < 1000.0 { 3 } else { 1 };
    format!("{:.digits$}", rate / 1000.0)
}

/// Returns the middle value, or the mean of the middle two.
fn median(values: impl Iterator<Item = f64>) -> Option<f64> {
    let mut values: Vec<_> = values.collect();
    values.sort_by(f64::total_cmp);
    let (low, high) = (values.len().checked_sub(1)? / 2, values.len() / 2);
    Some(f64::midpoint(values[low], values[high]))
}

/// The cell that the others are divided by.
const BASE: &str = "quinn";
/// Maximum factor by which a busy caller may increase the p99 of others.
const FAIR: f64 = 3.0;
/// Node cells, each paired with the ceiling cell that does only the required work.
const CEILINGS: [(&str, &str); 3] =
    [("async", "ceiling"), ("plain", "ceiling-plain"), ("layered", "ceiling-nats")];
/// Ratios that the node must reach. A ceiling is the minimum cost of the node's work, so it is more
/// informative than a peer on a machine with few cores.
const FLOORS: [Floor; 12] = [
    Floor { of: "async", to: "ceiling", least: 0.75, goal: 0.9 },
    Floor { of: "async", to: "h3", least: 1.6, goal: 2.0 },
    Floor { of: "async", to: "tonic", least: 2.4, goal: 3.0 },
    Floor { of: "plain", to: "ceiling-nats", least: 0.7, goal: 0.9 },
    Floor { of: "plain", to: "gateway", least: 2.4, goal: 3.0 },
    Floor { of: "layered", to: "gateway", least: 1.8, goal: 2.4 },
    Floor { of: "http-async", to: "http-nginx", least: 0.5, goal: 0.5 },
    // An API route must be no slower than a target route, which has 0.18 of nginx.
    Floor { of: "http-api", to: "http-nginx", least: 0.18, goal: 0.5 },
    Floor { of: "http-api", to: "http-async", least: 1.0, goal: 1.0 },
    Floor { of: "put-one", to: "put", least: 0.5, goal: 0.5 },
    Floor { of: "wal-256", to: "async-256", least: 0.8, goal: 0.8 },
    Floor { of: "async-verified", to: "async", least: 0.85, goal: 0.9 },
];
