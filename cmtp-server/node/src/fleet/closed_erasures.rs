//! [FLT-21] The fleet's record of the erasures that it has closed, which tells them from lost ones.

use std::collections::BTreeMap;
use std::time::Duration;

use cmtp_codec::Digest;
use cmtp_codec::fleet::Roster;
use cmtp_server_store::clock::micros;
use serde::{Deserialize, Serialize};

/// The closed erasures. All times are in microseconds since 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClosedErasures {
    /// The time when each was closed, by its order's digest.
    orders: BTreeMap<String, u64>,
    /// The latest time that was dropped from `orders`.
    dropped: u64,
}

impl ClosedErasures {
    /// Returns whether an erasure that `roster` lists has been closed since, or is too old to tell.
    pub fn covers(&self, id: &Digest, roster: &Roster) -> bool {
        roster.time <= self.dropped || self.orders.contains_key(&id.to_string())
    }

    /// Adds erasures that `roster` was the last to list, and drops the old ones.
    pub fn add(&mut self, ids: &[Digest], roster: &Roster, now: u64) {
        self.orders.extend(ids.iter().map(|id| (id.to_string(), now.max(roster.time))));
        let is_old = |time: &u64| time.saturating_add(micros(MEMORY)) < now;
        self.drop_until(self.orders.values().copied().filter(is_old).max().unwrap_or(0));
    }

    /// Returns whether it covers every erasure that `other` covers.
    pub fn includes(&self, other: &Self) -> bool {
        let has =
            |(id, time): (&String, &u64)| *time <= self.dropped || self.orders.contains_key(id);
        self.dropped >= other.dropped && other.orders.iter().all(has)
    }

    pub(crate) fn merge(&mut self, other: Self) {
        for (id, time) in other.orders {
            let own = self.orders.entry(id).or_insert(time);
            *own = time.max(*own);
        }
        self.drop_until(other.dropped);
    }

    fn drop_until(&mut self, time: u64) {
        let dropped = self.dropped.max(time);
        self.orders.retain(|_, time| *time > dropped);
        self.dropped = dropped;
    }
}

/// Well over the 35 days after which the job retires a stopped node. An erasure takes 84 bytes for that long.
const MEMORY: Duration = Duration::from_secs(90 * 24 * 3600);

#[cfg(test)]
mod tests {
    use cmtp_codec::PublicKey;

    use super::*;

    const DAY: u64 = 24 * 3600 * 1_000_000;

    fn roster(day: u64) -> Roster {
        let fleet = PublicKey([0; 32]);
        Roster { fleet, number: day, time: day * DAY, nodes: Vec::new(), erasures: Vec::new() }
    }

    fn id(day: u64) -> Digest {
        Digest::of(&day.to_be_bytes())
    }

    /// Returns the record of a fleet that has closed one erasure on each of these days.
    fn closed_on(days: impl IntoIterator<Item = u64>) -> ClosedErasures {
        let mut closed = ClosedErasures::default();
        for day in days {
            closed.add(&[id(day)], &roster(day), day * DAY + 1);
        }
        closed
    }

    // [FLT-21]
    #[test]
    fn the_record_is_bounded_and_no_closed_erasure_counts_as_lost() {
        let closed = closed_on(1..=400);
        assert_eq!(closed.orders.len(), 91);
        for day in 1..=400 {
            assert!(closed.covers(&id(day), &roster(day)), "{day}");
            assert_eq!(closed.covers(&id(0), &roster(day)), day < 310, "{day}");
        }
    }

    // [FLT-18]
    #[test]
    fn a_merged_record_includes_both() {
        let histories = [vec![], vec![1], vec![1, 2], vec![1, 3], vec![1, 200], vec![2, 150, 400]];
        for a in &histories {
            for b in &histories {
                let [mut merged, own, other] = [a, a, b].map(|it| closed_on(it.iter().copied()));
                merged.merge(other.clone());
                assert!(merged.includes(&own) && merged.includes(&other), "{a:?} {b:?}");
                assert_eq!(own.includes(&other), merged == own, "{a:?} {b:?}");
                assert!(a.iter().chain(b).all(|day| merged.covers(&id(*day), &roster(*day))));
            }
        }
    }
}
