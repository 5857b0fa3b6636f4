//! A node's part in its fleet: `cmtp-spec/spec/37-fleet.md`. Nodes never call each other.

mod closed_erasures;
mod erasing;
mod following;
mod known_roster;
mod order;
mod order_filter;
mod order_search;
mod pace;
mod report;
mod report_object;
mod reporting;
mod standing_order;

use std::collections::BTreeMap;
use std::sync::Arc;

use cmtp_client::archive::{Archive, NodeArchive};
use cmtp_codec::fleet::{Certificate, Pin, Roster, RosterNode};
use cmtp_codec::{Digest, PublicKey, Verified};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::config::{Config, ConfigError, FleetSettings};
use crate::node::fleet::closed_erasures::ClosedErasures;
use crate::node::fleet::following::OrderCheck;
use crate::node::fleet::known_roster::KnownRoster;
pub(crate) use crate::node::fleet::known_roster::finality;
pub(crate) use crate::node::fleet::order::{Order, Selected, Selection};
pub(crate) use crate::node::fleet::order_filter::OrderFilter;
pub(crate) use crate::node::fleet::order_search::{Found, OrderSearch};
pub(crate) use crate::node::fleet::pace::Pace;
pub(crate) use crate::node::fleet::report::NodeReport;
pub(crate) use crate::node::fleet::report_object::ReportObject;
pub(super) use crate::node::fleet::reporting::Occasion;
use crate::node::fleet::reporting::Reported;
pub(crate) use crate::node::fleet::standing_order::{Block, StandingOrder, open_erasures};
use crate::node::{Node, NodeError};
use crate::node_keys::NodeKeys;
use crate::storage::archive::{Lease, Swept};

/// What a node knows of its fleet.
pub(crate) struct Membership {
    id: PublicKey,
    name: String,
    pub(crate) archive: Archive,
    own: NodeArchive,
    /// The number of entries that the previous run had archived.
    archived_before: u64,
    pub(super) lease: Lease,
    roster: watch::Sender<Option<Arc<Verified<Roster>>>>,
    state: Mutex<State>,
    reported: Mutex<Reported>,
    /// Whether the data directory has the known roster. It is held while that changes.
    saved: Mutex<bool>,
}

#[derive(Default)]
struct State {
    /// The orders that the journal has done.
    erased: BTreeMap<String, Done>,
    /// The number of messages so far, for each order that has been tried.
    attempted: BTreeMap<Digest, u64>,
    erasure_trouble: Option<String>,
    upload_trouble: Option<String>,
    swept: Swept,
    known: Option<Arc<KnownRoster>>,
    /// The digest of the blocks that the journal has applied.
    blocks: Option<Digest>,
    order_check: Option<OrderCheck>,
    /// Whether the node has offered its roster since it last accepted one.
    has_offered: bool,
    /// Whether the report of the previous run has been read.
    is_resumed: bool,
}

/// An order that the journal has done.
struct Done {
    messages: u64,
    /// The entries of the messages that it could not search, and that the preview did not have.
    unsearched: Vec<u64>,
    /// The number of entries that the archive needs to have done it too.
    entries: u64,
}

impl Membership {
    /// The object with the secret of the links to proofs.
    pub(crate) const LINK_SECRET: &'static str = "fleet/link-secret";
    /// The object in which a node offers its last roster, if the stored one has lost anything.
    pub(crate) const ROSTER_COPY: &'static str = "roster";
    /// The object with the orders of that roster, because a node may write only its own objects.
    pub(crate) const ORDERS_COPY: &'static str = "orders";

    pub(super) fn new(
        settings: &FleetSettings,
        archive: Archive,
        did: PublicKey,
        archived_before: u64,
    ) -> Result<Self, ConfigError> {
        let host = cmtp_base::platform::host_name().unwrap_or_default().to_ascii_lowercase();
        let name =
            settings.name.as_deref().or(host.split('.').next()).unwrap_or_default().to_owned();
        if !RosterNode::is_name(&name) {
            return Err(ConfigError::FleetName { name });
        }
        let (lease, roster, state, reported, saved) = Default::default();
        Ok(Self {
            id: settings.id,
            name,
            own: archive.node(did),
            archived_before,
            archive,
            lease,
            roster,
            state,
            reported,
            saved,
        })
    }

    /// Fails if the node's proofs would name a fleet that it does not report to.
    pub(super) fn check_keys(config: &Config, keys: &NodeKeys) -> Result<(), NodeError> {
        let configured = config.fleet.as_ref().map(|fleet| fleet.id);
        match Certificate::of(keys.list()).filter(|it| Some(it.fleet) != configured) {
            Some(certificate) => Err(NodeError::OtherFleet(Pin::Fleet(certificate.fleet))),
            None if configured.is_some() && keys.is_member() => Err(NodeError::FleetMember),
            None => Ok(()),
        }
    }

    /// Returns the newest roster that the node has seen.
    pub(crate) fn roster(&self) -> Option<Arc<Verified<Roster>>> {
        self.roster.borrow().clone()
    }

    /// [INL-14] Returns the signed text of that roster, if it has a revoked node. Callers need no other.
    pub(crate) fn revoking_roster(&self) -> Option<String> {
        let known = self.known().filter(|it| it.roster.revoked().next().is_some())?;
        Some(known.file.roster.clone())
    }

    /// Returns the size of the node's checkpoint in that roster.
    pub(super) fn listed_size(&self) -> u64 {
        self.roster().and_then(|it| it.find(&self.own.did).map(RosterNode::size)).unwrap_or(0)
    }

    pub(super) fn set_upload_trouble(&self, trouble: Option<String>) {
        self.state.lock().upload_trouble = trouble;
    }

    pub(super) fn set_swept(&self, swept: Swept) {
        self.state.lock().swept = swept;
    }

    fn known(&self) -> Option<Arc<KnownRoster>> {
        self.state.lock().known.clone()
    }
}

impl Node {
    /// Waits until [`Node::is_waiting_for_fleet`] is false. [`Node::keep`] must be running.
    pub async fn certified(&self) {
        let mut awaits = self.monitor.awaits_fleet.subscribe();
        let _sender_lives = awaits.wait_for(|awaits| !awaits).await;
    }

    /// Returns whether the node belongs to a fleet that has not certified it, or has no report from this run.
    pub fn is_waiting_for_fleet(&self) -> bool {
        *self.monitor.awaits_fleet.borrow()
    }

    pub(super) fn is_certified(&self) -> bool {
        self.pipeline.iam.keys.get().fleet_link_secret().is_some()
    }

    pub(crate) fn fleet(&self) -> Option<&Arc<Membership>> {
        self.archiving.as_ref()?.fleet.as_ref()
    }
}
