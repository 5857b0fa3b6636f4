//! The limits of an audit's verdict. Every form of output has the same ones.

use cmtp_codec::audit::{Check, Pruned, Restore, Summary};
use cmtp_codec::fleet::NodeState;
use cmtp_view::value;

use crate::commands::audit::verify::PRINTED_FINDINGS_MAX;
use crate::commands::audit::verify::report::AuditReport;
use crate::terminal::printable;

/// The checks that may not run: the name in JSON, and the description in text.
pub(super) const CHECKS: [(Check, &str, &str); 5] = [
    (Check::Commits, "commits", "the journal's signatures"),
    (Check::Messages, "messages", "messages"),
    (Check::Policies, "policies", "policy decisions (--policies)"),
    (Check::Writes, "writes", "results of writes (--decide)"),
    (Check::Contracts, "contracts", "contract calls (--execute)"),
];

/// Returns the limits of the verdict that are no findings, one line each.
pub(super) fn of(report: &AuditReport) -> Vec<String> {
    let summary = &report.summary;
    let mut lines = Vec::from_iter(fleet_state(report));
    lines.extend(pruned(report));
    lines.extend(retention(report));
    lines.extend(receipts(summary));
    lines.extend(messages(summary));
    lines.extend(report.skipped.lines());
    lines.extend(log(report));
    lines.extend(summary.restores.iter().map(restore));
    if report.has_keys {
        lines.push(
            "this directory contains the node's private keys, which let anyone act as the node; \
             give auditors an archive: cmtp audit export"
                .to_owned(),
        );
    }
    lines
}

/// Returns the line that lists the checks that did not run for all of these nodes.
pub(super) fn skipped_checks(summaries: &[&Summary]) -> Option<String> {
    let has_run = |check| summaries.iter().all(|it| it.checks.contains(check));
    let skipped = CHECKS.iter().filter(|(check, ..)| !has_run(check)).map(|(.., text)| *text);
    let skipped = Vec::from_iter(skipped);
    (!skipped.is_empty()).then(|| format!("not checked: {}", skipped.join(", ")))
}

/// [FLT-9]
fn fleet_state(report: &AuditReport) -> Option<String> {
    let last = report.last_time.map_or_else(|| "its start".to_owned(), value::time);
    match report.state? {
        NodeState::Lost => {
            Some(format!("it is listed as lost, so any entries after {last} are missing"))
        }
        NodeState::Revoked => {
            Some(format!("its keys may be stolen, so no entry after {last} counts"))
        }
        NodeState::Active | NodeState::Retired => None,
    }
}

/// [AUD-31]
fn pruned(report: &AuditReport) -> Vec<String> {
    let Some(Pruned { index, time, kept, has_lost_checkpoints, .. }) = report.summary.pruned else {
        return Vec::new();
    };
    let until =
        if time < u64::MAX { format!(" up to {}", value::time(time)) } else { String::new() };
    let advice = match time >= report.since {
        true => "; if you need only a later period, pass --since",
        false => "",
    };
    let mut lines = vec![format!(
        "not checked: the period{until}, because the node has pruned {} of its first {index} entries{advice}",
        index - kept
    )];
    if has_lost_checkpoints {
        lines.push(
            "not checked: that the log continues your earlier checkpoints, because the node has \
             pruned their hashes"
                .to_owned(),
        );
    }
    lines
}

/// [AUD-32]
fn retention(report: &AuditReport) -> Vec<String> {
    let Summary { expired_early, erasures_in_period, ref checks, .. } = report.summary;
    let mut lines = Vec::from_iter(expired_early.map(|index| {
        format!("not checked: messages after --since that have expired or were removed; the first is at entry {index}")
    }));
    if report.since > 0 && !checks.contains(&Check::Messages) {
        lines.push(
            "not checked: whether messages after --since have expired, which needs the records and \
             their keys"
                .to_owned(),
        );
    }
    if erasures_in_period > 0 {
        lines.push(format!(
            "erasures on request after --since: {erasures_in_period}; ask the operator for their reasons"
        ));
    }
    lines
}

/// [AUD-27]
fn receipts(summary: &Summary) -> Vec<String> {
    let mut unchecked = Vec::from_iter(&summary.unchecked_receipts);
    unchecked.sort_by_key(|it| it.reason);
    let shown = unchecked.iter().take(PRINTED_FINDINGS_MAX);
    let mut lines = Vec::from_iter(
        shown.map(|it| format!("not checked: {}: {}", printable(&it.name), it.reason)),
    );
    let more = unchecked.len() - lines.len();
    if more > 0 {
        lines.push(format!("not checked: {more} more receipts; --json lists all"));
    }
    lines
}

fn messages(summary: &Summary) -> Vec<String> {
    let Summary { entries, forgotten, erasures_pending, .. } = *summary;
    let mut lines = Vec::new();
    if summary.is_broken {
        lines.push(format!("not checked: everything after the first {entries} entries"));
    }
    if entries > 0 && !summary.checks.contains(&Check::Messages) {
        lines.push(
            "only its log was checked, and no message; an erasure counts only if the node has \
             recorded it"
                .to_owned(),
        );
    }
    if summary.has_uncounted_erasures {
        lines.push(format!(
            "not checked: the number of messages that retention or the fleet has removed; the node \
             has forgotten {forgotten} on request"
        ));
    }
    if erasures_pending > 0 {
        lines.push(format!(
            "the archive still has the keys of recently erased messages: {erasures_pending}"
        ));
    }
    // [ARC-7]
    if summary.erasures_unrecorded > 0 {
        lines.push(format!(
            "erased messages after the checkpoint that no entry records yet: {}; if the next audit has them too, ask the operator",
            summary.erasures_unrecorded
        ));
    }
    // [RCP-15]
    if let Some(first) = &summary.first_skew {
        lines.push(format!(
            "messages with a doubtful time: {}; ask the operator whether the clock was wrong; the first is {first}",
            summary.clock_behind
        ));
    }
    if summary.decisions_not_checked > 0 {
        lines.push(format!(
            "not checked: {} of {} decisions",
            summary.decisions_not_checked,
            summary.decisions + summary.decisions_not_checked
        ));
    }
    lines
}

fn log(report: &AuditReport) -> Vec<String> {
    let Summary { entries, logged, known, .. } = report.summary;
    let mut lines = Vec::new();
    if report.summary.is_replaced {
        lines.push(
            "a copy from before a restore, which may have lost some of its entries".to_owned(),
        );
    } else if known > 0 {
        lines.push(format!(
            "an older copy: it has {entries} of the log's {known} known entries; those were compared"
        ));
    }
    if report.summary.findings > 0 || logged >= entries {
        return lines;
    }
    if report.checkpoint.is_none() {
        lines.push("not checked: the log, because it has no checkpoint".to_owned());
    } else if report.is_witnessed {
        lines.push(format!("the witnesses cosigned only the first {logged} entries"));
    } else if !report.summary.checks.contains(&Check::Commits) {
        lines.push(format!("the checkpoint covers only the first {logged} entries"));
    }
    lines
}

fn restore(restore: &Restore) -> String {
    let loss = match restore.checked_loss() {
        None => "without the keys, a loss is checked only against your own checkpoints".to_owned(),
        Some(0) => "no lost entry is known".to_owned(),
        Some(lost) => {
            format!("its previous log had {lost} known entries, and some are missing here")
        }
    };
    let time = value::time(restore.time);
    format!("the node was restored from a backup at entry {} ({time}): {loss}", restore.index)
}
