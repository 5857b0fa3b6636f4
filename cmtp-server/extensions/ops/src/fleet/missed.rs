//! [FLT-22] The nodes that may have missed an erasure, because the bucket has lost objects. Only the operator can
//! repeat it.

use std::collections::BTreeSet;

use cmtp_client_audit::archive::ArchiveError;
use cmtp_codec::fleet::{NodeState, Roster, RosterNode};
use cmtp_server_node::fleet::{Order, StandingOrder, open_erasures};

use crate::fleet::roster::Rosters;
use crate::fleet::{Fleet, FleetKey};

impl Fleet {
    /// Stores each node of a copy, if another copy lacks it and has a further erasure that is closed or has filters.
    pub(super) fn record_missed_erasures(
        &self,
        key: &FleetKey,
        copies: &[(&Roster, StandingOrder)],
    ) -> Result<(), ArchiveError> {
        let mut missed = BTreeSet::new();
        for (roster, own) in copies {
            for (other, theirs) in copies {
                let has_closed = !own.closed.includes(&theirs.closed);
                for node in roster.nodes.iter().filter(|it| other.find(&it.did).is_none()) {
                    if has_closed || self.has_filters_without(other, node)? {
                        missed.insert(node.did.to_string());
                    }
                }
            }
        }
        self.add_missed(key, missed)
    }

    /// [FLT-23] Stores each node of `roster` that no longer runs and has keys, if both places have lost a closed
    /// erasure. Its statements are then lost too.
    pub(super) fn record_lost_statements(
        &self,
        key: &FleetKey,
        roster: &Roster,
        rosters: &Rosters,
        copies: &[(&Roster, StandingOrder)],
    ) -> Result<(), ArchiveError> {
        let mut stored = StandingOrder::default();
        for (_, own) in
            copies.iter().filter(|(copy, _)| rosters.own.iter().any(|it| **it == **copy))
        {
            stored.merge(own.clone());
        }
        if copies.iter().all(|(_, it)| stored.closed.includes(&it.closed)) {
            return Ok(());
        }
        let mut missed = BTreeSet::new();
        for node in roster.nodes.iter().filter(|it| it.state != NodeState::Active) {
            if self.archive.node(node.did).has_key_objects()? {
                missed.insert(node.did.to_string());
            }
        }
        self.add_missed(key, missed)
    }

    /// Stores the nodes with these DIDs.
    pub(super) fn add_missed(
        &self,
        key: &FleetKey,
        mut missed: BTreeSet<String>,
    ) -> Result<(), ArchiveError> {
        if missed.is_empty() {
            return Ok(());
        }
        missed.append(&mut self.read_state(OBJECT)?);
        self.write_state(key, OBJECT, &missed)
    }

    /// Returns whether `roster`, which lacks `node` although it is the later one, has an open erasure with filters.
    /// That order has no end by the node's clock.
    fn has_filters_without(
        &self,
        roster: &Roster,
        node: &RosterNode,
    ) -> Result<bool, ArchiveError> {
        for id in open_erasures(roster).iter().filter(|_| node.since < roster.time) {
            match Order::read(&self.archive, id) {
                Ok(order) if order.filter.is_some() => return Ok(true),
                // The status names a missing order.
                Ok(_) | Err(ArchiveError::Damaged { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(false)
    }

    /// Returns the nodes of `roster` that have missed an erasure.
    pub(super) fn nodes_that_missed_erasures<'a>(
        &self,
        roster: &'a Roster,
    ) -> Result<Vec<&'a RosterNode>, ArchiveError> {
        let missed: BTreeSet<String> = self.read_state(OBJECT)?;
        Ok(roster.nodes.iter().filter(|it| missed.contains(&it.did.to_string())).collect())
    }

    /// Records that the operator has repeated the erasures for these nodes.
    pub(super) fn forget_missed_erasures(
        &self,
        key: &FleetKey,
        nodes: &[&RosterNode],
    ) -> Result<(), ArchiveError> {
        if nodes.is_empty() {
            return Ok(());
        }
        let mut missed: BTreeSet<String> = self.read_state(OBJECT)?;
        missed.retain(|did| nodes.iter().all(|it| it.did.to_string() != *did));
        self.write_state(key, OBJECT, &missed)
    }
}

/// The DIDs of those nodes.
const OBJECT: &str = "fleet/missed";
