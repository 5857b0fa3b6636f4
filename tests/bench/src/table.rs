//! The report, as the Markdown tables of BENCHMARKS.md or as JSON.

use serde_json::{Map, Value, json};

use crate::floor::{Limit, Verdict, verdicts};
use crate::measure::Measure;
use crate::results::{Results, Series, Spread, medians};

/// Returns the table of rates, followed by the table of requirements.
pub(crate) fn to_markdown(results: &Results) -> String {
    let mut text = "\
        | Key | Setup | Requests per second | Ratio | p50 / p99 (µs) | Server CPU per request (µs) |\n\
        |---|---|--:|---|--:|--:|\n"
        .to_owned();
    text.extend(results.series.iter().filter_map(|series| rate_line(series, results)));
    let verdicts = verdicts(results);
    if !verdicts.is_empty() {
        text +=
            "\n| Ratio | Required | Goal | Median | Range | Result |\n|---|---|--:|--:|--:|---|\n";
        text.extend(verdicts.iter().map(verdict_line));
    }
    text
}

fn rate_line(Series { row, tested, .. }: &Series, results: &Results) -> Option<String> {
    let Measure { rate, p50, p99, cpu } = medians(tested)?;
    let ratios = row.peers.iter().filter_map(|peer| {
        Some(format!("{:.2} × {}", results.rate_ratio(row.key, peer.key)?.median, peer.name))
    });
    let ratios = ratios.collect::<Vec<_>>().join(", ");
    let cpu = if cpu.is_nan() { "–".to_owned() } else { format!("{cpu:.0}") };
    let (key, name, rate) = (row.key, row.name, rounded(rate));
    Some(format!("| `{key}` | {name} | {rate} | {ratios} | {p50:.0} / {p99:.0} | {cpu} |\n"))
}

fn verdict_line(verdict: &Verdict) -> String {
    let Verdict { name, limit, goal, measured: Spread { median, min, max }, baseline } = verdict;
    let limit = match limit {
        Limit::AtLeast(least) => format!("at least {least}"),
        Limit::AtMost(most) => format!("at most {most}"),
    };
    let goal = goal.map(|goal| goal.to_string()).unwrap_or_default();
    let baseline = baseline.map(|ratio| format!(" (baseline: {ratio:.2})")).unwrap_or_default();
    let result = if verdict.is_met() { "met" } else { "**missed**" };
    format!(
        "| {name} | {limit} | {goal} | {median:.2}{baseline} | {min:.2} to {max:.2} | {result} |\n"
    )
}

/// Formats a rate. From 1,000 on, it is rounded to hundreds.
fn rounded(rate: f64) -> String {
    if rate < 999.5 {
        return format!("{rate:.0}");
    }
    let hundreds = (rate / 100.0).round() as u64;
    format!("{},{}00", hundreds / 10, hundreds % 10)
}

pub(crate) fn to_json(results: &Results) -> Value {
    let cells = results.series.iter().filter_map(|Series { row, tested, baseline }| {
        let ratios = row.peers.iter().filter_map(|peer| {
            Some((peer.key.to_owned(), json!(results.rate_ratio(row.key, peer.key)?.median)))
        });
        let mut cell = rounds_to_json(tested)?;
        cell["name"] = json!(row.name);
        cell["in_flight"] = json!(row.in_flight);
        cell["ratios"] = Value::Object(ratios.collect());
        cell["baseline"] = json!(rounds_to_json(baseline));
        Some((row.key.to_owned(), cell))
    });
    let floors = verdicts(results).into_iter().map(|verdict| {
        let (bound, limit) = match verdict.limit {
            Limit::AtLeast(least) => ("least", least),
            Limit::AtMost(most) => ("most", most),
        };
        json!({
            "name": verdict.name,
            bound: limit,
            "goal": verdict.goal,
            "measured": verdict.measured.median,
            "baseline": verdict.baseline,
            "met": verdict.is_met(),
        })
    });
    json!({ "cells": cells.collect::<Map<_, _>>(), "floors": floors.collect::<Vec<_>>() })
}

fn rounds_to_json(rounds: &[Measure]) -> Option<Value> {
    let Measure { rate, p50, p99, cpu } = medians(rounds)?;
    Some(json!({
        "requests_per_second": rate,
        "p50_us": p50,
        "p99_us": p99,
        "server_cpu_us": cpu,
        "rates": rounds.iter().map(|it| it.rate).collect::<Vec<_>>(),
    }))
}
