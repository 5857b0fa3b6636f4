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

use cmtp_client_audit::archive::{Archive, NodeArchive};
use cmtp_codec::fleet::{Certificate, Pin, Roster, RosterNode};
use cmtp_codec::{Digest, PublicKey, Verified};
use cmtp_server_core::config::{Config, ConfigError, FleetSettings};
use cmtp_server_store::node_keys::{NodeKeys, fleet_link_secret};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::fleet::closed_erasures::ClosedErasures;
use crate::fleet::following::OrderCheck;
use crate::fleet::known_roster::KnownRoster;
pub use crate::fleet::known_roster::finality;
pub use crate::fleet::order::Order;
pub use crate::fleet::order::Selected;
pub use crate::fleet::order::Selection;
pub use crate::fleet::order_filter::OrderFilter;
pub use crate::fleet::order_search::Found;
pub use crate::fleet::order_search::OrderSearch;
pub use crate::fleet::pace::Pace;
pub use crate::fleet::report::NodeReport;
pub use crate::fleet::report_object::ReportObject;
pub(super) use crate::fleet::reporting::Occasion;
use crate::fleet::reporting::Reported;
pub use crate::fleet::standing_order::Block;
pub use crate::fleet::standing_order::StandingOrder;
pub use crate::fleet::standing_order::open_erasures;
use crate::upload::{Lease, Swept};
use crate::{Node, NodeError};

/// What a node knows of its fleet.
pub struct Membership {
    id: PublicKey,
    name: String,
    pub archive: Archive,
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
    pub const LINK_SECRET: &'static str = "fleet/link-secret";
    /// The object in which a node offers its last roster, if the stored one has lost anything.
    pub const ROSTER_COPY: &'static str = "roster";
    /// The object with the orders of that roster, because a node may write only its own objects.
    pub const ORDERS_COPY: &'static str = "orders";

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
    pub fn roster(&self) -> Option<Arc<Verified<Roster>>> {
        self.roster.borrow().clone()
    }

    /// [INL-14] Returns the signed text of that roster, if it has a revoked node. Callers need no other.
    pub fn revoking_roster(&self) -> Option<String> {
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
        fleet_link_secret(&self.pipeline.iam.keys.get()).is_some()
    }
}
