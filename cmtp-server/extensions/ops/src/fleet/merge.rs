//! [FLT-18] One roster with the facts of all its copies.

use std::collections::BTreeMap;

use cmtp_client_audit::archive::ArchiveError;
use cmtp_codec::Digest;
use cmtp_codec::fleet::{Certificate, NodeState, Roster, RosterNode};
use cmtp_server_node::fleet::{Membership, Order, StandingOrder, finality, open_erasures};
use cmtp_server_store::clock;

use crate::fleet::outcome::Outcome;
use crate::fleet::roster::Rosters;
use crate::fleet::{Fleet, FleetError, FleetKey};

/// The texts of the orders that nodes have offered.
pub(super) type OfferedOrders = BTreeMap<Digest, String>;

impl Fleet {
    /// Returns the newest roster, with the nodes, retirements, blocks and erasures that only another has.
    pub(super) fn merge(&self, key: &FleetKey, rosters: &Rosters) -> Result<Roster, FleetError> {
        let newest = rosters.newest.as_deref().ok_or_else(|| self.no_roster())?;
        let mut roster = newest.clone();
        let mut orders = self.offered_orders(rosters)?;
        self.put_back(rosters.all().filter_map(|it| StandingOrder::id_in(it)), &mut orders)?;
        let differs = rosters.all().any(|it| **it != *newest);
        let copies = if differs || rosters.own.is_empty() {
            self.standing_orders(rosters)?
        } else {
            Vec::new()
        };
        if differs {
            roster.nodes = merged_nodes(key, rosters, newest);
            self.merge_orders(&mut roster, rosters, newest, &copies)?;
        }
        self.put_back(open_erasures(&roster).iter().copied(), &mut orders)?;
        self.record_missed_erasures(key, &copies)?;
        self.record_lost_statements(key, &roster, rosters, &copies)?;
        Ok(roster)
    }

    pub(super) fn offered_orders(&self, rosters: &Rosters) -> Result<OfferedOrders, ArchiveError> {
        let mut orders = OfferedOrders::new();
        for (did, copy) in &rosters.offered {
            let object = self.archive.node(*did).keys.get_signed(Membership::ORDERS_COPY)?;
            let texts: Option<Vec<String>> =
                object.and_then(|it| serde_json::from_slice(&it.bytes).ok());
            let texts = texts.into_iter().flatten().map(|it| (Digest::of(it.as_bytes()), it));
            orders.extend(texts.filter(|(id, _)| copy.erasures.contains(id)));
        }
        Ok(orders)
    }

    /// Stores each of these orders that a node has offered.
    fn put_back(
        &self,
        ids: impl Iterator<Item = Digest>,
        orders: &mut OfferedOrders,
    ) -> Result<(), ArchiveError> {
        for text in ids.filter_map(|id| orders.remove(&id)) {
            Order::store(&self.archive, text)?;
        }
        Ok(())
    }

    /// Returns each copy whose standing order is readable, with that order.
    fn standing_orders<'a>(
        &self,
        rosters: &'a Rosters,
    ) -> Result<Vec<(&'a Roster, StandingOrder)>, ArchiveError> {
        let mut copies = Vec::new();
        for roster in rosters.all() {
            match StandingOrder::read(&self.archive, roster) {
                // It was replaced long ago. A node uploads its own before it offers a copy.
                Err(ArchiveError::Damaged { .. }) => {}
                read => copies.push((&**roster, read?)),
            }
        }
        Ok(copies)
    }

    /// Gives `roster` the blocks of all copies, and each erasure that one lists and none has closed.
    fn merge_orders(
        &self,
        roster: &mut Roster,
        rosters: &Rosters,
        newest: &Roster,
        copies: &[(&Roster, StandingOrder)],
    ) -> Result<(), FleetError> {
        let before = StandingOrder::read(&self.archive, newest)?;
        let mut standing = before.clone();
        for (_, theirs) in copies {
            standing.merge(theirs.clone());
        }
        // [FLT-21] Without a standing order, an erasure may have been closed without a record.
        let recorded =
            rosters.all().map(|it| &**it).filter(|it| StandingOrder::id_in(it).is_some());
        let sources =
            Vec::from_iter([newest].into_iter().chain(later_than(newest, rosters)).chain(recorded));
        // An erasure that was closed without a standing order is recorded only there.
        let outcome: Outcome = self.read_state(Outcome::OBJECT)?;
        let mut open = Vec::new();
        for source in sources {
            for id in open_erasures(source) {
                let is_done = outcome.erasures.iter().any(|it| it.id == id.to_string());
                if is_done && !standing.closed.covers(id, source) {
                    standing.closed.add(&[*id], source, clock::now());
                }
                if !open.contains(id) && !standing.closed.covers(id, source) {
                    open.push(*id);
                }
            }
        }
        roster.erasures = open;
        if let Some(id) = StandingOrder::id_in(newest).filter(|_| before.includes(&standing)) {
            StandingOrder::list(id, roster);
        } else if rosters.all().any(|it| StandingOrder::id_in(it).is_some()) {
            self.list_standing_order(roster, standing)?;
        }
        Ok(())
    }
}

/// Returns the fleet's own rosters that were signed after `newest`. The rosters since a loss can have lower
/// numbers than a copy from before it.
fn later_than<'a>(newest: &'a Roster, rosters: &'a Rosters) -> impl Iterator<Item = &'a Roster> {
    rosters.own.iter().map(|it| &**it).filter(|it| it.time > newest.time)
}

/// Returns the nodes of all copies, each in its most final state.
fn merged_nodes(key: &FleetKey, rosters: &Rosters, newest: &Roster) -> Vec<RosterNode> {
    let differs =
        |other: &&Roster| other.nodes.iter().zip(&newest.nodes).any(|(a, b)| a.did != b.did);
    // If a number was given twice, the node that has it in the fleet's latest roster keeps it.
    let latest = rosters.own.iter().map(|it| &**it).max_by_key(|it| it.time);
    let base = latest.filter(differs).unwrap_or(newest);
    let mut nodes = base.nodes.clone();
    for other in rosters.all() {
        add_nodes(key, &mut nodes, other);
        take_states(&mut nodes, other);
    }
    // [FLT-5] Auditors may have seen these checkpoints.
    for other in later_than(newest, rosters).chain([newest]) {
        for own in nodes.iter_mut().filter(|it| it.state == NodeState::Active) {
            if let Some(theirs) = other.find(&own.did).filter(|it| it.size() > own.size()) {
                own.checkpoint.clone_from(&theirs.checkpoint);
            }
        }
    }
    nodes
}

/// [FLT-22] Adds the further nodes of `other`. Each keeps its number, unless another node has taken it.
fn add_nodes(key: &FleetKey, nodes: &mut Vec<RosterNode>, other: &Roster) {
    let is_new = |theirs: &&RosterNode| nodes.iter().all(|it| it.did != theirs.did);
    let mut further = Vec::from_iter(other.nodes.iter().filter(is_new));
    while !further.is_empty() {
        let number = nodes.last().map_or(1, |it| it.certificate.number.saturating_add(1));
        let position = further.iter().position(|it| it.certificate.number == number);
        let theirs = further.remove(position.unwrap_or(0));
        let certificate = Certificate::sign(key.signer(), &theirs.did, number);
        nodes.push(RosterNode { certificate, ..theirs.clone() });
    }
}

/// Takes each state of `other` that is more final.
fn take_states(nodes: &mut [RosterNode], other: &Roster) {
    for own in nodes {
        let Some(theirs) = other.find(&own.did) else { continue };
        if finality(own.state) >= finality(theirs.state) {
            continue;
        }
        // [FLT-6] A thief may have written the entries after a revocation.
        if theirs.state == NodeState::Revoked || theirs.size() >= own.size() {
            own.state = theirs.state;
            own.checkpoint.clone_from(&theirs.checkpoint);
        } else {
            own.state = NodeState::Lost;
        }
    }
}
