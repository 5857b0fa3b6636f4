//! [LOK-12] The other nodes of a fleet, whose calls a look reads from their archives.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cmtp_client_audit::archive::{ArchiveError, NodeArchive};
use cmtp_client_door::Problem;
use cmtp_codec::fleet::{NodeState, Roster, RosterNode};
use cmtp_codec::{PublicKey, Verified};
use cmtp_server_node::fleet::{Membership, Pace, ReportObject};
use cmtp_server_node::summaries::ArchivedSummaries;
use cmtp_server_node::upload::in_parallel;
use cmtp_server_store::clock;

use crate::cursor::{Cursor, Place};
use crate::missing::{Absence, MissingNode};
use crate::past::{Archived, Past};
use crate::scan::Scan;
use crate::selection::Selection;
use crate::source::{ReadError, Source};

/// The fleet as it was at the start of a look.
#[derive(Clone)]
pub(super) struct Fleet {
    membership: Arc<Membership>,
    roster: Arc<Verified<Roster>>,
    /// The number of this node.
    pub(super) own: u32,
    /// The bytes that the look has read from the storage, and that the viewer has not been charged for.
    downloaded: Arc<AtomicU64>,
}

/// The start of a search of all nodes.
pub(super) struct Scans {
    pub(super) scans: Vec<Scan>,
    pub(super) missing: Vec<MissingNode>,
    /// The cursor for the calls that the scans lack because they are too new.
    pub(super) live: Cursor,
}

/// The condition of a node that may still run, by its report.
pub(super) struct Condition {
    pub(super) absence: Option<Absence>,
    /// The number of its entries, if it has stopped and has archived them all.
    pub(super) stopped_at: Option<u64>,
}

impl Fleet {
    pub(super) fn new(membership: &Arc<Membership>, did: &PublicKey) -> Result<Self, Problem> {
        let listed =
            membership.roster().and_then(|it| Some((it.find(did)?.certificate.number, it)));
        let (own, roster) = listed
            .ok_or_else(|| Problem::unavailable("the node has not read its fleet's roster yet"))?;
        Ok(Self { membership: Arc::clone(membership), roster, own, downloaded: Arc::default() })
    }

    /// Returns the bytes that were read from the storage since the last call.
    pub(super) fn take_downloaded(&self) -> u64 {
        self.downloaded.swap(0, Ordering::Relaxed)
    }

    /// Returns whether a node has joined or has changed its state since.
    pub(super) fn has_changed(&self) -> bool {
        let states = |roster: &Roster| Vec::from_iter(roster.nodes.iter().map(|it| it.state));
        let newer = self.membership.roster().filter(|it| it.number != self.roster.number);
        newer.is_some_and(|it| states(&it) != states(&self.roster))
    }

    /// Returns all other nodes.
    pub(super) fn others(&self) -> impl Iterator<Item = &RosterNode> {
        self.roster.nodes.iter().filter(|it| it.certificate.number != self.own)
    }

    pub(super) fn node(&self, number: u32) -> Option<&RosterNode> {
        self.roster.node(number)
    }

    pub(super) fn archive(&self, node: &RosterNode) -> NodeArchive {
        let mut archive = self.membership.archive.node(node.did);
        archive.records = archive.records.metered(&self.downloaded);
        archive.keys = archive.keys.metered(&self.downloaded);
        archive.listed = Some(node.clone());
        archive
    }

    /// Returns the archived journal of `node`, which is empty until it [grows](Source::grow).
    pub(super) fn source(&self, node: &RosterNode) -> Source {
        Source::archived(ArchivedSummaries::new(self.archive(node), 0), node.certificate.number)
    }

    pub(super) fn missing(&self, number: u32, reason: Absence) -> MissingNode {
        let name = self.node(number).map(|it| it.name.clone()).unwrap_or_default();
        MissingNode { name, number, reason }
    }

    /// Returns the facts about a node that is not active. Blocks.
    pub(super) fn past(&self, node: &RosterNode) -> Result<Past, ArchiveError> {
        Past::of(node, &self.archive(node), self.roster.time)
    }

    /// Returns a function that reads the condition of an active node. Both block.
    pub(super) fn conditions(
        &self,
    ) -> Result<impl Fn(&RosterNode) -> Result<Condition, ArchiveError>, ArchiveError> {
        let now = self.membership.storage_time()?;
        Ok(move |node: &RosterNode| {
            let object = ReportObject::read(&self.archive(node))?;
            let report = object.report().map(|it| it.report);
            let stopped_at =
                report.as_ref().and_then(|it| it.stopped_at).filter(|it| *it >= node.size());
            let absence = match report {
                _ if stopped_at.is_some() => None,
                Some(report) if object.age(now) <= object.silence(Pace::SHORTEST) => {
                    (report.trouble.is_some() || report.is_behind).then_some(Absence::Trouble)
                }
                _ => Some(Absence::Silent),
            };
            Ok(Condition { absence, stopped_at })
        })
    }

    /// Adds a scan for each other node that may have selected calls before `end`. Blocks.
    pub(super) fn start_scans(
        &self,
        own: Scan,
        selection: &Selection,
        end: Place,
    ) -> Result<Scans, ReadError> {
        let time = clock::now();
        let condition_of = self.conditions()?;
        let start = |node: &RosterNode| match node.state {
            // The report is read first, because that of a stop says what the checkpoint must have.
            NodeState::Active => self.start_active(node, &condition_of(node)?, selection, end),
            _ => self.start_past(node, selection, end),
        };
        let mut entries = vec![(self.own, own.entries)];
        let mut scans = vec![own];
        let mut missing = Vec::new();
        for (node, started) in self.others().zip(in_parallel(self.others(), start)) {
            let number = node.certificate.number;
            let (scan, absence) = match started {
                Err(error) if error.is_damage() => (None, Some(Absence::Damaged)),
                started => started?,
            };
            let running = scan.as_ref().filter(|_| node.state == NodeState::Active);
            entries.extend(running.map(|it| (number, it.entries)));
            scans.extend(scan);
            missing.extend(absence.map(|it| self.missing(number, it)));
        }
        Ok(Scans { scans, missing, live: Cursor::Fleet { time, entries } })
    }

    fn start_active(
        &self,
        node: &RosterNode,
        condition: &Condition,
        selection: &Selection,
        end: Place,
    ) -> Result<(Option<Scan>, Option<Absence>), ReadError> {
        let source = self.source(node);
        source.grow()?;
        let is_short = condition.stopped_at > Some(source.entries());
        let mut scan = Scan::new(source, 0..u64::MAX, u64::MAX);
        scan.start(selection, end)?;
        Ok((Some(scan), condition.absence.or(is_short.then_some(Absence::Damaged))))
    }

    /// The scan reads nothing until the search has reached the node's time.
    fn start_past(
        &self,
        node: &RosterNode,
        selection: &Selection,
        end: Place,
    ) -> Result<(Option<Scan>, Option<Absence>), ReadError> {
        let Past { archived, closed, .. } = self.past(node)?;
        let absence = match node.state {
            NodeState::Lost => Some(Absence::Lost),
            NodeState::Revoked => Some(Absence::Revoked),
            NodeState::Active | NodeState::Retired => {
                archived.is_none().then_some(Absence::Damaged)
            }
        };
        let Archived { entries, first, last } = archived.unwrap_or_default();
        // The calls that its archive lacks are after the last entry.
        let may_lack = last <= end.time && selection.since() <= closed.max(last);
        let scan = (first <= end.time && selection.since() <= last).then(|| {
            let summaries = ArchivedSummaries::new(self.archive(node), entries);
            Scan::new(Source::archived(summaries, node.certificate.number), 0..u64::MAX, last)
        });
        Ok((scan, absence.filter(|_| may_lack)))
    }
}
