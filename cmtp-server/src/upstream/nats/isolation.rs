//! [NAT-41] The search for the route whose replies break a connection.
//!
//! async-nats drops its connection at a reply that it cannot parse, and does not say which reply
//! that was. Every route with an unanswered request is a suspect. Several suspects are spread over
//! three lanes, so each further break leaves a third of them. A sole suspect joins the faulty routes.

use std::sync::Arc;

use parking_lot::Mutex;

/// The number of one of the node's links.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Lane(u8);

impl Lane {
    pub(super) const MAIN: Self = Self(0);
    const FAULTY: Self = Self(1);
    const SUSPECTED: [Self; 3] = [Self(2), Self(3), Self(4)];

    /// Returns the client name that the operator of NATS sees.
    pub(super) fn name(self) -> String {
        if self == Self::MAIN { "cmtpd".to_owned() } else { format!("cmtpd isolated {}", self.0) }
    }
}

/// The subjects of one route, which always share a link.
#[derive(Debug)]
pub(super) struct Subjects {
    /// A subject, an API's prefix with a wildcard, or the pattern of the targets that map to them.
    pub(super) name: String,
    placement: Mutex<Placement>,
}

#[derive(Debug, Default)]
struct Placement {
    lane: Lane,
    /// Whether the route has ever been the sole suspect.
    is_faulty: bool,
}

impl Subjects {
    pub(super) fn new(name: String) -> Self {
        Self { name, placement: Mutex::default() }
    }

    pub(super) fn lane(&self) -> Lane {
        self.placement.lock().lane
    }

    /// Returns the route to the main link.
    pub(super) fn release(&self) {
        *self.placement.lock() = Placement::default();
    }
}

/// Moves routes after the link of `broken` has broken.
pub(super) fn isolate(broken: Lane, suspects: &[Arc<Subjects>], all: &[Arc<Subjects>]) {
    match suspects {
        [] => return,
        [sole] => {
            *sole.placement.lock() = Placement { lane: Lane::FAULTY, is_faulty: true };
            return;
        }
        _ => {}
    }
    // The suspects need the lanes for themselves, or their number would not shrink. A break of the
    // main link has another cause, whose search must not undo this one.
    if broken != Lane::MAIN {
        for route in all {
            let mut placement = route.placement.lock();
            if Lane::SUSPECTED.contains(&placement.lane) {
                placement.lane = if placement.is_faulty { Lane::FAULTY } else { Lane::MAIN };
            }
        }
    }
    let mut lanes = Lane::SUSPECTED;
    lanes.sort_by_key(|lane| all.iter().filter(|route| route.lane() == *lane).count());
    for (suspect, lane) in suspects.iter().zip(lanes.into_iter().cycle()) {
        suspect.placement.lock().lane = lane;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn routes(count: usize) -> Vec<Arc<Subjects>> {
        (0..count).map(|number| Arc::new(Subjects::new(number.to_string()))).collect()
    }

    /// Sends a malformed reply of `all[culprit]` while every route has a request in flight. Returns
    /// whether that failed a request of a route from `first_sound` on.
    fn breaks_another(all: &[Arc<Subjects>], culprit: usize, first_sound: usize) -> bool {
        let lane = all[culprit].lane();
        let is_harmful = all[first_sound..].iter().any(|it| it.lane() == lane);
        let suspects = Vec::from_iter(all.iter().filter(|it| it.lane() == lane).cloned());
        isolate(lane, &suspects, all);
        is_harmful
    }

    #[test]
    fn each_break_leaves_a_third_of_the_suspects() {
        // [NAT-41]
        for (count, harmful) in [(1, 0), (2, 1), (3, 1), (9, 2), (27, 3), (2000, 7)] {
            let all = routes(count);
            assert_eq!((0..50).filter(|_| breaks_another(&all, 0, 1)).count(), harmful, "{count}");
        }
    }

    #[test]
    fn several_faulty_routes_end_up_apart_from_all_others() {
        for seed in 1..200_u64 {
            let faulty = 2 + (seed % 3) as usize;
            let all = routes(20);
            let mut random = seed;
            let mut break_one = || {
                random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                breaks_another(&all, (random >> 33) as usize % faulty, faulty)
            };
            for _ in 0..500 {
                break_one();
            }
            assert!((0..100).all(|_| !break_one()), "seed {seed}");
        }
    }

    #[test]
    fn a_route_that_a_network_fault_has_isolated_parts_from_a_faulty_one() {
        let all = routes(2);
        isolate(Lane::MAIN, &all[1..], &all);
        isolate(Lane::MAIN, &all[..1], &all);
        assert_eq!((0..50).filter(|_| breaks_another(&all, 0, 1)).count(), 1);
    }
}
