//! Writes that an audit could not check.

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
