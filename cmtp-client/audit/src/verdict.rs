//! The verdicts of an audit, and of a signed report about one.

use cmtp_codec::PublicKey;
use cmtp_codec::audit::{SignedReport, read_report};

/// The verdict of an audit or a comparison. Exhaustive, because each has its own exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuditVerdict {
    /// No check failed, the node is trusted, and the period has only gaps that an honest node may have.
    Sound,
    /// No check failed, but the node is not trusted, or the period is not complete.
    Consistent,
    /// There was nothing to check.
    Empty,
    /// A check failed.
    Invalid,
}

impl AuditVerdict {
    /// Returns the worst of several verdicts. A part without entries does not count.
    pub fn worst(parts: &[Self]) -> Self {
        let by_severity = [Self::Invalid, Self::Consistent, Self::Sound];
        by_severity.into_iter().find(|it| parts.contains(it)).unwrap_or(Self::Empty)
    }

    /// Returns the word that every output uses.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Sound => "sound",
            Self::Consistent => "consistent",
            Self::Empty => "empty",
            Self::Invalid => "invalid",
        }
    }

    /// Returns whether something was checked, and no check failed.
    pub const fn has_passed(self) -> bool {
        matches!(self, Self::Sound | Self::Consistent)
    }
}

/// The result of verifying a signed report.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ReportCheck<'a> {
    /// The report's own verdict, unless an objection makes it worse.
    pub verdict: AuditVerdict,
    /// The reason why the report's own verdict does not count.
    pub objection: Option<&'static str>,
    /// The report, if its signature is valid.
    pub report: Option<SignedReport<'a>>,
}

impl<'a> ReportCheck<'a> {
    /// [AUD-34] Verifies the report in `file`. `auditors` are the keys that may have signed it.
    pub fn of(file: &'a [u8], auditors: &[PublicKey]) -> Self {
        use AuditVerdict::{Consistent, Empty, Invalid, Sound};
        let report = str::from_utf8(file).ok().and_then(read_report);
        let stated =
            report.and_then(|it| it.lines.lines().find_map(|it| it.strip_prefix("verdict ")));
        let stated =
            [Sound, Consistent, Empty, Invalid].into_iter().find(|it| Some(it.name()) == stated);
        let (verdict, objection) = match (report, stated) {
            (None, _) => (Invalid, Some("the report was changed or damaged")),
            _ if auditors.is_empty() => {
                (Consistent, Some("anyone can sign a report; pin the DID of the auditor"))
            }
            (Some(it), _) if !auditors.contains(&it.signer) => {
                (Invalid, Some("the pinned auditor has not signed this report"))
            }
            (Some(it), _) if it.version < SignedReport::VERSION => (
                Consistent,
                Some("a report of this version lacks the period and its gaps; ask for a new audit"),
            ),
            (Some(it), Some(stated)) if it.version == SignedReport::VERSION => (stated, None),
            _ => (Consistent, Some("the report needs a newer version of this program")),
        };
        // An objection never improves the report's own verdict.
        let verdict =
            stated.filter(|it| verdict == Consistent && !it.has_passed()).unwrap_or(verdict);
        Self { verdict, objection, report }
    }
}
