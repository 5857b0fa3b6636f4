//! The administration of a fleet: `cmtp-spec/spec/37-fleet.md`.
//!
//! It runs outside the nodes, and reads and writes only the archive. Everything here blocks. Start from
//! [`Fleet`].

mod key;
mod maintain;
mod retired;
mod status;

use std::collections::BTreeSet;
use std::time::Duration;

use cmtp_base::entropy::{self, NoEntropy};
use cmtp_client::archive::{Archive, ArchiveError, NodeArchive, StoredRoster};
use cmtp_client::audit::AuditError;
use cmtp_codec::fleet::{NodeState, Pin, Roster, RosterNode};
use cmtp_codec::http::{ApiName, DoorUser};
use cmtp_codec::log::Checkpoint;
use cmtp_codec::{Digest, PublicKey};
use data_encoding::HEXLOWER;

use crate::clock;
use crate::config::Config;
pub use crate::fleet::key::FleetKey;
pub use crate::fleet::maintain::{Maintained, NodeAddress};
pub use crate::fleet::status::{FleetStatus, NodeLine};
use crate::node::fleet::{NodeReport, Order};
use crate::storage::archive::UploadError;

/// A fleet, as its configuration describes it.
#[derive(Debug)]
pub struct Fleet {
    id: PublicKey,
    archive: Archive,
    retention: Option<Duration>,
}

/// A node that has reported, and that the roster does not list.
struct Applicant {
    did: PublicKey,
    report: NodeReport,
}

impl Fleet {
    /// Prepares the clients, without contacting the storage.
    ///
    /// # Errors
    /// If `config` has no fleet, or the `AWS_` variables are invalid.
    pub fn open(config: &Config) -> Result<Self, FleetError> {
        let (fleet, archive) =
            config.fleet.as_ref().zip(config.archive.as_ref()).ok_or(FleetError::NoFleet)?;
        Ok(Self { id: fleet.id, archive: archive.open()?, retention: config.retention.age })
    }

    /// [FLT-11] Orders every node to erase the calls of `user`. Returns the order's digest.
    ///
    /// # Errors
    /// If the storage fails, or it is not clear whose API key is meant.
    pub fn erase(
        &self,
        key: &FleetKey,
        user: &str,
        api: Option<&ApiName>,
    ) -> Result<Digest, FleetError> {
        self.check_key(key)?;
        let mut apis = BTreeSet::new();
        for node in &self.roster()?.roster.nodes {
            apis.extend(
                self.report(&node.did)?.into_iter().flat_map(|(it, _)| it.api_keys.into_keys()),
            );
        }
        let is_key = user.split('/').next() == Some(DoorUser::API_KEY);
        if api.map_or(is_key && apis.len() > 1, |api| !apis.contains(api.as_str())) {
            return Err(FleetError::WhichApi(Vec::from_iter(apis).join(", ")));
        }
        let mut salt = [0; 16];
        entropy::fill(&mut salt)?;
        let order = Order {
            salt: HEXLOWER.encode(&salt),
            user: user.to_owned(),
            api: api.map(ToString::to_string),
        };
        let id = order.write(&self.archive)?;
        self.change_roster(key, |roster| {
            roster.erasures.retain(|it| *it != id);
            roster.erasures.push(id);
            Ok(id)
        })
    }

    /// [FLT-7] Retires or revokes the node with this number, or the active one with this name.
    ///
    /// # Errors
    /// If the storage fails, there is no such node, or it is running and is not to be revoked.
    pub fn retire(
        &self,
        key: &FleetKey,
        node: &str,
        revokes: bool,
    ) -> Result<RosterNode, FleetError> {
        self.roster()?;
        self.change_roster(key, |roster| {
            let applicants = self.applicants(roster)?;
            let is_named = |it: &RosterNode| it.name == node && it.state == NodeState::Active;
            let is_numbered = |it: &RosterNode| node.parse() == Ok(it.certificate.number);
            let at = roster
                .nodes
                .iter()
                .position(is_numbered)
                .or(roster.nodes.iter().position(is_named));
            let listed =
                &mut roster.nodes[at.ok_or_else(|| FleetError::NoNode(node.to_owned()))?];
            if listed.state != NodeState::Active {
                listed.state = if revokes { NodeState::Revoked } else { listed.state };
                return Ok(listed.clone());
            }
            let report = self.report(&listed.did)?;
            let is_replaced = applicants.iter().any(|it| it.report.name == listed.name);
            listed.state = match report {
                _ if revokes => NodeState::Revoked,
                Some((report, _)) if report.is_stopped => NodeState::Retired,
                Some((_, age)) if age < NodeReport::SILENCE && !is_replaced => {
                    return Err(FleetError::Running {
                        name: listed.name.clone(),
                        seconds: age.as_secs(),
                    });
                }
                _ => NodeState::Lost,
            };
            // A node whose archive is damaged can still be retired.
            match advance(listed, &self.archive.node(listed.did)) {
                Ok(()) | Err(ArchiveError::Damaged { .. }) => Ok(listed.clone()),
                Err(error) => Err(error.into()),
            }
        })
    }

    fn check_key(&self, key: &FleetKey) -> Result<(), FleetError> {
        let (found, expected) = (key.id(), Pin::Fleet(self.id));
        if found == expected { Ok(()) } else { Err(FleetError::OtherKey { found, expected }) }
    }

    fn roster(&self) -> Result<StoredRoster, FleetError> {
        self.stored_roster()?
            .ok_or_else(|| FleetError::NoRoster(self.archive.records.url().to_string()))
    }

    fn stored_roster(&self) -> Result<Option<StoredRoster>, FleetError> {
        match self.archive.roster()? {
            Some(stored) if stored.roster.fleet != self.id => {
                let what =
                    format!("it belongs to {}; check archive.url", Pin::Fleet(stored.roster.fleet));
                Err(self.archive.records.damaged(Archive::ROSTER, what).into())
            }
            stored => Ok(stored),
        }
    }

    /// [FLT-4] Signs the next roster. `change` runs again if another process was first.
    fn change_roster<T>(
        &self,
        key: &FleetKey,
        mut change: impl FnMut(&mut Roster) -> Result<T, FleetError>,
    ) -> Result<T, FleetError> {
        self.check_key(key)?;
        let mut attempts = 0;
        loop {
            let stored = self.stored_roster()?;
            let empty = Roster {
                fleet: self.id,
                number: 0,
                time: 0,
                nodes: Vec::new(),
                erasures: Vec::new(),
            };
            let mut roster = stored.as_ref().map_or(empty, |it| Roster::clone(&it.roster));
            let result = change(&mut roster)?;
            (roster.number, roster.time) = (roster.number + 1, clock::now());
            let text = roster.sign(key.signer());
            match self.archive.records.replace(
                Archive::ROSTER,
                text,
                stored.as_ref().map(|it| &it.object.tag),
            ) {
                Err(ArchiveError::Conflict { .. }) if attempts < ATTEMPTS => attempts += 1,
                written => return Ok(written.map(|_tag| result)?),
            }
        }
    }

    fn report(&self, did: &PublicKey) -> Result<Option<(NodeReport, Duration)>, ArchiveError> {
        NodeReport::read(&self.archive.node(*did))
    }

    /// Returns the running nodes that `roster` does not list.
    fn applicants(&self, roster: &Roster) -> Result<Vec<Applicant>, FleetError> {
        let mut applicants = Vec::new();
        for did in
            Archive::dids_in(&self.archive.keys)?.into_iter().filter(|it| roster.find(it).is_none())
        {
            let report =
                self.report(&did)?.filter(|(it, age)| !it.is_stopped && *age < NodeReport::SILENCE);
            let report = report.filter(|(it, _)| RosterNode::is_name(&it.name));
            applicants.extend(report.map(|(report, _)| Applicant { did, report }));
        }
        Ok(applicants)
    }
}

/// [FLT-4] Takes the node's archived checkpoint, if that provably extends the listed one.
fn advance(listed: &mut RosterNode, archive: &NodeArchive) -> Result<(), ArchiveError> {
    let damaged =
        |what: &dyn std::fmt::Display| archive.records.damaged(NodeArchive::CHECKPOINT, what);
    let Some(growth) = archive.checkpoint()? else {
        return listed.checkpoint.as_ref().map_or(Ok(()), |_| Err(damaged(&"missing")));
    };
    let Checkpoint { origin, size, root } = growth.checkpoint.untrusted().clone();
    // A log that follows a restore from the archive has the same first entries.
    let known = listed
        .checkpoint
        .as_ref()
        .map(|it| Checkpoint { origin: origin.clone(), ..it.untrusted().clone() });
    let is_same = known.as_ref().is_some_and(|it| (it.size, it.root) == (size, root));
    // The node has not seen the last roster yet.
    if is_same || known.as_ref().is_some_and(|it| it.size < size && it.size != growth.old) {
        return Ok(());
    }
    let key = archive.key_list()?.and_then(|list| list.log_keys(&origin).pop());
    let key = key.ok_or_else(|| damaged(&"the node's key list has no key for it"))?;
    growth.verify(known.as_ref(), &key).map_err(|error| damaged(&error))?;
    // The cosignatures are in the archive, and would make the roster large.
    listed.checkpoint =
        Some(growth.checkpoint.signed_only_by(&key).map_err(|error| damaged(&error))?);
    Ok(())
}

/// An error from a command for a fleet.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FleetError {
    /// The configuration has no fleet.
    #[error("the configuration needs the tables [fleet] and [archive] of the nodes")]
    NoFleet,
    /// The archive has no roster.
    #[error(
        "{0} has no roster; check archive.url, or run `cmtpd fleet maintain` for the first time"
    )]
    NoRoster(String),
    /// The key is another fleet's.
    #[error("--key is the key of {found}, but fleet.id is {expected}")]
    OtherKey {
        /// The key's fleet.
        found: Pin,
        /// The configured fleet.
        expected: Pin,
    },
    /// The key's file cannot be used.
    #[error("{0}")]
    KeyFile(String),
    /// The roster has no such node.
    #[error("no active node is named {0}, and none has that number; see `cmtpd fleet status`")]
    NoNode(String),
    /// The node to retire seems to be running.
    #[error("{name} was running {seconds} s ago; stop it first, or wait until it has been silent for {} s", NodeReport::SILENCE.as_secs())]
    Running {
        /// Its name.
        name: String,
        /// The age of its last report.
        seconds: u64,
    },
    /// An erasure needs the name of one of these APIs.
    #[error("choose the user's API with --for; the fleet has served: {0}")]
    WhichApi(String),
    /// The archive cannot be read.
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    /// The entries of a retired node cannot be read.
    #[error(transparent)]
    Read(#[from] AuditError),
    /// The archive cannot be changed.
    #[error(transparent)]
    Write(#[from] UploadError),
    /// The system provides no random numbers.
    #[error(transparent)]
    Randomness(#[from] NoEntropy),
}

const ATTEMPTS: usize = 5;
