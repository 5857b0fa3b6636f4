//! Versions of the rules that a call runs under.

/// The value of the field `edition` for a call that runs under the current rules.
pub const EDITION: &str = "2";

/// A version of chapter 30's rules. Nodes use the latest; earlier ones only replay recorded calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Edition {
    /// A message may have several members, settings may be an array, and contracts declare no reads.
    First,
    Second,
}

impl Edition {
    pub(crate) const CURRENT: Self = Self::Second;

    /// Parses the field `edition` of an assemble layer. Returns `None` for an unknown edition.
    pub(crate) fn from_field(value: Option<&str>) -> Option<Self> {
        // [CON-19] A call MUST be replayed under the edition that its assemble layer names.
        match value {
            None => Some(Self::First),
            Some(EDITION) => Some(Self::Second),
            Some(_) => None,
        }
    }
}
