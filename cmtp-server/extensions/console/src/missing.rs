//! [LOK-8] The nodes of a fleet of which a result may lack calls.

use std::fmt;

use serde::Serialize;

/// One such node.
#[derive(Clone, Serialize)]
pub(super) struct MissingNode {
    pub(super) name: String,
    pub(super) number: u32,
    pub(super) reason: Absence,
}

/// The reason that an archive may lack calls. Cursors have its number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(into = "&str")]
pub(super) enum Absence {
    Lost,
    Revoked,
    Silent,
    Trouble,
    Damaged,
}

impl MissingNode {
    /// Adds the node to `all`, unless that has it.
    pub(super) fn add_to(self, all: &mut Vec<Self>) {
        if all.iter().all(|it| it.number != self.number) {
            all.push(self);
        }
    }
}

impl fmt::Display for MissingNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.name, <&str>::from(self.reason))
    }
}

impl Absence {
    pub(super) fn from_number(number: u64) -> Option<Self> {
        let all = [Self::Lost, Self::Revoked, Self::Silent, Self::Trouble, Self::Damaged];
        all.into_iter().find(|it| *it as u64 == number)
    }
}

impl From<Absence> for &str {
    fn from(absence: Absence) -> Self {
        match absence {
            Absence::Lost => "lost",
            Absence::Revoked => "revoked",
            Absence::Silent => "silent",
            Absence::Trouble => "trouble",
            Absence::Damaged => "damaged",
        }
    }
}
