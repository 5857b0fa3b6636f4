//! The result of one node's audit, as JSON and as the lines of a signed report.

use cmtp_codec::PublicKey;
use cmtp_codec::audit::{
    Check, Finding, Restore, Summary, UncheckedReceipt, UncheckedReceiptReason,
};
use cmtp_codec::fleet::NodeState;
use cmtp_codec::log::{SignedCheckpoint, parse_log_origin};
use serde_json::json;

use crate::commands::audit::skipped::Skipped;
use crate::commands::audit::verdict::Verdict;
use crate::commands::audit::verify::{PRINTED_FINDINGS_MAX, caveats};

/// The first [`FINDINGS_MAX`] findings, and a count of the rest.
#[derive(Default)]
pub(super) struct Findings {
    pub(super) shown: Vec<Finding>,
    pub(super) more: usize,
}

impl Findings {
    pub(super) fn add(&mut self, findings: Vec<Finding>) {
        let capacity = FINDINGS_MAX.saturating_sub(self.shown.len());
        self.more += findings.len().saturating_sub(capacity);
        self.shown.extend(findings.into_iter().take(capacity));
    }

    /// Returns the finding with the lowest index.
    pub(super) fn first(&self) -> Option<&Finding> {
        self.shown.iter().min_by_key(|finding| finding.index.unwrap_or(u64::MAX))
    }
}

/// The result of an audit.
pub(super) struct AuditReport {
    pub(super) node: PublicKey,
    pub(super) checkpoint: Option<SignedCheckpoint>,
    pub(super) summary: Summary,
    pub(super) found: Findings,
    pub(super) skipped: Skipped,
    pub(super) time: u64,
    /// The time of the last entry, in microseconds since 1970.
    pub(super) last_time: Option<u64>,
    /// The value of `--since`, or 0.
    pub(super) since: u64,
    /// The node's state in its fleet.
    pub(super) state: Option<NodeState>,
    /// Whether the audited directory contains the node's private keys.
    pub(super) has_keys: bool,
    /// Whether the user trusts the node or its log.
    pub(super) is_trusted: bool,
    /// Whether the checkpoint needed a quorum of witnesses.
    pub(super) is_witnessed: bool,
}

impl AuditReport {
    pub(super) fn verdict(&self) -> Verdict {
        if self.summary.findings > 0 {
            Verdict::Invalid
        } else if self.summary.entries == 0 {
            Verdict::Empty
        } else if self.is_trusted && !self.has_doubtful_receipt() && !self.lacks_period() {
            Verdict::Sound
        } else {
            Verdict::Consistent
        }
    }

    /// [AUD-31] [AUD-32] Returns whether the node has removed entries, hashes or messages that the user
    /// wants to have checked.
    pub(super) fn lacks_period(&self) -> bool {
        self.summary.pruned.is_some_and(|it| it.time >= self.since || it.has_lost_checkpoints)
            || self.summary.expired_early.is_some()
    }

    /// [AUD-27] Returns whether a receipt was not found, although its entry has had time to arrive.
    pub(super) fn has_doubtful_receipt(&self) -> bool {
        self.summary.unchecked_receipts.iter().any(|it| it.reason != UncheckedReceiptReason::NotDue)
    }

    /// Returns the number of messages of a sound journal that their keys would make readable.
    pub(super) const fn unread(&self) -> u64 {
        // Keys don't help with messages that were erased completely.
        let unread = self.summary.not_checked.saturating_sub(self.summary.forgotten);
        if self.summary.findings == 0 { unread } else { 0 }
    }

    /// Returns whether `checkpoint` is of the log that the last restore opened. One with a higher
    /// number would accept future losses too.
    pub(super) fn is_of_last_restore(&self, checkpoint: &SignedCheckpoint) -> bool {
        let number = parse_log_origin(&checkpoint.untrusted().origin).map(|(_, number)| number);
        self.summary.restores.last().is_some_and(|last| Some(last.log) == number)
    }

    /// [AUD-12] A report MUST be a signed note of these lines.
    pub(super) fn lines(&self) -> String {
        let mut text = format!("node {}\n", self.node);
        if let Some(checkpoint) = &self.checkpoint {
            text.push_str(&format!("log {}\n", checkpoint.untrusted().origin));
        }
        text.push_str(&format!("time {}\nverdict {}\n", self.time, self.verdict().name()));
        text.push_str(&self.summary.to_string());
        for restore @ Restore { index, log, .. } in &self.summary.restores {
            let lost = restore.checked_loss().map_or("-".to_owned(), |lost| lost.to_string());
            text.push_str(&format!("restore {index} {log} {lost}\n"));
        }
        text.extend(self.summary.pruned.map(|it| format!("pruned {} {}\n", it.index, it.time)));
        text.extend((self.since > 0).then(|| self.period_lines()));
        text.extend(self.state.map(|state| format!("fleet {state}\n")));
        text.push_str(if self.is_witnessed {
            "witnesses required\n"
        } else {
            "witnesses not checked\n"
        });
        for Finding { index, layer, what } in self.found.shown.iter().take(PRINTED_FINDINGS_MAX) {
            let index = index.map_or("-".to_owned(), |index| index.to_string());
            let layer = layer.map_or("-".to_owned(), |layer| layer.to_string());
            text.push_str(&format!("finding {index} {layer} {}\n", what.kind()));
        }
        text.push_str("completeness not checked\n");
        text
    }

    /// [AUD-32] Returns the lines of a report about the period of `--since`.
    fn period_lines(&self) -> String {
        let expired = match self.summary.expired_early {
            Some(index) => index.to_string(),
            None if self.summary.checks.contains(&Check::Messages) => "none".to_owned(),
            None => "not checked".to_owned(),
        };
        let erasures = self.summary.erasures_in_period;
        format!("since {}\nexpired {expired}\nerasures {erasures}\n", self.since)
    }

    pub(super) fn json(&self) -> serde_json::Value {
        let finding = |finding: &Finding| {
            json!({
                "index": finding.index,
                "layer": finding.layer,
                "kind": finding.what.kind(),
                "text": finding.what.to_string(),
            })
        };
        let restore = |it: &Restore| json!({ "index": it.index, "log": it.log, "time": it.time, "lost": it.checked_loss() });
        let restores = &self.summary.restores;
        let is_loss_known = self.summary.lost > 0 || restores.iter().all(|it| it.is_read);
        let receipt = |it: &UncheckedReceipt| json!({ "file": it.name, "kind": it.reason.kind() });
        let receipts = Vec::from_iter(self.summary.unchecked_receipts.iter().map(receipt));
        let checks = caveats::CHECKS
            .map(|(check, name, _)| (name.to_owned(), json!(self.summary.checks.contains(&check))));
        let findings: Vec<_> = self.found.shown.iter().map(finding).collect();
        let counts = self.summary.checked_counts().map(|(name, count)| {
            let count = count.or(ALWAYS_NUMBERS.contains(&name).then_some(0));
            (name.to_owned(), json!(count))
        });
        let mut json = json!({
            "verdict": self.verdict().name(),
            "node": self.node.to_string(),
            "log": self.checkpoint.as_ref().map(|it| it.untrusted().origin.clone()),
            "root": self.summary.root.map(|root| root.to_string()),
            "counts": counts.collect::<serde_json::Map<_, _>>(),
            "checks": serde_json::Map::from_iter(checks),
            "completeness": "not checked",
            "last_time": self.last_time,
            "known": self.summary.known,
            "replaced": self.summary.is_replaced,
            "lost": is_loss_known.then_some(self.summary.lost),
            "restores": restores.iter().map(restore).collect::<Vec<_>>(),
            "witnessed": self.is_witnessed && self.verdict().has_passed(),
            "private_keys": self.has_keys,
            "first": self.found.first().map(finding),
            "findings": findings,
            "findings_not_shown": self.found.more,
            "unchecked": self.skipped.json(),
            "unchecked_receipts": receipts,
            "caveats": caveats::of(self),
        });
        if let Some(it) = self.summary.pruned {
            json["pruned"] = json!({ "index": it.index, "time": it.time, "kept": it.kept });
        }
        if let Some(index) = self.summary.expired_early {
            json["expired"] = json!(index);
        }
        if let Some(state) = self.state {
            json["state"] = json!(state.as_str());
        }
        json
    }
}

/// The counts that JSON has as numbers even if their checks did not run, as `tests/compat` requires.
const ALWAYS_NUMBERS: [&str; 2] = ["decisions", "decisions-not-checked"];
/// Maximum number of findings in JSON. After a lost entry, every later entry is a finding.
const FINDINGS_MAX: usize = 1000;
