//! Ordering of requests to the same target.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap, VecDeque};

use cmtp_codec::Fqmn;
use cmtp_spec::Opcode;

/// A queue that releases jobs in order, but holds one back while it conflicts with an earlier,
/// unfinished job.
pub(super) struct Schedule<T> {
    /// Jobs that may start, by order of arrival.
    ready: BTreeMap<u64, (Option<Claim>, T)>,
    lanes: HashMap<String, Lane<T>>,
    /// Jobs that have no lane yet, because they or an earlier one wait for all writes or all names.
    entering: VecDeque<(u64, Claim, T)>,
    /// The numbers of unfinished writes and of reads of names in the lanes.
    writes: usize,
    names: usize,
    arrived: u64,
    held: usize,
}

/// The resource that a request accesses. Two claims conflict if they have the same resource and one
/// is a write. A name may lead to any resource, so it conflicts with every write.
#[derive(Clone, Debug)]
pub(super) struct Claim {
    resource: String,
    is_write: bool,
    is_name: bool,
}

/// The unfinished jobs of one resource.
struct Lane<T> {
    /// Jobs that are ready or running: one write, or any number of reads.
    active: usize,
    is_writing: bool,
    held: VecDeque<(u64, Claim, T)>,
}

impl Claim {
    pub(super) fn of(target: &Fqmn) -> Self {
        let (opcode, path) = target.target().split_once(':').unwrap_or((target.target(), ""));
        let opcode = opcode.trim_end_matches('W');
        // All methods of a contract share its state.
        let path = if opcode == "0xA" { path.split(':').next().unwrap_or(path) } else { path };
        Self {
            resource: format!("{opcode}:{path}"),
            is_write: target.is_write(),
            is_name: target.opcode() == Opcode::R,
        }
    }
}

impl<T> Schedule<T> {
    pub(super) fn new() -> Self {
        Self {
            ready: BTreeMap::new(),
            lanes: HashMap::new(),
            entering: VecDeque::new(),
            writes: 0,
            names: 0,
            arrived: 0,
            held: 0,
        }
    }

    /// Adds a job. One without a claim is never held back.
    pub(super) fn push(&mut self, claim: Option<Claim>, job: T) {
        self.arrived += 1;
        let Some(claim) = claim else {
            self.ready.insert(self.arrived, (None, job));
            return;
        };
        self.entering.push_back((self.arrived, claim, job));
        self.held += 1;
        self.enter();
    }

    /// Takes the earliest job that may start. Pass its claim to [`finish`](Self::finish)
    /// afterwards.
    pub(super) fn pop(&mut self) -> Option<(Option<Claim>, T)> {
        self.ready.pop_first().map(|(_, job)| job)
    }

    pub(super) fn finish(&mut self, claim: Claim) {
        if let Some(lane) = self.lanes.get_mut(&claim.resource) {
            lane.active -= 1;
        }
        self.writes -= usize::from(claim.is_write);
        self.names -= usize::from(claim.is_name);
        self.release(claim.resource);
        self.enter();
    }

    /// Returns whether to read more jobs: none is ready, and few are held back.
    pub(super) fn wants_more(&self) -> bool {
        self.ready.is_empty() && self.held < HELD_MAX
    }

    fn enter(&mut self) {
        while let Some((_, next, _)) = self.entering.front()
            && !(next.is_name && self.writes > 0 || next.is_write && self.names > 0)
            && let Some((arrived, claim, job)) = self.entering.pop_front()
        {
            self.writes += usize::from(claim.is_write);
            self.names += usize::from(claim.is_name);
            let resource = claim.resource.clone();
            let empty = || Lane { active: 0, is_writing: false, held: VecDeque::new() };
            let lane = self.lanes.entry(resource.clone()).or_insert_with(empty);
            lane.held.push_back((arrived, claim, job));
            self.release(resource);
        }
    }

    fn release(&mut self, resource: String) {
        let Entry::Occupied(mut entry) = self.lanes.entry(resource) else { return };
        let lane = entry.get_mut();
        while let Some((_, next, _)) = lane.held.front()
            && (lane.active == 0 || !lane.is_writing && !next.is_write)
            && let Some((arrived, claim, job)) = lane.held.pop_front()
        {
            (lane.active, lane.is_writing) = (lane.active + 1, claim.is_write);
            self.ready.insert(arrived, (Some(claim), job));
            self.held -= 1;
        }
        if lane.active == 0 {
            entry.remove();
        }
    }
}

/// Bounds the memory for the backlog of a busy target.
const HELD_MAX: usize = 1024;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn only_conflicting_requests_wait() {
        let mut schedule = Schedule::new();
        let targets =
            ["0xS:a", "0xS:a", "0xSW:a", "0xS:a", "0xSW:b", "0xAW:c:mint", "0xA:c:balance"];
        for (index, target) in targets.into_iter().enumerate() {
            schedule.push(Some(Claim::of(&Fqmn::parse(target).unwrap())), index);
        }
        for expected in [&[0, 1, 4, 5][..], &[2, 6], &[3], &[]] {
            let (claims, jobs): (Vec<_>, Vec<_>) = std::iter::from_fn(|| schedule.pop()).unzip();
            assert_eq!(jobs, expected);
            claims.into_iter().flatten().for_each(|claim| schedule.finish(claim));
        }
        assert!(schedule.lanes.is_empty());
    }
}
