//! The result of an audit as text.

use std::io::{self, IsTerminal};

use clap::ColorChoice;
use cmtp_client::audit::AuditReport;
use cmtp_client::text::format_duration;
use cmtp_client::{Paint, Style};
use cmtp_codec::audit::{Check, Period, Summary};
use cmtp_view::value;

use crate::commands::audit::verdict;
use crate::commands::audit::verify::PRINTED_FINDINGS_MAX;
use crate::terminal::{self, printable};

/// The form of the text.
#[derive(Clone, Copy)]
pub(super) struct TextFormat {
    pub(super) style: Style,
    /// Whether to print every counter.
    pub(super) has_counts: bool,
}

impl TextFormat {
    /// Returns the format for standard output. A pipe always gets the counters.
    pub(super) fn new(color: ColorChoice, is_verbose: bool) -> Self {
        let style = terminal::style(&io::stdout(), color);
        Self { style, has_counts: is_verbose || !io::stdout().is_terminal() }
    }

    /// Returns the whole text for one node.
    pub(super) fn node(self, report: &AuditReport) -> String {
        let verdict = report.verdict();
        let painted = verdict::painted(verdict, self.style);
        let mut lines = vec![format!("{painted}: {}{}", report.node, report.exceptions())];
        lines.extend(self.details(report));
        if report.is_trusted && verdict.has_passed() && !report.is_witnessed {
            lines.push(
                "no witness was checked: the data agrees with itself and with your earlier \
                 checkpoints, but its operator could have rewritten the rest"
                    .to_owned(),
            );
        }
        lines.extend(skipped_checks(&[&report.summary]));
        lines.extend(self.counts(report));
        lines.push("completeness not checked".to_owned());
        lines.join("\n  ")
    }

    /// Returns a node's findings, summary and caveats.
    pub(super) fn details(self, report: &AuditReport) -> Vec<String> {
        let findings = report.findings.iter().take(PRINTED_FINDINGS_MAX);
        let mut lines = Vec::from_iter(
            findings.map(|it| self.style.paint(Paint::Red, &printable(&it.to_string()))),
        );
        let more = report.summary.findings.saturating_sub(PRINTED_FINDINGS_MAX as u64);
        if more > 0 {
            lines.push(format!("and {more} more"));
        }
        lines.push(match (report.summary.entries, report.last_time()) {
            (_, None) if report.summary.is_broken => "no entry could be read".to_owned(),
            (_, None) => "the journal has no entries".to_owned(),
            (1, Some(time)) => format!("1 entry, at {}", value::time(time)),
            (entries, Some(time)) => {
                format!("{entries} entries, the last at {}", value::time(time))
            }
        });
        lines.extend(report.last_time().map(|_| period(report.summary.period)));
        lines.extend(report.last_time().map(|_| messages(&report.summary)));
        lines.extend(receipts(&report.summary));
        lines.extend(report.caveats().iter().map(|it| self.style.paint(Paint::Yellow, &it.text)));
        lines
    }

    /// Returns a line for each counter, if this format has them.
    pub(super) fn counts(self, report: &AuditReport) -> Vec<String> {
        let counts = self.has_counts.then(|| report.summary.to_string());
        counts.iter().flat_map(|it| it.lines()).map(str::to_owned).collect()
    }
}

/// [AUD-28] Returns the line that lists the checks that did not run for all of these nodes.
pub(super) fn skipped_checks(summaries: &[&Summary]) -> Option<String> {
    let has_run = |check| summaries.iter().all(|it| it.checks.contains(check));
    let skipped = CHECKS.iter().filter(|(check, _)| !has_run(check)).map(|(_, text)| *text);
    let skipped = Vec::from_iter(skipped);
    (!skipped.is_empty()).then(|| format!("not checked: {}", skipped.join(", ")))
}

/// [AUD-32]
fn period(period: Period) -> String {
    let calls = value::count(period.calls, "call", "calls");
    let start = value::time(period.start);
    match period.retention.map(format_duration) {
        _ if period.start == 0 => format!("period: the whole journal, {calls}"),
        Some(age) => format!("period: from {start} (the longest retention, {age}), {calls}"),
        None => format!("period: from {start}, {calls}"),
    }
}

/// Returns a line such as `messages: 29 verified, 3 forgotten`.
fn messages(summary: &Summary) -> String {
    let verified = summary.checks.contains(&Check::Messages).then_some(summary.messages);
    let mut parts = Vec::from_iter(verified.map(|count| format!("{count} verified")));
    let others = [
        (summary.not_checked.saturating_sub(summary.forgotten), "not read"),
        (summary.open, "unfinished"),
        (summary.redacted, "redacted"),
        (summary.forgotten, "forgotten"),
    ];
    let others = others.iter().filter(|(count, _)| *count > 0);
    parts.extend(others.map(|(count, state)| format!("{count} {state}")));
    if parts.is_empty() {
        parts.push("none".to_owned());
    }
    format!("messages: {}", parts.join(", "))
}

/// Returns the number of receipts that were found. Each of the others has a line of its own.
fn receipts(summary: &Summary) -> Option<String> {
    (summary.receipts > 0).then(|| format!("receipts: {} found in the log", summary.receipts))
}

/// The checks that may not run.
const CHECKS: [(Check, &str); 5] = [
    (Check::Commits, "the journal's signatures"),
    (Check::Messages, "messages"),
    (Check::Policies, "policy decisions (--policies)"),
    (Check::Writes, "results of writes (--decide)"),
    (Check::Contracts, "contract calls (--execute)"),
];
