//! The end of an erasure, and its record.

use std::time::Duration;

use cmtp_codec::Digest;
use cmtp_codec::fleet::Roster;
use cmtp_server_node::fleet::{Order, StandingOrder, open_erasures};
use cmtp_server_store::clock::micros;

use crate::fleet::outcome::Outcome;
use crate::fleet::status::ErasureLine;
use crate::fleet::{Fleet, FleetError, FleetKey};

impl Fleet {
    /// [FLT-11] Closes the erasures that every node has done, and returns them.
    pub(super) fn close_done_erasures(
        &self,
        key: &FleetKey,
        roster: &Roster,
        outcome: &Outcome,
        now: u64,
    ) -> Result<Vec<ErasureLine>, FleetError> {
        if open_erasures(roster).is_empty() {
            return Ok(Vec::new());
        }
        self.change_roster(key, |roster| {
            let line = |id| ErasureLine { time: Some(now), ..ErasureLine::new(id) };
            let mut lines = Vec::from_iter(open_erasures(roster).iter().map(line));
            for listed in &roster.nodes {
                let erased = self.erased_by(listed)?;
                lines.retain_mut(|line| line.add(listed, &erased));
            }
            let mut done = open_erasures(roster).to_vec();
            done.retain(|id| lines.iter().any(|it| it.id == id.to_string()));
            if !lines.is_empty() {
                let outcome = Outcome { closing: lines.clone(), ..outcome.clone() };
                self.write_state(key, Outcome::OBJECT, &outcome)?;
                // [FLT-21] A stored roster may have an erasure and no standing order.
                self.start_record_of_erasures(roster)?;
            }
            self.close_erasures(roster, &done, now)?;
            Ok(lines)
        })
    }

    /// Deletes the orders that were just `closed`, and the old ones that `roster` does not list.
    pub(super) fn delete_unused_orders(
        &self,
        roster: &Roster,
        closed: &[ErasureLine],
    ) -> Result<(), FleetError> {
        let mut unused = Vec::new();
        for name in self.archive.keys.digests(Order::DIRECTORY)? {
            let is = |id: &Digest| id.to_string() == name;
            let path = format!("{}/{name}", Order::DIRECTORY);
            // A new order is stored before the roster lists it.
            let is_old = |modified: u64| modified.saturating_add(micros(ORDER_TIME)) < roster.time;
            if closed.iter().any(|it| it.id == name)
                || !roster.erasures.iter().any(is)
                    && self.archive.keys.get_signed(&path)?.is_none_or(|it| is_old(it.modified))
            {
                unused.push(path);
            }
        }
        Ok(self.archive.keys.delete(unused)?)
    }

    /// [FLT-21] Moves these erasures from `roster` to its standing order, if it has one.
    pub(super) fn close_erasures(
        &self,
        roster: &mut Roster,
        ids: &[Digest],
        now: u64,
    ) -> Result<(), FleetError> {
        roster.erasures.retain(|id| !ids.contains(id));
        if ids.is_empty() || StandingOrder::id_in(roster).is_none() {
            return Ok(());
        }
        let mut standing = StandingOrder::read(&self.archive, roster)?;
        standing.closed.add(ids, roster, now);
        self.list_standing_order(roster, standing)
    }

    /// [FLT-21] Gives a roster with an erasure a standing order.
    pub(super) fn start_record_of_erasures(&self, roster: &mut Roster) -> Result<(), FleetError> {
        if roster.erasures.is_empty() || StandingOrder::id_in(roster).is_some() {
            return Ok(());
        }
        self.list_standing_order(roster, StandingOrder::default())
    }
}

const ORDER_TIME: Duration = Duration::from_secs(3600);
