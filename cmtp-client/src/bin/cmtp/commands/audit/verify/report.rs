//! The result of one node's audit, as text, as JSON and as the lines of a signed report.

use cmtp_client::{Paint, Style};
use cmtp_codec::PublicKey;
use cmtp_codec::audit::{Finding, Restore, Summary};
use cmtp_codec::fleet::NodeState;
use cmtp_codec::log::{SignedCheckpoint, parse_log_origin};
use cmtp_view::value;
use serde_json::json;

use crate::commands::audit::skipped::Skipped;
use crate::commands::audit::verify::PRINTED_FINDINGS_MAX;
use crate::exit::Exit;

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
    pub(super) exit: Exit,
    pub(super) summary: Summary,
    pub(super) found: Findings,
    pub(super) skipped: Skipped,
    pub(super) time: u64,
    /// The time of the last entry, in microseconds since 1970.
    pub(super) last_time: u64,
    /// The node's state in its fleet.
    pub(super) state: Option<NodeState>,
    /// Whether the source is in S3, and its keys were not read.
    pub(super) lacks_keys: bool,
    /// Whether the audited directory contains the node's private keys.
    pub(super) has_keys: bool,
    /// Whether the user trusts the node or its log.
    pub(super) is_trusted: bool,
    /// Whether the checkpoint needed a quorum of witnesses.
    pub(super) is_witnessed: bool,
}

impl AuditReport {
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

    /// [FLT-9] Returns the limits of the verdict that are no findings.
    pub(super) fn caveats(&self) -> Vec<String> {
        let last = match self.summary.entries {
            0 => "its start".to_owned(),
            _ => value::time(self.last_time),
        };
        let state = match self.state {
            Some(NodeState::Lost) => {
                Some(format!("it is listed as lost, so any entries after {last} are missing"))
            }
            Some(NodeState::Revoked) => {
                Some(format!("its keys may be stolen, so no entry after {last} counts"))
            }
            _ => None,
        };
        let keys = self.lacks_keys.then(|| "only its log was checked, and no message".to_owned());
        state.into_iter().chain(keys).chain(self.skipped.lines()).collect()
    }

    pub(super) fn text(&self, style: Style) -> String {
        let (paint, word) = verdict(self.exit);
        let mut out = format!("{}: {}\n", style.paint(paint, word), self.node);
        if self.exit == Exit::NotAuthentic {
            out.push_str(
                "  nothing ties it to a node that you trust; get the node's DID from its operator \
                 and pass it with --pin\n",
            );
        }
        for finding in self.found.shown.iter().take(PRINTED_FINDINGS_MAX) {
            out.push_str(&format!("  {}\n", style.paint(Paint::Red, &finding.to_string())));
        }
        let more = self.summary.findings.saturating_sub(PRINTED_FINDINGS_MAX as u64);
        if more > 0 {
            out.push_str(&format!("  and {more} more\n"));
        }
        for line in self.caveats() {
            out.push_str(&format!("  {}\n", style.paint(Paint::Yellow, &line)));
        }
        let Summary { entries, known, .. } = self.summary;
        if self.summary.is_replaced {
            out.push_str(
                "  a copy from before a restore, which may have lost some of its entries\n",
            );
        } else if known > 0 {
            out.push_str(&format!(
                "  an older copy: it has {entries} of the log's {known} known entries; those were \
                 compared\n"
            ));
        }
        for &Restore { index, time, lost, .. } in &self.summary.restores {
            let loss = match lost {
                0 => "no lost entry is known".to_owned(),
                _ => {
                    format!("its previous log had {lost} known entries, and some are missing here")
                }
            };
            let time = value::time(time);
            out.push_str(&format!(
                "  the node was restored from a backup at entry {index} ({time}): {loss}\n"
            ));
        }
        if self.exit == Exit::Success && !self.is_witnessed {
            out.push_str(
                "  no witness was checked: the data agrees with itself and with your earlier \
                 checkpoints, but its operator could have rewritten the rest\n",
            );
        }
        let logged = self.summary.logged;
        if self.exit == Exit::Success && self.is_witnessed && logged < entries {
            out.push_str(&format!("  the witnesses cosigned only the first {logged} entries\n"));
        }
        if self.has_keys {
            out.push_str(
                "  this directory contains the node's private keys, which let anyone act as the \
                 node; give auditors an archive: cmtp audit export\n",
            );
        }
        if self.summary.receipts_pending > 0 {
            out.push_str(
                "  some receipts are not due yet: audit a log or archive that is at least a \
                 minute newer\n",
            );
        }
        for line in self.summary.to_string().lines() {
            out.push_str(&format!("  {line}\n"));
        }
        out + "  completeness not checked"
    }

    /// [AUD-12] A report MUST be a signed note of these lines.
    pub(super) fn lines(&self) -> String {
        let mut text = format!("node {}\n", self.node);
        if let Some(checkpoint) = &self.checkpoint {
            text.push_str(&format!("log {}\n", checkpoint.untrusted().origin));
        }
        text.push_str(&format!("time {}\nverdict {}\n", self.time, verdict(self.exit).1));
        text.push_str(&self.summary.to_string());
        for Restore { index, log, lost, .. } in &self.summary.restores {
            text.push_str(&format!("restore {index} {log} {lost}\n"));
        }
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

    pub(super) fn json(&self) -> serde_json::Value {
        let finding = |finding: &Finding| {
            json!({
                "index": finding.index,
                "layer": finding.layer,
                "kind": finding.what.kind(),
                "text": finding.what.to_string(),
            })
        };
        let restore = |it: &Restore| json!({ "index": it.index, "log": it.log, "time": it.time, "lost": it.lost });
        let findings: Vec<_> = self.found.shown.iter().map(finding).collect();
        let counts = self.summary.all_counts().map(|(name, count)| (name.to_owned(), json!(count)));
        let mut json = json!({
            "verdict": verdict(self.exit).1,
            "node": self.node.to_string(),
            "log": self.checkpoint.as_ref().map(|it| it.untrusted().origin.clone()),
            "root": self.summary.root.map(|root| root.to_string()),
            "counts": counts.collect::<serde_json::Map<_, _>>(),
            "completeness": "not checked",
            "known": self.summary.known,
            "lost": self.summary.lost,
            "restores": self.summary.restores.iter().map(restore).collect::<Vec<_>>(),
            "witnessed": self.is_witnessed && self.summary.findings == 0,
            "private_keys": self.has_keys,
            "first": self.found.first().map(finding),
            "findings": findings,
            "findings_not_shown": self.found.more,
            "unchecked": self.skipped.json(),
        });
        if let Some(state) = self.state {
            json["state"] = json!(state.as_str());
        }
        json
    }
}

pub(super) const fn verdict(exit: Exit) -> (Paint, &'static str) {
    match exit {
        Exit::Success => (Paint::Green, "sound"),
        Exit::NotAuthentic => (Paint::Yellow, "consistent"),
        _ => (Paint::Red, "invalid"),
    }
}

/// Maximum number of findings in JSON. After a lost entry, every later entry is a finding.
const FINDINGS_MAX: usize = 1000;
