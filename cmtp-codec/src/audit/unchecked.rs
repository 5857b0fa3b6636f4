//! Writes and receipts that an audit could not check.

use std::fmt;

/// A completed write that was not checked. It does not change the verdict.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Unchecked {
    /// Index of the write's entry.
    pub index: u64,
    /// The reason for skipping the write.
    pub reason: UncheckedReason,
}

/// The reason why a write was not checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum UncheckedReason {
    /// The content was erased, has expired or is withheld, or the auditor lacks its key.
    Unreadable,
    /// The write is readable, but the auditor does not recognize it.
    NotUnderstood,
    /// The result depends on an earlier write that is unknown.
    AfterGap,
    /// The write records a consumer group's progress.
    Group,
    /// The auditor's engine hit a limit that differs between engines.
    EngineLimit,
    /// The node reports that a `ttl` expired earlier than the journal's times show, because its
    /// clock was set back.
    ClockSetBack,
}

impl UncheckedReason {
    /// Returns a stable, machine-readable name.
    pub const fn kind(self) -> &'static str {
        match self {
            Self::Unreadable => "unreadable",
            Self::NotUnderstood => "not-understood",
            Self::AfterGap => "after-gap",
            Self::Group => "group",
            Self::EngineLimit => "engine-limit",
            Self::ClockSetBack => "clock-set-back",
        }
    }
}

impl fmt::Display for UncheckedReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Unreadable => "the content is erased, expired or withheld, or its key is missing",
            Self::NotUnderstood => "the auditor does not understand the request or the response",
            Self::AfterGap => "the result depends on an earlier write that is unknown",
            Self::Group => "the auditor does not track consumer groups",
            Self::EngineLimit => "the auditor's engine ran out of fuel, stack or time",
            Self::ClockSetBack => "the node ended a ttl early, because its clock was set back",
        })
    }
}

/// A caller's message that the audit neither found in the log nor reported as missing.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct UncheckedReceipt {
    /// The name that was passed to [`Auditor::promise`](super::Auditor::promise).
    pub name: String,
    /// The reason why its absence is no finding.
    pub reason: UncheckedReceiptReason,
}

/// The reason why a message that is not in the log proves nothing against the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum UncheckedReceiptReason {
    /// The message has no receipt in mode `wal`.
    NoIndex,
    /// The node has declared the signing key stolen.
    StolenKey,
    /// The entry may still be on its way to the log or to this copy.
    NotDue,
    /// The audited copy ends before the entry, which was due long ago.
    AfterEnd,
    /// Damage ended the audit before the entry.
    AfterDamage,
    /// The node has removed the entry and its hash.
    Pruned,
}

impl UncheckedReceiptReason {
    /// Returns a stable, machine-readable name.
    pub const fn kind(self) -> &'static str {
        match self {
            Self::NoIndex => "no-index",
            Self::StolenKey => "stolen-key",
            Self::NotDue => "not-due",
            Self::AfterEnd => "after-end",
            Self::AfterDamage => "after-damage",
            Self::Pruned => "pruned",
        }
    }
}

impl fmt::Display for UncheckedReceiptReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoIndex => {
                "it was not found, but it has no entry number and so proves no omission"
            }
            Self::StolenKey => {
                "it was not found, but the operator has declared its signing key stolen; either it \
                 is forged, or the log omits it"
            }
            Self::NotDue => {
                "it is not due yet; audit a log or archive that is at least a minute newer"
            }
            Self::AfterEnd => "this copy ends before its entry; audit a newer one",
            Self::AfterDamage => "its entry is after the damage",
            Self::Pruned => "the node has pruned its entry",
        })
    }
}
