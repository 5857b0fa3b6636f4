//! The facts that the maintenance job leaves for the status.

use cmtp_client_audit::archive::ArchiveError;
use cmtp_codec::fleet::Roster;
use cmtp_server_node::fleet::open_erasures;
use serde::{Deserialize, Serialize};

use crate::fleet::{ErasureLine, Fleet};

/// The result of the job's last run.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Outcome {
    /// The damage that it has found.
    pub(super) problems: Vec<String>,
    /// The last erasures that are closed.
    pub(super) erasures: Vec<ErasureLine>,
    /// The erasures that it was about to close. Nodes forget an erasure's notices once it is closed.
    #[serde(default)]
    pub(super) closing: Vec<ErasureLine>,
}

impl Outcome {
    pub(super) const OBJECT: &'static str = "fleet/outcome";

    /// Adds closed erasures, and drops the older ones that have no notice at the time `now`.
    pub(super) fn add(&mut self, closed: &[ErasureLine], now: u64) {
        self.erasures.extend_from_slice(closed);
        let mut later = self.erasures.len();
        self.erasures.retain(|line| {
            later -= 1;
            later < ERASURES_SHOWN || line.problem(now).is_some()
        });
    }
}

impl Fleet {
    /// Reads the outcome, with the erasures that an interrupted run has closed in `roster`.
    pub(super) fn outcome(&self, roster: &Roster) -> Result<Outcome, ArchiveError> {
        let mut outcome: Outcome = self.read_state(Outcome::OBJECT)?;
        let mut closed = std::mem::take(&mut outcome.closing);
        closed.retain(|line| open_erasures(roster).iter().all(|id| id.to_string() != line.id));
        outcome.erasures.append(&mut closed);
        Ok(outcome)
    }
}

const ERASURES_SHOWN: usize = 10;
