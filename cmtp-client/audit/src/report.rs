//! The result of one node's audit, from which every form of output derives.

mod caveats;
mod forms;
mod skipped;

use std::time::Duration;

use cmtp_codec::audit::{Finding, GapKind, Restore, Summary, Unattested, Unchecked};
use cmtp_codec::fleet::NodeState;
use cmtp_codec::log::{SignedCheckpoint, parse_log_origin};
use cmtp_codec::{Digest, KeyList, PublicKey, Verified};
use cmtp_view::value::count;

use crate::checkpoints::Seen;
use crate::history::SettingChange;
pub use crate::report::caveats::Caveat;
use crate::report::skipped::Skipped;
use crate::verdict::AuditVerdict;

/// The result of an audit, from [`Audit::report`](super::Audit::report).
///
/// Never show [`verdict`](Self::verdict) alone. [`exceptions`](Self::exceptions) adds the gaps, and
/// [`caveats`](Self::caveats) has the details.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct AuditReport {
    /// The root key of the node.
    pub node: PublicKey,
    /// The checkpoint that the entries were compared with.
    pub checkpoint: Option<SignedCheckpoint>,
    /// The last key list of the node.
    pub keys: Option<Verified<KeyList>>,
    /// The counts, the period and its gaps.
    pub summary: Summary,
    /// The first 1,000 findings.
    pub findings: Vec<Finding>,
    /// The period's changes of policies, retention and withholding.
    pub changes: Vec<SettingChange>,
    /// The auditor's clock, in microseconds since 1970.
    pub time: u64,
    /// Whether the node is pinned or the only known one, or the user has named its log's key.
    pub is_trusted: bool,
    /// Whether the checkpoint needed a quorum of witnesses.
    pub is_witnessed: bool,
    /// Whether a thief of the keys could have written it. If so, do not [`keep`](super::keep) the checkpoint.
    pub may_be_forged: bool,
    pub(super) skipped: Skipped,
    pub(super) context: Context,
}

/// What the verdict depends on, beside the journal.
#[derive(Clone, Debug, Default)]
pub(super) struct Context {
    /// Whether the node is pinned, or is the only known one.
    pub(super) is_node_trusted: bool,
    /// The addresses at which the user knows the node.
    pub(super) addresses: Vec<String>,
    pub(super) erasures: Option<u64>,
    pub(super) log_only: bool,
    /// The digests of the agreed policy sets.
    pub(super) agreed: Vec<Digest>,
    pub(super) has_private_keys: bool,
    /// The node's state in its fleet.
    pub(super) state: Option<NodeState>,
    /// Whether the user has accepted the losses of an audit with this checkpoint.
    pub(super) is_end_accepted: bool,
    /// The stored checkpoints of the audited log.
    pub(super) seen: Vec<Seen>,
    /// The size of the audited log when the user last accepted an audit of it, or 0.
    pub(super) accepted: u64,
    /// The longest retention that this audit has read, with `Duration::MAX` for none.
    pub(super) retention: Option<Duration>,
    /// The same for the earlier audits.
    pub(super) known_retention: Option<Duration>,
    /// Whether stolen keys could have signed all of it.
    pub(super) is_end_stolen: bool,
}

impl Context {
    /// [AUD-37] Returns whether these entries keep the verdict from being `sound`.
    pub(super) const fn may_be_spliced(&self, unattested: &Unattested) -> bool {
        !unattested.is_in_rotation && unattested.entries.end > self.accepted
    }
}

/// The findings and skipped writes that a report lists.
#[derive(Clone, Debug, Default)]
pub(super) struct Listed {
    pub(super) findings: Vec<Finding>,
    pub(super) skipped: Skipped,
}

impl Listed {
    pub(super) fn add_findings(&mut self, findings: &[Finding]) {
        let room = FINDINGS_MAX.saturating_sub(self.findings.len());
        self.findings.extend(findings.iter().take(room).cloned());
    }

    pub(super) fn add_unchecked(&mut self, writes: &[Unchecked]) {
        writes.iter().for_each(|write| self.skipped.add(*write));
    }
}

/// One kind of gap in the period.
struct Gap {
    kind: &'static str,
    count: u64,
    /// The count with its noun.
    text: String,
}

impl AuditReport {
    /// Returns the verdict: `cmtp-spec/spec/20-audit.md`, section Verdicts.
    pub fn verdict(&self) -> AuditVerdict {
        if self.summary.findings > 0 {
            AuditVerdict::Invalid
        } else if self.summary.entries == 0 {
            AuditVerdict::Empty
        } else if self.caveats().iter().any(|it| it.reason.is_some()) {
            AuditVerdict::Consistent
        } else {
            AuditVerdict::Sound
        }
    }

    /// [AUD-33] Returns the clause that must follow the verdict, such as `, except for 3 erased calls`.
    ///
    /// It is empty if there is no gap, or the audit has not passed.
    pub fn exceptions(&self) -> String {
        let gaps = Vec::from_iter(self.gaps().into_iter().map(|it| it.text));
        match gaps.is_empty() || !self.verdict().has_passed() {
            true => String::new(),
            false => format!(", except for {}", gaps.join(", ")),
        }
    }

    /// Returns the finding with the lowest index.
    pub fn first_finding(&self) -> Option<&Finding> {
        self.findings.iter().min_by_key(|finding| finding.index.unwrap_or(u64::MAX))
    }

    /// Returns the time of the last entry, in microseconds since 1970.
    pub fn last_time(&self) -> Option<u64> {
        (self.summary.entries > 0).then_some(self.summary.period.end)
    }

    /// [AUD-23] Returns the checkpoint to pass to [`keep_loss`](super::keep_loss), if the user can accept a restore,
    /// a lost node or entries by a stolen key.
    pub fn acceptable_loss(&self) -> Option<&SignedCheckpoint> {
        let checkpoint = self.checkpoint.as_ref().filter(|_| !self.context.is_end_stolen)?;
        let number = parse_log_origin(&checkpoint.untrusted().origin).map(|(_, number)| number);
        // A checkpoint with a higher number would accept future losses too.
        let last = self.summary.restores.last();
        let is_current = number == Some(last.map_or(0, |it| it.log));
        let is_restored = last.is_some_and(|it| !it.is_accepted);
        let is_lost = self.is_lost() && !self.context.is_end_accepted;
        (is_current && (is_restored || is_lost || self.may_be_forged)).then_some(checkpoint)
    }

    /// Returns whether the node has ended in the period, and its last entries may be missing.
    fn is_lost(&self) -> bool {
        let period = self.summary.period;
        let age = period.retention.map(|it| u64::try_from(it.as_micros()).unwrap_or(u64::MAX));
        // Such a node's last entry stays the same, but the missing calls would have expired too.
        let start = age.map_or(period.start, |age| self.time.saturating_sub(age));
        matches!(self.context.state, Some(NodeState::Lost | NodeState::Revoked))
            && period.end >= start
    }

    const fn is_in_period(&self, restore: &Restore) -> bool {
        restore.time >= self.summary.period.start
    }

    fn gaps(&self) -> Vec<Gap> {
        let calls = self.summary.gaps.iter().map(|(kind, calls)| Gap {
            kind: kind.kind(),
            count: calls.count,
            text: counted(*kind, calls.count),
        });
        let mut gaps = Vec::from_iter(calls);
        let restores = self.summary.restores.iter().filter(|it| self.is_in_period(it)).count();
        if restores > 0 {
            let text = count(restores, "restore", "restores");
            gaps.push(Gap { kind: "restore", count: restores as u64, text });
        }
        let stolen = self.summary.unattested.iter().map(|it| it.entries.end - it.entries.start);
        let stolen: u64 = stolen.sum();
        if stolen > 0 {
            let text = format!("{} by a stolen key", count(stolen, "entry", "entries"));
            gaps.push(Gap { kind: "stolen-key", count: stolen, text });
        }
        let missing = self.summary.known.saturating_sub(self.summary.entries);
        if missing > 0 {
            let text = count(missing, "missing entry", "missing entries");
            gaps.push(Gap { kind: "missing", count: missing, text });
        }
        if self.is_lost() {
            let text = "the node's last entries".to_owned();
            gaps.push(Gap { kind: "lost-node", count: 1, text });
        }
        gaps
    }
}

fn counted(kind: GapKind, number: u64) -> String {
    let calls = |adjective: &str| format!("{number} {adjective} {}", noun(number, "call"));
    match kind {
        GapKind::Pruned => count(number, "pruned entry", "pruned entries"),
        GapKind::OldVersion => format!("{number} old {}", noun(number, "version")),
        GapKind::Unexplained => calls("stripped"),
        GapKind::Withheld => calls("partly stored"),
        _ => calls(kind.kind()),
    }
}

fn noun(number: u64, singular: &str) -> String {
    format!("{singular}{}", if number == 1 { "" } else { "s" })
}

/// Maximum number of listed findings. After a lost entry, every later entry is a finding.
const FINDINGS_MAX: usize = 1000;
