//! [FLT-18] The losses after which the fleet continues only if its operator says so.

use std::time::Duration;

use cmtp_base::text::format_duration;
use cmtp_client_audit::archive::ArchiveError;
use cmtp_codec::Digest;
use cmtp_codec::fleet::{NodeState, Roster, RosterNode};
use cmtp_server_node::fleet::{Order, open_erasures};
use cmtp_server_store::clock;

use crate::fleet::outcome::Outcome;
use crate::fleet::roster::Rosters;
use crate::fleet::{Fleet, FleetError, FleetKey};

impl Rosters {
    /// Returns the newest copy, if only the nodes have the roster.
    fn newest_after_loss(&self) -> Option<&Roster> {
        let is_lost = self.own.iter().all(|it| it.nodes.is_empty());
        self.newest.as_deref().filter(|it| is_lost && !it.nodes.is_empty())
    }

    /// Fails if only the nodes have the roster, and one that has not started may have a later one.
    pub(super) fn check_complete(&self) -> Result<(), FleetError> {
        let Some(newest) = self.newest_after_loss() else { return Ok(()) };
        let is_absent = |node: &&RosterNode| {
            node.state == NodeState::Active && self.offered.iter().all(|(did, _)| *did != node.did)
        };
        let absent = Vec::from_iter(newest.nodes.iter().filter(is_absent).map(|it| &*it.name));
        if !absent.is_empty() {
            let doubt = format!("there is no copy from {}", absent.join(", "));
            return Err(FleetError::LostRoster(doubt));
        }
        // An old copy does not list the nodes that have joined since.
        let age = Duration::from_secs(clock::now().saturating_sub(newest.time) / 1_000_000);
        if age > COPY_AGE_MAX {
            let doubt = format!("the newest copy is {} old", format_duration(age));
            return Err(FleetError::LostRoster(doubt));
        }
        Ok(())
    }
}

impl Fleet {
    /// Returns the reason why the maintenance job does not continue by itself: the nodes' copies of a lost
    /// roster may be outdated, or an erasure must be repeated.
    ///
    /// # Errors
    /// If the storage fails, or no node has offered a copy.
    pub fn recovery_doubt(&self) -> Result<Option<String>, FleetError> {
        let rosters = self.rosters()?;
        if rosters.all().all(|it| it.nodes.is_empty()) {
            return Err(FleetError::NoCopy);
        }
        let mut doubts = Vec::new();
        match rosters.check_complete() {
            Err(FleetError::LostRoster(doubt)) => doubts.push(doubt),
            checked => checked?,
        }
        for id in self.erasures_without_order(&rosters)? {
            let id = id.to_string();
            doubts.push(format!(
                "the request file of erasure {id:.8} is missing, so the erasure is cancelled and must be repeated"
            ));
        }
        if let Some(newest) = &rosters.newest {
            for RosterNode { name, .. } in self.nodes_that_missed_erasures(newest)? {
                doubts.push(format!("{name} may have missed erasures, which must be repeated"));
            }
        }
        Ok((!doubts.is_empty()).then(|| doubts.join(", and ")))
    }

    /// Continues from the copies that the nodes have offered so far, and accepts the other doubts of
    /// [`Self::recovery_doubt`]. Returns the new roster's number.
    ///
    /// # Errors
    /// As for [`Self::recovery_doubt`].
    pub fn recover(&self, key: &FleetKey) -> Result<u64, FleetError> {
        self.check_key(key)?;
        self.recovery_doubt()?;
        let rosters = self.rosters()?;
        let cancelled = self.erasures_without_order(&rosters)?;
        let newest = rosters.newest.as_ref().ok_or_else(|| self.no_roster())?;
        self.forget_missed_erasures(key, &self.nodes_that_missed_erasures(newest)?)?;
        let now = self.storage_time()?;
        let cancel = |roster: &mut Roster| self.close_erasures(roster, &cancelled, now);
        self.change_checked_roster(key, |_| Ok(()), cancel)?;
        Ok(self.roster()?.number)
    }

    /// Returns the open erasures whose order is neither stored nor offered.
    pub(super) fn erasures_without_order(
        &self,
        rosters: &Rosters,
    ) -> Result<Vec<Digest>, ArchiveError> {
        let offered = self.offered_orders(rosters)?;
        let mut ids = Vec::new();
        for id in rosters.newest.iter().flat_map(|it| open_erasures(it)) {
            if !offered.contains_key(id) && Order::text(&self.archive, id)?.is_none() {
                ids.push(*id);
            }
        }
        if !ids.is_empty() {
            // The job may just have closed one. It stores the outcome before it deletes the order.
            let outcome: Outcome = self.read_state(Outcome::OBJECT)?;
            ids.retain(|id| outcome.erasures.iter().all(|it| it.id != id.to_string()));
        }
        Ok(ids)
    }
}

const COPY_AGE_MAX: Duration = Duration::from_secs(3600);
