//! The verdict on a signed report from `cmtp audit verify --report`.

use std::io;

use anyhow::anyhow;
use clap::ColorChoice;
use cmtp_client::audit::ReportCheck;
use cmtp_codec::fleet::Pin;
use cmtp_view::value;
use serde_json::json;

use crate::commands::audit::verdict;
use crate::exit::{Failure, Outcome};
use crate::output::Format;
use crate::terminal::{self, printable};

/// Verifies the report `bytes`, which `file` contains. `pins` are the auditors to trust.
pub(super) fn verify(
    file: &str,
    bytes: &[u8],
    pins: &[Pin],
    format: Format,
    color: ColorChoice,
) -> Outcome {
    let auditors = pins.iter().map(|pin| pin.node()).collect::<Option<Vec<_>>>();
    let auditors =
        auditors.ok_or_else(|| anyhow!("{file} is an audit report; pin the DID of its auditor"))?;
    let ReportCheck { verdict, objection, report, .. } = ReportCheck::of(bytes, &auditors);
    let lines = Vec::from_iter(report.iter().flat_map(|it| it.lines.lines()));
    format.print_if_json(&json!({
        "verdict": verdict.name(),
        "fault": objection,
        "file": file,
        "auditor": report.map(|it| it.signer.to_string()),
        "version": report.map(|it| it.version),
        "lines": lines,
    }))?;
    let Some(report) = report.filter(|it| auditors.is_empty() || auditors.contains(&it.signer))
    else {
        let objection = objection.unwrap_or_default();
        return Err(Failure::invalid(anyhow!("{file}: invalid: {objection}")));
    };
    if !format.json {
        let painted = verdict::painted(verdict, terminal::style(&io::stdout(), color));
        let gaps = Vec::from_iter(lines.iter().filter_map(|it| it.strip_prefix("gap ")));
        let gaps = match gaps.is_empty() {
            true => String::new(),
            false => format!(", with gaps: {}", printable(&gaps.join(", "))),
        };
        let mut text = vec![format!("{painted}: an audit report by {}{gaps}", report.signer)];
        text.extend(objection.map(str::to_owned));
        text.extend(lines.iter().map(|line| with_date(line)));
        terminal::write_line(&text.join("\n  "))?;
    }
    Ok(verdict::exit(verdict))
}

/// Returns a line of a report, with a date in place of its microseconds.
fn with_date(line: &str) -> String {
    match line.split_once(' ').and_then(|(name, time)| Some((name, time.parse().ok()?))) {
        Some(("since", 0)) => "since the first entry".to_owned(),
        Some((name @ ("time" | "since" | "until"), time)) => {
            format!("{name} {}", value::time(time))
        }
        _ => printable(line),
    }
}
