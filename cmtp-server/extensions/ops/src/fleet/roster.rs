//! [FLT-4] Changes to the roster. It has a copy among the keys, so that putting back an older one undoes nothing.

use bytes::Bytes;
use cmtp_client_audit::archive::{Archive, ArchiveError, Bucket, Tag};
use cmtp_codec::fleet::{NodeState, Pin, Roster};
use cmtp_codec::{PublicKey, Verified};
use cmtp_server_node::fleet::{Membership, Pace, StandingOrder};
use cmtp_server_node::upload::check_keys_place;
use cmtp_server_store::clock;

use crate::fleet::{Fleet, FleetError, FleetKey};

/// The roster's object and its copies.
pub(super) struct Rosters {
    /// The one with the highest number, unless the fleet is new. One without nodes comes last.
    pub(super) newest: Option<Verified<Roster>>,
    /// Whether the roster's object is missing, damaged or older.
    pub(super) is_replaced: bool,
    /// The roster's object, and the copy among the keys.
    pub(super) own: Vec<Verified<Roster>>,
    /// The copies from the nodes' volumes.
    pub(super) offered: Vec<(PublicKey, Verified<Roster>)>,
    tag: Option<Tag>,
}

impl Rosters {
    pub(super) fn all(&self) -> impl Iterator<Item = &Verified<Roster>> {
        self.own.iter().chain(self.offered.iter().map(|(_, copy)| copy))
    }
}

impl Fleet {
    /// Returns the newest roster.
    pub(super) fn roster(&self) -> Result<Verified<Roster>, FleetError> {
        self.rosters()?.newest.ok_or_else(|| self.no_roster())
    }

    pub(super) fn no_roster(&self) -> FleetError {
        FleetError::NoRoster(self.archive.records.url().to_string())
    }

    /// Reads them, and fails if the records and the keys are not of the same fleet.
    pub(super) fn rosters(&self) -> Result<Rosters, FleetError> {
        let Archive { records, keys } = &self.archive;
        // A copy is written after the roster, so this order never finds it newer by chance.
        let copy = self.read_copy(keys, COPY)?;
        let object = records.get(Archive::ROSTER)?;
        let stored = object.as_ref().and_then(|it| Roster::verify(&it.bytes).ok());
        if let Some(other) = stored.as_ref().filter(|it| it.fleet != self.id) {
            let what = format!("it belongs to {}; check archive.url", Pin::Fleet(other.fleet));
            return Err(records.damaged(Archive::ROSTER, what).into());
        }
        let tag = object.map(|it| it.tag);
        let offered = self.offered_copies(stored.as_ref().or(copy.as_ref()))?;
        // [FLT-18] A node offers its copy only where it expects the roster.
        match &copy {
            _ if !offered.is_empty() => {}
            None if tag.is_some() && !self.is_place_of_keys(stored.as_ref()) => {
                let what = "missing or damaged; check archive.keys, or else copy the newest fleet/roster there";
                return Err(keys.damaged(COPY, what).into());
            }
            Some(copy) if tag.is_none() && copy.nodes.iter().any(|it| it.size() > 0) => {
                let dids = Archive::dids_in(records)?;
                if copy.nodes.iter().all(|it| !dids.contains(&it.did)) {
                    let what = "it has no roster and none of the nodes; check archive.url, or start the nodes to refill it";
                    return Err(records.damaged("", what).into());
                }
            }
            _ => {}
        }
        let own = Vec::from_iter(stored.iter().cloned().chain(copy));
        let mut rosters = Rosters { newest: None, is_replaced: false, own, offered, tag };
        let order = |it: &Roster| (!it.nodes.is_empty(), it.number);
        let newest = rosters.all().reduce(|a, b| if order(b) > order(a) { b } else { a }).cloned();
        rosters.is_replaced = newest.as_deref() != stored.as_deref();
        rosters.newest = newest;
        Ok(rosters)
    }

    /// Signs the next roster. `change` runs again if another process was first.
    pub(super) fn change_roster<T>(
        &self,
        key: &FleetKey,
        change: impl FnMut(&mut Roster) -> Result<T, FleetError>,
    ) -> Result<T, FleetError> {
        self.change_checked_roster(key, Rosters::check_complete, change)
    }

    /// Like [`Self::change_roster`], with another `check` of the copies.
    pub(super) fn change_checked_roster<T>(
        &self,
        key: &FleetKey,
        check: fn(&Rosters) -> Result<(), FleetError>,
        mut change: impl FnMut(&mut Roster) -> Result<T, FleetError>,
    ) -> Result<T, FleetError> {
        let mut attempts = 0;
        loop {
            let rosters = self.rosters()?;
            check(&rosters)?;
            let mut roster = self.merge(key, &rosters)?;
            let result = change(&mut roster)?;
            self.start_record_of_erasures(&mut roster)?;
            roster.number = rosters.all().map(|it| it.number).max().unwrap_or(0) + 1;
            roster.time = clock::now();
            let text = Bytes::from(roster.sign(key.signer()));
            match self.archive.records.replace(Archive::ROSTER, text.clone(), rosters.tag.as_ref())
            {
                Err(ArchiveError::Conflict { .. }) if attempts < ATTEMPTS => attempts += 1,
                written => {
                    written?;
                    self.archive.keys.put(COPY, text)?;
                    // A node that still misses something offers its copy again.
                    for (did, _) in &rosters.offered {
                        self.delete_offer(did)?;
                    }
                    return Ok(result);
                }
            }
        }
    }

    /// Deletes the roster and the orders that a node has offered.
    pub(super) fn delete_offer(&self, did: &PublicKey) -> Result<(), ArchiveError> {
        let keys = self.archive.node(*did).keys;
        for name in [Membership::ROSTER_COPY, Membership::ORDERS_COPY] {
            // Not every storage lets a missing object be deleted.
            if keys.get_signed(name)?.is_some() {
                keys.delete([name.to_owned()])?;
            }
        }
        Ok(())
    }

    /// Stores the copy that the first roster follows.
    pub(super) fn start_roster(&self, key: &FleetKey) -> Result<(), FleetError> {
        let mut empty =
            Roster { fleet: self.id, number: 0, time: 0, nodes: Vec::new(), erasures: Vec::new() };
        if key.pace() != Pace::DEFAULT {
            let standing = StandingOrder { silence: key.pace(), ..StandingOrder::default() };
            self.list_standing_order(&mut empty, standing)?;
        }
        self.archive.keys.put(COPY, empty.sign(key.signer()))?;
        Ok(())
    }

    /// Reads the copies of all nodes that may still run according to `roster`.
    fn offered_copies(
        &self,
        roster: Option<&Verified<Roster>>,
    ) -> Result<Vec<(PublicKey, Verified<Roster>)>, ArchiveError> {
        let mut offered = Vec::new();
        for did in Archive::dids_in(&self.archive.keys)? {
            if roster.and_then(|it| it.find(&did)).is_none_or(|it| it.state == NodeState::Active) {
                let copy = self.read_copy(&self.archive.node(did).keys, Membership::ROSTER_COPY)?;
                offered.extend(copy.filter(|it| it.find(&did).is_some()).map(|it| (did, it)));
            }
        }
        Ok(offered)
    }

    /// [ARC-10] Returns whether a node of `roster` has recorded the configured place of the keys.
    fn is_place_of_keys(&self, roster: Option<&Verified<Roster>>) -> bool {
        let mut nodes = roster.into_iter().flat_map(|it| &it.nodes);
        nodes.any(|it| matches!(check_keys_place(&self.archive.node(it.did)), Ok(true)))
    }

    fn read_copy(
        &self,
        bucket: &Bucket,
        name: &str,
    ) -> Result<Option<Verified<Roster>>, ArchiveError> {
        let object = bucket.get_signed(name)?;
        Ok(object.and_then(|it| Roster::verify(&it.bytes).ok()).filter(|it| it.fleet == self.id))
    }
}

const COPY: &str = "fleet/roster-copy";
const ATTEMPTS: usize = 5;
