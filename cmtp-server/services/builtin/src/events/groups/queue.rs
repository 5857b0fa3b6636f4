//! A group's unfinished events by key, so that the backlog of one key does not delay the others.
//!
//! The queue caches the index, and can be cleared at any time. It learns each event's key once.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use cmtp_codec::Digest;
use cmtp_server_store::refusal::Refusal;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::events::groups::MAX_IN_FLIGHT;
use crate::events::groups::claims::Changes;
use crate::events::groups::progress::UnfinishedEvent;

/// The unfinished events of a group, up to [`Queue::end`].
pub(super) struct Queue {
    end: u64,
    /// The first event of each key, and every event without a key. Each is in `ready` or in
    /// `delayed`.
    heads: BTreeMap<u64, Head>,
    /// Includes the events that members hold.
    ready: BTreeSet<u64>,
    /// Due time and event.
    delayed: BTreeSet<(u64, u64)>,
    /// For each key that has a head, the runs of its later events. Some of these may be finished by
    /// now.
    backlogs: HashMap<Digest, VecDeque<Range<u64>>>,
    runs: usize,
    budget: Budget,
    /// One permit for each block of entries after the first.
    blocks: Vec<OwnedSemaphorePermit>,
}

/// The blocks of entries that all queues of a node share.
#[derive(Clone)]
pub(super) struct Budget(Arc<Semaphore>);

struct Head {
    event: UnfinishedEvent,
    key: Option<Digest>,
}

/// Looks up the first unfinished event at or after a number.
type Lookup<'a> = &'a dyn Fn(u64) -> Result<Option<UnfinishedEvent>, Refusal>;

impl Budget {
    pub(super) fn new() -> Self {
        Self(Arc::new(Semaphore::new(NODE_BLOCKS)))
    }
}

impl Queue {
    pub(super) fn new(budget: Budget) -> Self {
        let (heads, ready, delayed, backlogs, blocks) = Default::default();
        Self { end: 0, heads, ready, delayed, backlogs, runs: 0, budget, blocks }
    }

    /// Returns the last event that was pushed.
    pub(super) const fn end(&self) -> u64 {
        self.end
    }

    /// Returns the oldest event.
    pub(super) fn first(&self) -> Option<u64> {
        self.heads.keys().next().copied()
    }

    /// Returns whether later events wait for this one, because they have its key.
    pub(super) fn has_backlog(&self, sequence: u64) -> bool {
        let key = self.heads.get(&sequence).and_then(|head| head.key);
        key.and_then(|key| self.backlogs.get(&key)).is_some_and(|runs| !runs.is_empty())
    }

    /// Reserves capacity for one more event. Returns `false` if the queue is full.
    pub(super) fn reserve(&mut self) -> bool {
        let needed = self.len() / BLOCK;
        if self.blocks.len() < needed && needed < GROUP_BLOCKS {
            self.blocks.extend(Arc::clone(&self.budget.0).try_acquire_owned().ok());
        }
        self.blocks.len() >= needed
    }

    /// Appends the next unfinished event.
    pub(super) fn push(&mut self, event: UnfinishedEvent, key: Option<Digest>) {
        let sequence = event.sequence;
        self.end = sequence;
        match key.map(|key| self.backlogs.entry(key)) {
            // [GRP-4] While an event is unfinished, no later one with its key is delivered.
            Some(Entry::Occupied(mut backlog)) => {
                match backlog.get_mut().back_mut().filter(|run| run.end == sequence) {
                    Some(run) => run.end += 1,
                    None => {
                        backlog.get_mut().push_back(sequence..sequence + 1);
                        self.runs += 1;
                    }
                }
                return;
            }
            Some(Entry::Vacant(backlog)) => drop(backlog.insert_entry(VecDeque::new())),
            None => {}
        }
        self.insert(Head { event, key });
    }

    /// Returns the first event after `after` that is due at `now` and not blocked by an earlier
    /// one.
    pub(super) fn next_ready(&mut self, after: u64, now: u64) -> Option<UnfinishedEvent> {
        while let Some(&(due, sequence)) = self.delayed.first()
            && due <= now
        {
            self.delayed.pop_first();
            self.ready.insert(sequence);
        }
        Some(self.heads.get(self.ready.range(after + 1..).next()?)?.event)
    }

    /// Returns the due time of the next delayed event, measured by
    /// [`clock::monotonic`](cmtp_server_store::clock::monotonic).
    pub(super) fn next_due(&self) -> Option<u64> {
        self.delayed.first().map(|(due, _)| *due)
    }

    /// Catches up with the index, in which events up to `expired` are gone.
    pub(super) fn update(
        &mut self,
        changes: Changes,
        expired: u64,
        lookup: Lookup<'_>,
    ) -> Result<(), Refusal> {
        let applied = match changes {
            Changes::Events(events) => self.apply(events, expired, lookup),
            Changes::All => Ok(false),
        };
        if !matches!(applied, Ok(true)) {
            *self = Self::new(self.budget.clone());
        }
        self.blocks.truncate(self.len() / BLOCK);
        if self.backlogs.capacity() > 4 * self.backlogs.len().max(BLOCK) {
            self.backlogs.shrink_to_fit();
        }
        applied.map(drop)
    }

    /// Returns `false` if the queue has to be read again.
    fn apply(
        &mut self,
        mut events: BTreeSet<u64>,
        expired: u64,
        lookup: Lookup<'_>,
    ) -> Result<bool, Refusal> {
        events.extend(self.heads.range(..=expired).map(|(sequence, _)| *sequence));
        for &sequence in events.range(..=self.end) {
            let unfinished = lookup(sequence)?.filter(|it| it.sequence == sequence);
            match (self.remove(sequence), unfinished) {
                (Some(head), Some(event)) => self.insert(Head { event, ..head }),
                (Some(Head { key: Some(key), .. }), None) => self.advance(key, lookup)?,
                // A dead letter was requeued, and its position among the events of its key is
                // unknown.
                (None, Some(_)) => return Ok(false),
                (_, None) => {}
            }
        }
        Ok(true)
    }

    /// Makes the next unfinished event of a key its head.
    fn advance(&mut self, key: Digest, lookup: Lookup<'_>) -> Result<(), Refusal> {
        let mut backlog = self.backlogs.remove(&key).unwrap_or_default();
        self.runs -= backlog.len();
        while let Some(first) = backlog.front().map(|run| run.start) {
            let Some(event) = lookup(first)? else { break };
            backlog.drain(..backlog.partition_point(|run| run.end <= event.sequence));
            let Some(run) = backlog.front_mut().filter(|run| run.start <= event.sequence) else {
                continue;
            };
            run.start = event.sequence + 1;
            backlog.pop_front_if(|run| run.start == run.end);
            if backlog.capacity() > 4 * backlog.len() {
                backlog.shrink_to_fit();
            }
            self.runs += backlog.len();
            self.backlogs.insert(key, backlog);
            self.insert(Head { event, key: Some(key) });
            break;
        }
        Ok(())
    }

    fn insert(&mut self, head: Head) {
        self.delayed.insert((head.event.not_before, head.event.sequence));
        self.heads.insert(head.event.sequence, head);
    }

    fn remove(&mut self, sequence: u64) -> Option<Head> {
        let head = self.heads.remove(&sequence)?;
        self.ready.remove(&sequence);
        self.delayed.remove(&(head.event.not_before, sequence));
        Some(head)
    }

    fn len(&self) -> usize {
        self.heads.len() + self.runs
    }
}

/// Number of entries (heads and runs) in a block. The first block is free, so a group always sees
/// its first 1,000 events.
const BLOCK: usize = MAX_IN_FLIGHT;
/// A run takes about 32 bytes and a head 250, so a full queue takes 3 to 25 MB.
const GROUP_BLOCKS: usize = 100;
const NODE_BLOCKS: usize = 4 * GROUP_BLOCKS;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use std::cell::Cell;
    use std::collections::HashSet;
    use std::iter;

    use super::*;

    fn key(number: u64) -> Option<Digest> {
        (number > 0).then(|| Digest([u8::try_from(number).unwrap(); 32]))
    }

    const fn untried(sequence: u64) -> UnfinishedEvent {
        UnfinishedEvent { sequence, tries: 0, not_before: 0 }
    }

    fn ready(queue: &mut Queue, now: u64) -> Vec<UnfinishedEvent> {
        iter::successors(queue.next_ready(0, now), |it| queue.next_ready(it.sequence, now))
            .collect()
    }

    #[test]
    fn a_backlog_takes_one_run_and_two_lookups_for_each_event() {
        // [GRP-9]
        let (mut queue, count, lookups) = (Queue::new(Budget::new()), 20_000, Cell::new(0));
        (1..=count).for_each(|sequence| queue.push(untried(sequence), key(1)));
        queue.push(untried(count + 1), key(2));
        assert_eq!((queue.len(), ready(&mut queue, 0)), (3, vec![untried(1), untried(count + 1)]));
        for done in 1..count {
            let lookup = |from: u64| {
                lookups.set(lookups.get() + 1);
                Ok(Some(untried(from.max(done + 1))))
            };
            queue.update(Changes::Events([done].into()), 0, &lookup).unwrap();
            assert_eq!(queue.next_ready(0, 0), Some(untried(done + 1)));
        }
        assert!(lookups.get() <= 2 * count);
    }

    #[test]
    fn queues_share_a_budget_and_each_has_a_free_block() {
        // [GRP-9]
        let budget = Budget::new();
        let fill = || {
            let mut queue = Queue::new(budget.clone());
            while queue.reserve() {
                queue.push(untried(queue.end() + 1), key(1 + queue.end() % 2));
            }
            queue
        };
        let full: Vec<_> = iter::repeat_with(fill).take(6).collect();
        let sizes: Vec<_> = full.iter().map(Queue::len).collect();
        assert_eq!(sizes, [100_000, 100_000, 100_000, 100_000, 5_000, 1_000]);
        drop(full);
        assert_eq!(fill().len(), 100_000);
    }

    #[test]
    fn the_ready_events_agree_with_a_model() {
        // [GRP-4]
        let mut seed = 18_u64;
        let mut random = |below: u64| {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (seed >> 33) % below
        };
        let (mut queue, mut keys) = (Queue::new(Budget::new()), Vec::new());
        let (mut unfinished, mut expired) = (BTreeMap::new(), 0);
        for now in 0..2_000 {
            keys.push(key(random(4)));
            let last = keys.len() as u64;
            unfinished.insert(last, untried(last));
            expired = expired.max(last.saturating_sub(20 + random(200)));
            let changed: BTreeSet<_> =
                (0..random(3)).map(|_| last - random(last.min(30))).collect();
            for &sequence in &changed {
                match random(8) {
                    0 => unfinished.insert(
                        sequence,
                        UnfinishedEvent { sequence, tries: 1, not_before: now + 5 },
                    ),
                    _ => unfinished.remove(&sequence),
                };
            }
            unfinished.retain(|sequence, _| *sequence > expired);
            let lookup = |from| Ok(unfinished.range(from..).next().map(|(_, event)| *event));
            queue.update(Changes::Events(changed), expired, &lookup).unwrap();
            let key_of =
                |event: &UnfinishedEvent| keys[usize::try_from(event.sequence - 1).unwrap()];
            for (_, event) in unfinished.range(queue.end() + 1..) {
                queue.push(*event, key_of(event));
            }
            let mut seen = HashSet::new();
            let heads =
                unfinished.values().filter(|it| key_of(it).is_none_or(|it| seen.insert(it)));
            let due: Vec<_> = heads.filter(|it| it.not_before <= now).copied().collect();
            assert_eq!(ready(&mut queue, now), due, "at {now}");
            assert_eq!(queue.runs, queue.backlogs.values().map(VecDeque::len).sum::<usize>());
        }
    }
}
