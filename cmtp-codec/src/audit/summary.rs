//! Audit statistics.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use crate::audit::finding::Finding;
use crate::audit::gaps::{Calls, GapKind};
use crate::audit::period::Period;
use crate::audit::pruned::Pruned;
use crate::audit::theft::Unattested;
use crate::audit::unchecked::UncheckedReceipt;
use crate::hash::Digest;
use crate::message::Grade;

/// The counters of an audit.
///
/// A counter whose check did not run is 0. [`Summary::checked_counts`] tells that from "none".
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Summary {
    /// Entries that were read.
    pub entries: u64,
    /// The checks that ran, beside those of the entries and the log.
    pub checks: BTreeSet<Check>,
    /// Whether damage ended the audit early, so that all counts end there.
    pub is_broken: bool,
    /// Entries covered by the log's checkpoint, or 0 if there is no checkpoint.
    pub logged: u64,
    /// The tree hash of the entries.
    pub root: Option<Digest>,
    /// Commits whose signature was checked.
    pub commits: u64,
    /// Messages whose remaining records were read and verified.
    pub messages: u64,
    /// Messages that have not ended.
    pub open: u64,
    /// Layers, by grade.
    pub grades: Grades,
    /// Origins that a shared door signed. They are not in `grades`.
    pub signed_by_door: u64,
    /// Origins that the node's HTTPS listener wrote. They are not in `grades`.
    pub recorded_by_node: u64,
    /// Signed origins of redacted messages, which no longer say whether a caller, a door or the node
    /// signed. `grades` counts them as the caller's.
    pub signer_erased: u64,
    /// Signed forward layers. They are not in `grades`.
    pub signed_by_forwarder: u64,
    /// Messages whose content is erased. Their cores were verified. Without [`Check::Messages`], this
    /// and `forgotten` count the node's own entries about erasures.
    pub redacted: u64,
    /// Messages whose content and cores are erased.
    pub forgotten: u64,
    /// Whether retention or a fleet has removed messages that `forgotten` lacks, because counting
    /// them needs the record keys.
    pub has_uncounted_erasures: bool,
    /// Recent erasures whose keys are still in the archive. They are in no other count.
    pub erasures_pending: u64,
    /// Erased messages beyond an archive's checkpoint whose erasure no entry records yet.
    pub erasures_unrecorded: u64,
    /// Messages whose records were not checked, because they are forgotten or their keys are
    /// unavailable.
    pub not_checked: u64,
    /// Messages with a node layer that is much older than its entry. The node's clock lagged its
    /// journal or jumped, or the time is false.
    pub clock_behind: u64,
    /// The first such layer. It is not among the findings.
    pub first_skew: Option<Finding>,
    /// Policy decisions and write results that were re-evaluated.
    pub decisions: u64,
    /// Messages whose decision could not be re-evaluated, because they are unreadable, their
    /// policies are unavailable, or they may depend on erased data.
    pub decisions_not_checked: u64,
    /// Contract writes that were executed again.
    pub executed: u64,
    /// Contract writes that should have been executed again but could not be.
    pub not_executed: u64,
    /// Completed writes that could not be decided or executed again. Each is reported as an
    /// [`Unchecked`](super::Unchecked).
    pub writes_not_checked: u64,
    /// Callers' receipts that match their entry in the log.
    pub receipts: u64,
    /// Callers' receipts that are beyond the audited entries, and prove no omission.
    pub receipts_pending: u64,
    /// Callers' receipts that were not found, and attest no index or are signed by a stolen key.
    pub receipts_without_index: u64,
    /// The messages of those two counts.
    pub unchecked_receipts: Vec<UncheckedReceipt>,
    /// The calls that the journal no longer has, although their receipts match its entries.
    pub destroyed_calls: Vec<DestroyedCall>,
    /// Number of findings.
    pub findings: u64,
    /// The log's known size if the audited copy is shorter, otherwise 0.
    pub known: u64,
    /// Whether the audited copy is of a log that a known restore has replaced.
    pub is_replaced: bool,
    /// The previous log's known size if some of its entries are missing from this log, otherwise 0.
    pub lost: u64,
    /// The restores from a backup, oldest first.
    pub restores: Vec<Restore>,
    /// The entries of the period that only a stolen key attests.
    pub unattested: Vec<Unattested>,
    /// The period that was not checked, if the node has pruned its journal. `entries` includes it.
    pub pruned: Option<Pruned>,
    /// The period whose calls must still be in the journal.
    pub period: Period,
    /// The calls of the period that were not read whole.
    pub gaps: BTreeMap<GapKind, Calls>,
    /// The shortest age at which a call has expired during the period, to the minute.
    pub shortest_expiry: Option<Duration>,
    /// The calls of the period whose token is from no recorded login, but from `cmtpd grant`.
    pub granted: Calls,
}

/// A caller's message that is erased, expired or pruned.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DestroyedCall {
    /// The name that was passed to [`Auditor::promise`](super::Auditor::promise).
    pub name: String,
    /// The index of its last entry.
    pub index: u64,
    /// The time of its receipt, in microseconds since 1970.
    pub time: u64,
}

/// The start of a new log, by which a node declares a restore from a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Restore {
    /// Index of the `opened` entry.
    pub index: u64,
    /// Number of the new log.
    pub log: u32,
    /// Time of the entry, in microseconds since 1970.
    pub time: u64,
    /// Time of the backup's last entry. Any calls between the two times are missing.
    pub backup_time: u64,
    /// Whether the user has accepted it.
    pub is_accepted: bool,
    /// The known size of an earlier log if some of its entries are missing here, otherwise 0.
    pub lost: u64,
    /// Whether the checkpoint that the entry cites was read. If not, `lost` has only the losses
    /// that the auditor's own checkpoints show.
    pub is_read: bool,
}

impl Restore {
    /// Returns `lost`, or `None` if it is 0 and the cited checkpoint was not read.
    pub const fn checked_loss(&self) -> Option<u64> {
        if self.is_read || self.lost > 0 { Some(self.lost) } else { None }
    }
}

/// A part of an audit that needs more than the log, or that runs only on request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Check {
    /// The signatures of commits, and the pairing of a message's entries.
    Commits,
    /// The content of messages and notes, which needs the record keys.
    Messages,
    /// Policy decisions.
    Policies,
    /// The results of writes to State, names and channels.
    Writes,
    /// The results of contract writes.
    Contracts,
}

/// Layer counts by [`Grade`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Grades {
    /// Signed by the caller.
    pub caller: u64,
    /// Signed by a service.
    pub service: u64,
    /// Attested by the node.
    pub node: u64,
    /// Neither signed nor under an authentic seal.
    pub unproved: u64,
}

impl Grades {
    pub(crate) fn count(&mut self, grade: Grade) {
        *match grade {
            Grade::SignedByCaller => &mut self.caller,
            Grade::SignedByService => &mut self.service,
            Grade::VouchedByNode => &mut self.node,
            Grade::Unproved => &mut self.unproved,
        } += 1;
    }

    pub(crate) fn add(&mut self, other: Self) {
        self.caller += other.caller;
        self.service += other.service;
        self.node += other.node;
        self.unproved += other.unproved;
    }
}

/// Formats one `name count` or `name not checked` per line, as in a report.
impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, count) in self.checked_counts() {
            match count {
                Some(count) => writeln!(f, "{name} {count}")?,
                None => writeln!(f, "{name} not checked")?,
            }
        }
        if let Some(root) = &self.root {
            writeln!(f, "root {root}")?;
        }
        Ok(())
    }
}

impl Summary {
    /// [AUD-28] Like [`Summary::all_counts`], with `None` for each count whose check did not run.
    pub fn checked_counts(&self) -> impl Iterator<Item = (&'static str, Option<u64>)> {
        self.all_counts().map(|(name, count)| {
            let any_of: &[Check] = match name {
                "forgotten" if self.has_uncounted_erasures => return (name, None),
                // Each call has a policy decision, which the check of writes does not repeat.
                "decisions-not-checked" if !self.checks.contains(&Check::Policies) => {
                    return (name, None);
                }
                "entries"
                | "logged"
                | "redacted"
                | "forgotten"
                | "not-checked"
                | "receipts"
                | "receipts-pending"
                | "receipts-without-index"
                | "findings" => {
                    return (name, Some(count));
                }
                "commits" | "open" => &[Check::Commits],
                "decisions" | "decisions-not-checked" => &[Check::Policies, Check::Writes],
                "executed" | "not-executed" => &[Check::Contracts],
                "writes-not-checked" => &[Check::Writes, Check::Contracts],
                _ => &[Check::Messages],
            };
            let has_run = count > 0 || any_of.iter().any(|check| self.checks.contains(check));
            (name, has_run.then_some(count))
        })
    }

    /// Returns all counts by name, in the order of a report.
    pub fn all_counts(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let [counts @ .., findings] = self.counts();
        let unless_zero = [
            ("signed-by-door", self.signed_by_door),
            ("recorded-by-node", self.recorded_by_node),
            ("signer-erased", self.signer_erased),
            ("signed-by-forwarder", self.signed_by_forwarder),
            ("erasures-pending", self.erasures_pending),
        ];
        counts.into_iter().chain(unless_zero.into_iter().filter(|(_, count)| *count > 0)).chain([
            ("executed", self.executed),
            ("not-executed", self.not_executed),
            ("writes-not-checked", self.writes_not_checked),
            findings,
        ])
    }

    /// Returns a fixed subset of [`Summary::all_counts`].
    pub fn counts(&self) -> [(&'static str, u64); 19] {
        [
            ("entries", self.entries),
            ("logged", self.logged),
            ("commits", self.commits),
            ("messages", self.messages),
            ("open", self.open),
            ("signed-by-caller", self.grades.caller),
            ("signed-by-service", self.grades.service),
            ("vouched-by-node", self.grades.node),
            ("unproved", self.grades.unproved),
            ("redacted", self.redacted),
            ("forgotten", self.forgotten),
            ("not-checked", self.not_checked),
            ("clock-behind", self.clock_behind),
            ("decisions", self.decisions),
            ("decisions-not-checked", self.decisions_not_checked),
            ("receipts", self.receipts),
            ("receipts-pending", self.receipts_pending),
            ("receipts-without-index", self.receipts_without_index),
            ("findings", self.findings),
        ]
    }
}
