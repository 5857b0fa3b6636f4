//! [FLT-4] Changes to the roster. It has a copy among the keys, so that putting back an older one undoes nothing.

use bytes::Bytes;
use cmtp_client::archive::{Archive, ArchiveError, Bucket, Tag};
use cmtp_codec::Verified;
use cmtp_codec::fleet::{NodeState, Pin, Roster};

use crate::clock;
use crate::fleet::{Fleet, FleetError, FleetKey};
use crate::node::fleet::Membership;

/// The roster's object and its copies.
pub(super) struct Rosters {
    /// The one with the highest number, unless the fleet is new.
    pub(super) newest: Option<Verified<Roster>>,
    /// Whether the roster's object is missing, damaged or older.
    pub(super) is_replaced: bool,
    tag: Option<Tag>,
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
        let Some(mut newest) = copy else {
            let what = "missing or damaged; check archive.keys, or else copy the newest fleet/roster there";
            return match tag {
                Some(_) => Err(keys.damaged(COPY, what).into()),
                None => Ok(Rosters { newest: None, is_replaced: false, tag }),
            };
        };
        if tag.is_none() && newest.nodes.iter().any(|it| it.size() > 0) {
            let dids = Archive::dids_in(records)?;
            if newest.nodes.iter().all(|it| !dids.contains(&it.did)) {
                return Err(records
                    .damaged("", "it has no roster and none of the nodes; check archive.url")
                    .into());
            }
        }
        let number = stored.as_ref().map(|it| it.number);
        newest = stored.filter(|it| it.number >= newest.number).unwrap_or(newest);
        for listed in newest.nodes.clone().iter().filter(|it| it.state == NodeState::Active) {
            let copy =
                self.read_copy(&self.archive.node(listed.did).keys, Membership::ROSTER_COPY)?;
            newest = copy.filter(|it| it.number > newest.number).unwrap_or(newest);
        }
        Ok(Rosters { is_replaced: number != Some(newest.number), newest: Some(newest), tag })
    }

    /// Signs the next roster. `change` runs again if another process was first.
    pub(super) fn change_roster<T>(
        &self,
        key: &FleetKey,
        mut change: impl FnMut(&mut Roster) -> Result<T, FleetError>,
    ) -> Result<T, FleetError> {
        let mut attempts = 0;
        loop {
            let Rosters { newest, tag, .. } = self.rosters()?;
            let mut roster = newest.ok_or_else(|| self.no_roster())?.into_inner();
            let result = change(&mut roster)?;
            (roster.number, roster.time) = (roster.number + 1, clock::now());
            let text = Bytes::from(roster.sign(key.signer()));
            match self.archive.records.replace(Archive::ROSTER, text.clone(), tag.as_ref()) {
                Err(ArchiveError::Conflict { .. }) if attempts < ATTEMPTS => attempts += 1,
                written => {
                    return Ok(written
                        .and_then(|_tag| self.archive.keys.put(COPY, text))
                        .map(|_tag| result)?);
                }
            }
        }
    }

    /// Stores the copy that the first roster follows.
    pub(super) fn start_roster(&self, key: &FleetKey) -> Result<(), ArchiveError> {
        let empty =
            Roster { fleet: self.id, number: 0, time: 0, nodes: Vec::new(), erasures: Vec::new() };
        self.archive.keys.put(COPY, empty.sign(key.signer())).map(drop)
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
