//! [FLT-17] Blocks of users, on every node.

use std::time::{Duration, Instant};

use cmtp_codec::PublicKey;
use cmtp_codec::fleet::{NodeState, Roster, RosterNode};
use cmtp_codec::http::Attribution;
use cmtp_codec::team::user_key;
use cmtp_server_node::fleet::{Block, NodeReport, Order, StandingOrder};
use cmtp_server_store::clock;
use cmtp_view::printable;

use crate::fleet::{Fleet, FleetError, FleetKey, salt};

impl Fleet {
    /// Blocks `user`, a user's id or a caller's DID, on every node, or lifts that block. It waits for the nodes that run, and returns a
    /// sentence for each node that has not confirmed.
    ///
    /// # Errors
    /// If the storage fails, only an API knows the user, the DID is a node's, or there is no block to lift.
    pub fn set_blocked(
        &self,
        key: &FleetKey,
        user: &str,
        blocked: bool,
    ) -> Result<Vec<String>, FleetError> {
        self.check_key(key)?;
        if Attribution::is_attributed(user) {
            return Err(FleetError::UserOfApi(printable(user)));
        }
        let caller = user.parse::<PublicKey>().ok();
        let team_key = caller.unwrap_or_else(|| user_key(user)).to_string();
        let pace = self.change_roster(key, |roster| {
            self.check_has_nodes(roster)?;
            // [TEM-1] That would lock its operator out.
            if caller.is_some_and(|it| roster.find(&it).is_some()) {
                return Err(FleetError::BlockOfNode(printable(user)));
            }
            let mut standing = StandingOrder::read(&self.archive, roster)?;
            let last = standing.users.get(&team_key).copied();
            if last.is_none() && !blocked {
                return Err(FleetError::NotBlocked(printable(user)));
            }
            let pace = standing.silence;
            if last.is_none_or(|it| it.blocked != blocked) {
                let time = clock::now().max(last.map_or(0, |it| it.time.saturating_add(1)));
                standing.users.insert(team_key.clone(), Block { time, blocked });
                self.list_standing_order(roster, standing)?;
            }
            Ok(pace)
        })?;
        // A node reads the roster at least every five seconds, and then reports.
        let deadline = Instant::now() + pace.interval().max(Duration::from_secs(12));
        loop {
            let roster = self.roster()?;
            let standing = StandingOrder::read(&self.archive, &roster)?;
            let mut unconfirmed = Vec::new();
            for listed in roster.nodes.iter().filter(|it| it.state == NodeState::Active) {
                let object = self.report_object(&listed.did)?;
                // A node that is starting may have read the previous roster.
                let is_starting = object.has_start_mark()?;
                let report = object.report().filter(|_| !is_starting).map(|it| it.report);
                unconfirmed.extend(block_problem(&standing, listed, report.as_ref()));
            }
            if unconfirmed.is_empty() || Instant::now() >= deadline {
                return Ok(unconfirmed);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// [FLT-17] Blocks the users whom a new node has removed, unless the fleet has decided on them.
    pub(super) fn adopt_removals(
        &self,
        roster: &mut Roster,
        report: &NodeReport,
    ) -> Result<(), FleetError> {
        if report.removed.is_empty() {
            return Ok(());
        }
        let mut standing = StandingOrder::read(&self.archive, roster)?;
        // One invalid key would make the order unreadable for every node.
        for key in report.removed.iter().filter_map(|it| it.parse::<PublicKey>().ok()) {
            // With this time, a change in another copy of the roster replaces it.
            standing.users.entry(key.to_string()).or_insert(Block { time: 0, blocked: true });
        }
        self.list_standing_order(roster, standing)
    }

    /// Stores `standing` with a new salt, and puts it into `roster`.
    pub(super) fn list_standing_order(
        &self,
        roster: &mut Roster,
        standing: StandingOrder,
    ) -> Result<(), FleetError> {
        let text = serde_json::to_string(&StandingOrder { salt: salt()?, ..standing });
        StandingOrder::list(Order::store(&self.archive, text.unwrap_or_default())?, roster);
        Ok(())
    }
}

/// Returns a sentence if an active node with this last report may serve without the blocks of `standing`.
pub(super) fn block_problem(
    standing: &StandingOrder,
    listed: &RosterNode,
    report: Option<&NodeReport>,
) -> Option<String> {
    let blocks = standing.digest_of_users()?.to_string();
    let name = &listed.name;
    match report.filter(|it| !it.is_outdated(listed.size())) {
        // It reads the order before it serves again.
        Some(report) if report.stopped_at.is_some() || report.blocks == Some(blocks) => None,
        _ => Some(format!("{name} has not confirmed the list of blocked users")),
    }
}

const POLL_INTERVAL: Duration = Duration::from_millis(500);
