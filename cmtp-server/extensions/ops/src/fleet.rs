//! The administration of a fleet: `cmtp-spec/spec/37-fleet.md`.
//!
//! It runs outside the nodes, and reads and writes only the archive. Everything here blocks. Start from
//! [`Fleet`].

mod blocks;
mod checkpoint;
mod closing;
mod commit_check;
mod erasure;
mod key;
mod listed_tree;
mod maintain;
mod merge;
mod missed;
mod note_check;
mod outcome;
mod recovery;
mod retire;
mod retired;
mod retired_keys;
mod retired_notes;
mod roster;
mod signers;
mod state;
mod status;
mod stopped;

use std::time::Duration;

use cmtp_base::entropy::{self, NoEntropy};
use cmtp_client_audit::AuditError;
use cmtp_client_audit::archive::{Archive, ArchiveError};
use cmtp_codec::PublicKey;
use cmtp_codec::fleet::{Pin, Roster, RosterNode};
use cmtp_server_core::config::Config;
use cmtp_server_node::fleet::{NodeReport, Pace, ReportObject};
use cmtp_server_node::upload::UploadError;
use cmtp_server_store::clock;
use data_encoding::HEXLOWER;

pub use crate::fleet::erasure::{ErasurePlan, PlannedMessage};
pub use crate::fleet::key::FleetKey;
pub use crate::fleet::maintain::{Maintained, NodeAddress};
pub use crate::fleet::retire::Retirement;
pub use crate::fleet::status::{ErasureLine, FleetStatus, NodeLine};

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
        Ok(Self {
            id: fleet.id,
            archive: Archive::open(&archive.url, archive.keys.as_ref())?,
            retention: config.retention.age,
        })
    }

    fn check_has_nodes(&self, roster: &Roster) -> Result<(), FleetError> {
        match roster.nodes.is_empty() {
            true => Err(FleetError::NoNodes(self.archive.records.url().to_string())),
            false => Ok(()),
        }
    }

    fn check_key(&self, key: &FleetKey) -> Result<(), FleetError> {
        let (found, expected) = (key.id(), Pin::Fleet(self.id));
        if found == expected { Ok(()) } else { Err(FleetError::OtherKey { found, expected }) }
    }

    /// Returns the storage's time in microseconds since 1970, which is that of the reports.
    fn storage_time(&self) -> Result<u64, ArchiveError> {
        self.archive.keys.put(CLOCK, "")?;
        Ok(self.archive.keys.get(CLOCK)?.map_or_else(clock::now, |it| it.modified))
    }

    /// Like [`Self::storage_time`], for a reader whose credentials may not be enough to ask the storage.
    fn readers_time(&self) -> u64 {
        self.storage_time().unwrap_or_else(|_read_only| clock::now())
    }

    fn report_object(&self, did: &PublicKey) -> Result<ReportObject, ArchiveError> {
        ReportObject::read(&self.archive.node(*did))
    }

    /// Returns the nodes that run at the time `now`, and that `roster` does not list.
    fn applicants(&self, roster: &Roster, now: u64) -> Result<Vec<Applicant>, FleetError> {
        let mut applicants = Vec::new();
        for did in
            Archive::dids_in(&self.archive.keys)?.into_iter().filter(|it| roster.find(it).is_none())
        {
            let object = self.report_object(&did)?;
            let Some(stored) = object.report() else { continue };
            if stored.certificate.as_ref().is_some_and(|it| it.fleet == self.id) {
                // Another process may just have certified it, or it may just have offered its copy.
                if self.roster()?.find(&did).is_some() {
                    continue;
                }
                let what = format!(
                    "it has dropped {did}; start that node, which has a copy, or put back the newest version"
                );
                return Err(self.archive.records.damaged(Archive::ROSTER, what).into());
            }
            let is_running =
                stored.report.stopped_at.is_none() && object.age(now) < Pace::DEFAULT.silence();
            if is_running && RosterNode::is_name(&stored.report.name) {
                applicants.push(Applicant { did, report: stored.report });
            }
        }
        Ok(applicants)
    }
}

/// Returns the random text of an order.
fn salt() -> Result<String, NoEntropy> {
    let mut salt = [0; 16];
    entropy::fill(&mut salt)?;
    Ok(HEXLOWER.encode(&salt))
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
    /// The roster is empty.
    #[error("the fleet in {0} has never had a node; check archive.url")]
    NoNodes(String),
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
    /// The name may mean several nodes.
    #[error("several nodes have had the name {name}; pass the number of one: {nodes}")]
    WhichNode {
        /// Their name.
        name: String,
        /// Their numbers and states.
        nodes: String,
    },
    /// The node to retire seems to be running.
    #[error(
        "{name} was running {seconds} s ago; stop it first. If it was killed, start and stop it again. If its volume is lost, wait until `cmtpd fleet status` lists it as silent"
    )]
    Running {
        /// Its name.
        name: String,
        /// The age of its last report.
        seconds: u64,
    },
    /// The node to retire has no valid report, and has not had the time to write one.
    #[error("{name} has no valid report, so it may be running; repeat this command in {seconds} s")]
    NoReport {
        /// Its name.
        name: String,
        /// The time until it counts as gone.
        seconds: u64,
    },
    /// The node to retire has stopped, and its archive has been damaged.
    #[error(
        "the archive of {name} is incomplete: {damage}. Delete any damaged object, and start the node, so that it \
         uploads the missing ones. If its data directory is gone, delete {report}, and repeat this command"
    )]
    Incomplete {
        /// Its name.
        name: String,
        /// The first fault.
        damage: String,
        /// The URL of its report.
        report: String,
    },
    /// An erasure needs the name of one of these APIs.
    #[error("choose the user's API with --for; the fleet has served: {0}")]
    WhichApi(String),
    /// The filters of an erasure are empty, or an order cannot have them.
    #[error("a fleet can't erase by these filters; pass at least one, and no other than in --help")]
    Filter,
    /// [ERA-14] It is unknown whether some calls are in the period. The text names them.
    #[error("{0}")]
    Postdated(String),
    /// Only an API can block this user.
    #[error(
        "a node decides on a call before the API names the user {0}, so only the API can block them"
    )]
    UserOfApi(String),
    /// The DID to block is that of a node.
    #[error("{0} is a node of the fleet; to revoke it, use `cmtpd fleet retire --revoke`")]
    BlockOfNode(String),
    /// The fleet has never blocked this user.
    #[error("the fleet has not blocked {0}; check the spelling")]
    NotBlocked(String),
    /// The silence is out of range.
    #[error("{0}")]
    Silence(&'static str),
    /// Only the nodes have the roster, and there is this doubt that their copies are the newest.
    #[error(
        "the roster was lost, and {0}. Start every node that still has its volume; if this error remains, run `cmtpd fleet recover`"
    )]
    LostRoster(String),
    /// No node has offered its copy of a lost roster.
    #[error("no node has offered its copy of the roster; start the nodes with this archive.url")]
    NoCopy,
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

const CLOCK: &str = "fleet/clock";
