//! [NAT-41] The search for the route whose replies break a connection.
//!
//! async-nats drops its connection at a reply that it cannot parse, and does not say which reply
//! that was. Every route with an unanswered request is a suspect. Several suspects are spread over
//! three lanes, so each further break leaves a third of them. A sole suspect joins the faulty routes.
//! A network fault looks the same, so one of those gets a lane of its own at each of their breaks.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Instant;

use parking_lot::Mutex;

/// The number of one of the node's links.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Lane(u8);

impl Lane {
    pub(super) const MAIN: Self = Self(0);
    /// No route is ever placed there.
    pub(super) const INNER_CALLS: Self = Self(5);
    const FAULTY: Self = Self(1);
    const SUSPECTED: [Self; 3] = [Self(2), Self(3), Self(4)];

    /// Returns the client name that the operator of NATS sees.
    pub(super) fn name(self) -> String {
        match self {
            Self::MAIN => "cmtpd".to_owned(),
            Self::INNER_CALLS => "cmtpd inner calls".to_owned(),
            Self(number) => format!("cmtpd isolated {number}"),
        }
    }
}

/// The subjects of one route, which always share a link.
#[derive(Debug)]
pub(super) struct Subjects {
    /// A subject, an API's prefix with a wildcard, or the pattern of the targets that map to them.
    pub(super) name: String,
    /// Whether a reply has followed an acknowledgement, so that a stream records these subjects.
    pub(super) is_recorded: AtomicBool,
    placement: Mutex<Placement>,
}

#[derive(Debug, Default)]
struct Placement {
    lane: Lane,
    /// The last time that the route was the sole suspect.
    blamed: Option<Instant>,
}

impl Subjects {
    pub(super) fn new(name: String) -> Self {
        Self { name, is_recorded: AtomicBool::new(false), placement: Mutex::default() }
    }

    pub(super) fn lane(&self) -> Lane {
        self.placement.lock().lane
    }

    fn blamed(&self) -> Option<Instant> {
        self.placement.lock().blamed
    }

    /// Returns the route to the main link.
    pub(super) fn release(&self) {
        *self.placement.lock() = Placement::default();
    }
}

/// Moves routes after the link of `broken` has broken.
pub(super) fn isolate(broken: Lane, suspects: &[Arc<Subjects>], all: &[Arc<Subjects>]) {
    match suspects {
        [] => {}
        [sole] => {
            *sole.placement.lock() = Placement { lane: Lane::FAULTY, blamed: Some(Instant::now()) };
        }
        _ if broken == Lane::FAULTY => retry_one(suspects, all),
        // The cause is a new one, whose search must not undo an earlier one.
        _ if broken == Lane::MAIN => spread(suspects, all),
        _ => {
            // The suspects need the lanes for themselves, or their number would not shrink.
            for route in all {
                let mut placement = route.placement.lock();
                if Lane::SUSPECTED.contains(&placement.lane) {
                    placement.lane =
                        if placement.blamed.is_some() { Lane::FAULTY } else { Lane::MAIN };
                }
            }
            spread(suspects, all);
        }
    }
}

fn spread(suspects: &[Arc<Subjects>], all: &[Arc<Subjects>]) {
    let mut lanes = Lane::SUSPECTED;
    lanes.sort_by_key(|lane| routes_in(*lane, all).count());
    for (suspect, lane) in suspects.iter().zip(lanes.into_iter().cycle()) {
        suspect.placement.lock().lane = lane;
    }
}

/// Gives the suspect that was blamed longest ago a lane of its own. If it is faulty, it returns with its
/// next break. The routes that have lasted longest without blame make room.
fn retry_one(suspects: &[Arc<Subjects>], all: &[Arc<Subjects>]) {
    let mut lanes = Lane::SUSPECTED;
    lanes.sort_by_key(|lane| {
        let last_blame = routes_in(*lane, all).filter_map(|route| route.blamed()).max();
        (last_blame, routes_in(*lane, all).count())
    });
    let [lane, ..] = lanes;
    routes_in(lane, all).for_each(|route| route.release());
    if let Some(suspect) = suspects.iter().min_by_key(|route| route.blamed()) {
        suspect.placement.lock().lane = lane;
    }
}

fn routes_in(lane: Lane, all: &[Arc<Subjects>]) -> impl Iterator<Item = &Arc<Subjects>> {
    all.iter().filter(move |route| route.lane() == lane)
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
    fn faulty_routes_end_up_apart_from_all_others_even_after_network_faults() {
        for seed in 0..120_u64 {
            let faulty = 1 + (seed % 4) as usize;
            let all = routes(20);
            for sound in all.chunks(1).rev().take(seed as usize % 7) {
                isolate(Lane::MAIN, sound, &all);
            }
            let mut random = seed;
            let mut break_one = || {
                random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                breaks_another(&all, (random >> 33) as usize % faulty, faulty)
            };
            for _ in 0..800 {
                break_one();
            }
            assert!((0..100).all(|_| !break_one()), "seed {seed}");
        }
    }
}
