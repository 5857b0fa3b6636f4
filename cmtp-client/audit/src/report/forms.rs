//! A report as JSON, and as the lines of a signed note.

use cmtp_codec::audit::{Calls, Check, DestroyedCall, Finding, GapKind, Restore, UncheckedReceipt};
use serde_json::{Map, Value, json};

use crate::history::SettingChange;
use crate::report::AuditReport;

impl AuditReport {
    /// [AUD-12] Returns the lines for [`Identity::sign_report`](cmtp_client_core::Identity::sign_report).
    pub fn lines(&self) -> String {
        let summary = &self.summary;
        let mut lines = vec![format!("node {}", self.node)];
        lines.extend(self.checkpoint.as_ref().map(|it| format!("log {}", it.untrusted().origin)));
        lines.push(format!("time {}", self.time));
        lines.push(format!("verdict {}", self.verdict().name()));
        lines.extend(summary.to_string().lines().map(str::to_owned));
        for restore @ Restore { index, log, .. } in &summary.restores {
            lines.push(format!("restore {index} {log} {}", or_dash(restore.checked_loss())));
        }
        lines.extend(summary.pruned.map(|it| format!("pruned {} {}", it.index, it.time)));
        lines.push(format!("since {}", summary.period.start));
        lines.extend(self.last_time().map(|time| format!("until {time}")));
        lines.push(match self.first_expired() {
            Some(index) => format!("expired {index}"),
            None if summary.checks.contains(&Check::Messages) => "expired none".to_owned(),
            None => "expired not checked".to_owned(),
        });
        let erased = summary.gaps.get(&GapKind::Erased).map_or(0, |it| it.count);
        lines.push(format!("erasures {erased}"));
        lines.extend(self.gaps().iter().map(|it| format!("gap {} {}", it.kind, it.count)));
        lines.extend(self.agreed().map(|digest| format!("agreed-policies {digest}")));
        lines.extend(self.context.state.map(|state| format!("fleet {state}")));
        let witnesses = if self.is_witnessed { "required" } else { "not checked" };
        lines.push(format!("witnesses {witnesses}"));
        for Finding { index, layer, what } in self.findings.iter().take(SIGNED_FINDINGS_MAX) {
            lines.push(format!("finding {} {} {}", or_dash(*index), or_dash(*layer), what.kind()));
        }
        lines.extend(self.caveats().iter().map(|it| format!("caveat {}", it.text)));
        lines.push("completeness not checked\n".to_owned());
        lines.join("\n")
    }

    /// Returns the object that `cmtp audit verify --json` prints.
    pub fn json(&self) -> Value {
        let summary = &self.summary;
        let verdict = self.verdict();
        let caveats = self.caveats();
        let mut reasons = Vec::from_iter(caveats.iter().filter_map(|it| it.reason));
        reasons.dedup();
        let is_loss_known = summary.lost > 0 || summary.restores.iter().all(|it| it.is_read);
        let receipt = |it: &UncheckedReceipt| json!({ "file": it.name, "kind": it.reason.kind() });
        let destroyed = |it: &DestroyedCall| json!({ "file": it.name, "index": it.index });
        let stolen = |(key, time)| json!({ "key": format!("{key}"), "time": time });
        let checks =
            CHECKS.map(|(it, name)| (name.to_owned(), json!(summary.checks.contains(&it))));
        let counts = summary.checked_counts().map(|(name, count)| {
            // Scripts compare these two with numbers, and would take `null` for 0.
            let unchecked = match name {
                "decisions" => Some(0),
                "decisions-not-checked" => {
                    Some(summary.period.calls.max(summary.decisions_not_checked))
                }
                _ => None,
            };
            (name.to_owned(), json!(count.or(unchecked)))
        });
        let gaps = self.gaps().into_iter().map(|gap| {
            let calls = summary.gaps.iter().find(|(kind, _)| kind.kind() == gap.kind);
            let json = calls.map_or(json!({ "count": gap.count }), |(_, it)| calls_json(it));
            (gap.kind.to_owned(), json)
        });
        let period = summary.period;
        let mut json = json!({
            "verdict": verdict.name(),
            "reasons": reasons,
            "node": self.node.to_string(),
            "log": self.checkpoint.as_ref().map(|it| it.untrusted().origin.clone()),
            "root": summary.root.map(|root| root.to_string()),
            "period": { "start": period.start, "end": self.last_time(), "calls": period.calls },
            "gaps": Map::from_iter(gaps),
            "counts": Map::from_iter(counts),
            "checks": Map::from_iter(checks),
            "completeness": "not checked",
            "last_time": self.last_time(),
            "known": summary.known,
            "replaced": summary.is_replaced,
            "lost": is_loss_known.then_some(summary.lost),
            "restores": Vec::from_iter(summary.restores.iter().map(restore_json)),
            "witnessed": self.is_witnessed && verdict.has_passed(),
            "private_keys": self.context.has_private_keys,
            "first": self.first_finding().map(finding_json),
            "findings": Vec::from_iter(self.findings.iter().map(finding_json)),
            "findings_not_shown": summary.findings.saturating_sub(self.findings.len() as u64),
            "unchecked": self.skipped.json(),
            "unchecked_receipts": Vec::from_iter(summary.unchecked_receipts.iter().map(receipt)),
            "caveats": Vec::from_iter(caveats.iter().map(|it| &it.text)),
        });
        json["destroyed_receipts"] = summary.destroyed_calls.iter().map(destroyed).collect();
        json["shortest_expiry_seconds"] = json!(summary.shortest_expiry.map(|it| it.as_secs()));
        json["stolen_keys"] = self.stolen_keys().into_iter().map(stolen).collect();
        json["agreed_policies"] = self.agreed().collect();
        json["granted"] = calls_json(&summary.granted);
        json["changes"] = self.changes.iter().map(change_json).collect();
        if let Some(it) = summary.pruned {
            json["pruned"] = json!({ "index": it.index, "time": it.time, "kept": it.kept });
        }
        if let Some(index) = self.first_expired() {
            json["expired"] = json!(index);
        }
        if let Some(state) = self.context.state {
            json["state"] = json!(state.as_str());
        }
        json
    }

    /// [POL-20] Returns the digest of each agreed set, if the recorded ones could be compared with them.
    fn agreed(&self) -> impl Iterator<Item = String> {
        let is_read = self.summary.checks.contains(&Check::Messages);
        self.context.agreed.iter().filter(move |_| is_read).map(ToString::to_string)
    }

    fn first_expired(&self) -> Option<u64> {
        self.summary.gaps.get(&GapKind::Expired)?.entries.first().map(|it| *it.start())
    }
}

fn calls_json(calls: &Calls) -> Value {
    let entries = Vec::from_iter(calls.entries.iter().map(|it| [*it.start(), *it.end()]));
    json!({ "count": calls.count, "entries": entries })
}

fn finding_json(finding: &Finding) -> Value {
    let Finding { index, layer, what } = finding;
    json!({ "index": index, "layer": layer, "kind": what.kind(), "text": what.to_string() })
}

fn restore_json(restore: &Restore) -> Value {
    json!({
        "index": restore.index,
        "log": restore.log,
        "time": restore.time,
        "backup_time": restore.backup_time,
        "lost": restore.checked_loss(),
        "accepted": restore.is_accepted,
    })
}

fn change_json(change: &SettingChange) -> Value {
    let SettingChange { index, time, entry_type, text } = change;
    json!({ "index": index, "time": time, "type": entry_type.to_string(), "text": text })
}

fn or_dash(number: Option<impl ToString>) -> String {
    number.map_or("-".to_owned(), |it| it.to_string())
}

/// The checks that may not run, with their names in JSON.
const CHECKS: [(Check, &str); 5] = [
    (Check::Commits, "commits"),
    (Check::Messages, "messages"),
    (Check::Policies, "policies"),
    (Check::Writes, "writes"),
    (Check::Contracts, "contracts"),
];
const SIGNED_FINDINGS_MAX: usize = 20;
