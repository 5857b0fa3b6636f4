//! The limits of an audit's verdict. The verdict is `sound` only if none of them has a reason.

use cmtp_base::text::format_duration;
use cmtp_codec::PublicKey;
use cmtp_codec::audit::{
    Calls, Check, GapKind, Pruned, Restore, Summary, Unattested, UncheckedReceiptReason,
};
use cmtp_codec::fleet::NodeState;
use cmtp_spec::{EntryType, KeyUse, SECOND, limits};
use cmtp_view::value::{self, count};

use crate::report::{AuditReport, counted};

/// A limit of a verdict, or a fact that its reader must know. It is no finding.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Caveat {
    /// One line for people, without control characters.
    pub text: String,
    /// A stable name, if this caveat keeps the verdict from being `sound`.
    pub reason: Option<&'static str>,
}

impl Caveat {
    fn new(text: &str) -> Self {
        Self { text: value::printable(text), reason: None }
    }

    /// Makes the verdict `consistent` if `applies`.
    fn decides(self, reason: &'static str, applies: bool) -> Self {
        Self { reason: applies.then_some(reason), ..self }
    }
}

impl AuditReport {
    /// Returns the caveats, starting with those that decide the verdict.
    pub fn caveats(&self) -> Vec<Caveat> {
        let summary = &self.summary;
        let mut all = Vec::from_iter(self.trust());
        all.extend(self.theft());
        all.extend(summary.unattested.iter().map(|it| self.unattested(it)));
        all.extend(self.kept());
        all.extend(self.fleet_state());
        all.extend(self.end());
        all.extend(self.log());
        all.extend(self.pruned());
        all.extend(summary.gaps.iter().map(|(kind, calls)| self.gap(*kind, calls)));
        all.extend(summary.restores.iter().map(|it| self.restore(it)));
        all.extend(self.receipts());
        all.extend(self.unread());
        all.extend(messages(summary).iter().map(|it| Caveat::new(it)));
        all.extend(self.skipped.lines().map(|it| Caveat::new(&it)));
        all.extend(self.facts().iter().map(|it| Caveat::new(it)));
        all.sort_by_key(|it| it.reason.is_none());
        all
    }

    /// [AUD-13] Returns each key that the operator has declared stolen, with the time of its end.
    pub(super) fn stolen_keys(&self) -> Vec<(PublicKey, u64)> {
        let Some(list) = &self.keys else { return Vec::new() };
        let keys = list.keys.iter().filter(|it| it.key_use == KeyUse::LAYER);
        keys.filter(|it| list.is_marked(&it.key)).map(|it| (it.key, it.not_after)).collect()
    }

    fn trust(&self) -> Option<Caveat> {
        let text = match self.context.addresses.as_slice() {
            _ if self.is_trusted => return None,
            [] => "nothing ties it to a node that you trust; get the node's DID from its operator \
                   and pass it with --pin"
                .to_owned(),
            addresses => format!(
                "it is the node at {}, but you know several; pass the DID of the right one with --pin",
                addresses.join(", ")
            ),
        };
        Some(Caveat::new(&text).decides("untrusted", true))
    }

    /// [AUD-36]
    fn theft(&self) -> Option<Caveat> {
        let text = "only keys that were declared stolen have signed it, so a thief could have written it; audit \
                    an archive from after the rotation";
        self.context.is_end_stolen.then(|| Caveat::new(text).decides("stolen-key", true))
    }

    /// [AUD-37]
    fn unattested(&self, unattested: &Unattested) -> Caveat {
        let is_open = self.context.may_be_spliced(unattested);
        let text = format!(
            "only a stolen key has signed entries {}-{}, so a thief could have replaced them{}",
            unattested.entries.start,
            unattested.entries.end - 1,
            self.acceptance(is_open),
        );
        Caveat::new(&text).decides("stolen-key", is_open)
    }

    /// [AUD-38]
    fn kept(&self) -> Option<Caveat> {
        let Pruned { index, time, .. } = self.summary.pruned.filter(|it| it.may_be_forged)?;
        let is_in_period = time >= self.summary.period.start;
        let advice = if is_in_period { "; pass the agreed period with --since" } else { "" };
        let text = format!(
            "not checked: the settings, policies and values from before entry {index}, because the \
             thief of a key could have changed them{advice}"
        );
        Some(Caveat::new(&text).decides("stolen-key", is_in_period))
    }

    /// [FLT-9] [AUD-23]
    fn fleet_state(&self) -> Option<Caveat> {
        let last = self.last_time().map_or_else(|| "its start".to_owned(), value::time);
        let text = match self.context.state? {
            NodeState::Lost => {
                format!("it is listed as lost, so any entries after {last} are missing")
            }
            NodeState::Revoked => {
                format!("its keys may be stolen, so no entry after {last} counts")
            }
            NodeState::Active | NodeState::Retired => return None,
        };
        let is_open = self.is_lost() && !self.context.is_end_accepted;
        Some(Caveat::new(&(text + &self.acceptance(is_open))).decides("lost-node", is_open))
    }

    /// [AUD-29]
    fn end(&self) -> Option<Caveat> {
        let end = self.last_time()?;
        let period = self.summary.period;
        let may_continue = matches!(self.context.state, None | Some(NodeState::Active));
        if end > self.time.saturating_add(limits::CLOCK_SKEW_MAX * SECOND) {
            let text = "the last entry is in the future; check your clock and the node's";
            return Some(Caveat::new(text).decides("future", true));
        }
        let text = "the last entry is before the period, so no call of the period was checked";
        let is_early = may_continue && period.retention.is_none();
        (end < period.start).then(|| Caveat::new(text).decides("before-period", is_early))
    }

    /// [AUD-3] [AUD-9]
    fn log(&self) -> Vec<Caveat> {
        let Summary { entries, logged, known, is_replaced, period, .. } = self.summary;
        let is_old = period.end.saturating_add(COPY_TIME) < self.time;
        let mut all = Vec::new();
        // The hash of a larger tree says nothing about a smaller one, but times never decrease.
        let lacked = self.context.seen.iter().filter(|it| it.head.size > entries);
        let overtaken = lacked.filter(|it| it.until < period.end).min_by_key(|it| it.until);
        if is_replaced {
            let text = "a copy from before a restore, which may have lost some of its entries";
            all.push(Caveat::new(text).decides("older-copy", true));
        } else if let Some(seen) = overtaken.filter(|_| known > 0) {
            let text = format!(
                "the log was rolled back: it had {} entries by {}, but this copy has {entries} and ends later",
                seen.head.size,
                value::time(seen.until)
            );
            all.push(Caveat::new(&text).decides("rolled-back", true));
        } else if known > 0 {
            // A rollback with backdated entries looks the same.
            let text = format!(
                "an older copy, or a rollback: it has {entries} entries, but you know of {known}; audit a newer copy to tell which"
            );
            all.push(Caveat::new(&text).decides("older-copy", is_old));
        }
        if self.summary.findings > 0 || logged >= entries {
            return all;
        }
        if self.checkpoint.is_none() {
            let text = "not checked: the log, because it has no checkpoint";
            all.push(Caveat::new(text).decides("no-checkpoint", true));
        } else if self.is_witnessed {
            all.push(Caveat::new(&format!(
                "the witnesses cosigned only the first {logged} entries"
            )));
        } else if !self.summary.checks.contains(&Check::Commits) {
            all.push(Caveat::new(&format!(
                "the checkpoint covers only the first {logged} entries"
            )));
        }
        all
    }

    /// [AUD-31]
    fn pruned(&self) -> Vec<Caveat> {
        let Some(Pruned { index, time, kept, has_lost_checkpoints, .. }) = self.summary.pruned
        else {
            return Vec::new();
        };
        let until =
            if time < u64::MAX { format!(" up to {}", value::time(time)) } else { String::new() };
        let text = format!(
            "not checked: the period{until}, because the node has pruned {} of its first {index} entries",
            index - kept
        );
        let mut all = Vec::from_iter((kept < index).then(|| Caveat::new(&text)));
        // [AUD-39]
        if self.summary.period.retention.is_some() && self.context.known_retention.is_none() {
            all.push(Caveat::new(
                "not checked: whether the node has pruned a longer retention, because this is your first \
                 audit of it; pass the agreed period with --since",
            ));
        }
        if has_lost_checkpoints {
            let text = "not checked: that the log continues your earlier checkpoints, because the \
                        node has pruned their hashes";
            all.push(Caveat::new(text).decides("pruned-checkpoints", true));
        }
        all
    }

    /// [AUD-32] [AUD-33]
    fn gap(&self, kind: GapKind, calls: &Calls) -> Caveat {
        let default = (self.summary.period.calls / 100).max(ERASURES_MIN);
        let allowed = self.context.erasures.unwrap_or(default);
        let objection = match kind {
            GapKind::Pruned | GapKind::Expired => {
                Some("if you have agreed to a shorter period, pass --since".to_owned())
            }
            GapKind::Erased if calls.count > allowed => Some(format!(
                "only {allowed} are allowed; once the operator has explained them, raise --erasures"
            )),
            GapKind::Unexplained => {
                Some("no recorded setting explains their missing parts".to_owned())
            }
            _ => None,
        };
        let mut text = format!("{}, at {}", counted(kind, calls.count), entries(calls));
        text.extend(objection.iter().map(|it| format!("; {it}")));
        Caveat::new(&text).decides(kind.kind(), objection.is_some())
    }

    /// [AUD-23]
    fn restore(&self, restore: &Restore) -> Caveat {
        let loss = match restore.checked_loss() {
            None => {
                "without the keys, a loss is checked only against your own checkpoints".to_owned()
            }
            Some(0) => "no lost entry is known".to_owned(),
            Some(lost) => {
                format!("its previous log had {lost} known entries, and some are missing here")
            }
        };
        let is_open = self.is_in_period(restore) && !restore.is_accepted;
        let text = format!(
            "the node was restored from a backup at entry {}, so any calls from {} to {} are missing: {loss}{}",
            restore.index,
            value::time(restore.backup_time),
            value::time(restore.time),
            self.acceptance(is_open),
        );
        Caveat::new(&text).decides("restore", is_open)
    }

    fn acceptance(&self, is_open: bool) -> String {
        match is_open
            && self.is_trusted
            && !self.context.is_end_stolen
            && self.summary.findings == 0
        {
            true => format!(
                "; once the operator has explained it, run: cmtp audit accept {}",
                self.node
            ),
            false => String::new(),
        }
    }

    /// [AUD-27]
    fn receipts(&self) -> Vec<Caveat> {
        let unchecked = self.summary.unchecked_receipts.iter().map(|it| {
            Caveat::new(&format!("not checked: {}: {}", it.name, it.reason))
                .decides("receipt-unchecked", it.reason != UncheckedReceiptReason::NotDue)
        });
        let destroyed = self.summary.destroyed_calls.iter().map(|it| {
            let is_in_period = it.time >= self.summary.period.start;
            let when = if is_in_period { "" } else { "; it is older than the period" };
            let text =
                format!("{}: the log has entry {}, but its call is gone{when}", it.name, it.index);
            Caveat::new(&text).decides("receipt-destroyed", is_in_period)
        });
        let mut all = Vec::from_iter(unchecked.chain(destroyed));
        all.sort_by_key(|it| (it.reason.is_none(), it.reason));
        let more = all.split_off(all.len().min(LINES_MAX));
        all.extend(more.first().map(|first| Caveat {
            reason: first.reason,
            text: format!("not checked: {} more receipts; --json lists all", more.len()),
        }));
        all
    }

    /// [AUD-28]
    fn unread(&self) -> Option<Caveat> {
        let text = "only its log was checked, and no message; an erasure counts only if the node has \
                    recorded it, and an expiry does not count";
        let is_unread = self.summary.entries > 0 && !self.summary.checks.contains(&Check::Messages);
        is_unread.then(|| match self.context.log_only {
            true => Caveat::new(text),
            false => {
                Caveat::new(&format!("{text}; pass the keys, or --log-only if that is enough"))
                    .decides("no-keys", true)
            }
        })
    }

    /// [AUD-35] Returns the facts that never change the verdict.
    fn facts(&self) -> Vec<String> {
        let Summary { shortest_expiry, granted, .. } = &self.summary;
        let mut lines = Vec::from_iter(
            shortest_expiry
                .map(|it| format!("the shortest age at expiry: {}", format_duration(it))),
        );
        for (key, time) in self.stolen_keys() {
            lines.push(format!("the key {key} was declared stolen at {}", value::time(time)));
        }
        if granted.count > 0 {
            lines.push(format!(
                "{} with a token from `cmtpd grant` or from no recorded login, at {}",
                count(granted.count, "call", "calls"),
                entries(granted)
            ));
        }
        // Changes of policies are more frequent, and must not displace the others.
        for (entry_type, noun) in [(EntryType::CONFIG, "settings"), (EntryType::POLICY, "policies")]
        {
            let mut changes = self.changes.iter().filter(|it| it.entry_type == entry_type);
            for it in changes.by_ref().take(CHANGES_MAX) {
                let time = value::time(it.time);
                lines.push(format!("{noun} at entry {} ({time}): {}", it.index, it.text));
            }
            let more = changes.count();
            lines.extend(
                (more > 0).then(|| format!("{more} more changes of {noun}; --json lists all")),
            );
        }
        if self.context.has_private_keys {
            lines.push(
                "this directory contains the node's private keys, which let anyone act as the node; \
                 give auditors an archive: cmtp audit export"
                    .to_owned(),
            );
        }
        lines
    }
}

/// Returns a text such as `entries 4-6, 9`.
fn entries(calls: &Calls) -> String {
    let shown = calls.entries.iter().take(LINES_MAX).map(|it| match it.start() == it.end() {
        true => it.start().to_string(),
        false => format!("{}-{}", it.start(), it.end()),
    });
    let noun = match calls.entries.as_slice() {
        [only] if only.start() == only.end() => "entry",
        _ => "entries",
    };
    let more = if calls.entries.len() > LINES_MAX { " and more, which --json lists" } else { "" };
    format!("{noun} {}{more}", Vec::from_iter(shown).join(", "))
}

fn messages(summary: &Summary) -> Vec<String> {
    let Summary { entries, forgotten, erasures_pending, .. } = *summary;
    let mut lines = Vec::new();
    if summary.is_broken {
        lines.push(format!("not checked: everything after the first {entries} entries"));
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
        let noun = if summary.checks.contains(&Check::Policies) {
            "decisions"
        } else {
            "results of writes"
        };
        lines.push(format!(
            "not checked: {} of {} {noun}",
            summary.decisions_not_checked,
            summary.decisions + summary.decisions_not_checked
        ));
    }
    lines
}

/// The number of erased calls that even a quiet node may have in its period.
const ERASURES_MIN: u64 = 10;
/// [AUD-9] The time by which a copy may lag behind its node, in microseconds.
const COPY_TIME: u64 = 15 * 60 * SECOND;
/// Maximum number of receipts, and of ranges of entries, in the caveats.
const LINES_MAX: usize = 20;
const CHANGES_MAX: usize = 100;
