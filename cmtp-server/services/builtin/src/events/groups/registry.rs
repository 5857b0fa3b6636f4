//! In-memory state of groups.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cmtp_codec::Digest;
use cmtp_spec::limits;
use parking_lot::Mutex;
use quick_cache::Weighter;
use quick_cache::unsync::Cache;

use crate::events::groups::claims::{Claims, Membership};
use crate::events::groups::progress::GroupId;
use crate::events::groups::queue::{Budget, Queue};

/// The claims and queues of all groups. Clones share them.
#[derive(Clone)]
pub(super) struct Registry(Arc<Mutex<RegistryState>>);

/// A group's queue. A member holds the lock while it takes events.
pub(super) type SharedQueue = Arc<tokio::sync::Mutex<Queue>>;

struct RegistryState {
    active: BTreeMap<Digest, Active>,
    /// [GRP-8] Groups whose last member has left, perhaps because an event killed it.
    idle: Cache<Digest, Claims, ByLostEvents>,
    budget: Budget,
    /// The IDs of each group's members that a stop of the node has cut off, and that have not joined again.
    absent: BTreeMap<Digest, Vec<Option<String>>>,
    /// The time by which those members have noticed the stop.
    noticed_by: Instant,
}

/// A group that has members.
struct Active {
    id: GroupId,
    members: usize,
    claims: Claims,
    queue: SharedQueue,
}

#[derive(Clone)]
struct ByLostEvents;

impl Registry {
    pub(super) fn join(&self, group: &GroupId, concurrency: usize) -> (Membership, SharedQueue) {
        let RegistryState { active, idle, budget, .. } = &mut *self.0.lock();
        let active = active.entry(group.hash).or_insert_with(|| Active {
            id: group.clone(),
            members: 0,
            claims: idle.remove(&group.hash).map(|(_, claims)| claims).unwrap_or_default(),
            queue: Arc::new(Queue::new(budget.clone()).into()),
        });
        active.members += 1;
        (active.claims.join(concurrency), Arc::clone(&active.queue))
    }

    pub(super) fn leave(&self, group: &GroupId, membership: Membership) {
        let mut registry = self.0.lock();
        let Some(active) = registry.active.get_mut(&group.hash) else { return };
        active.claims.leave(membership);
        active.members -= 1;
        if active.members == 0
            && let Some(active) = registry.active.remove(&group.hash)
            && active.claims.delivered > 0
        {
            registry.idle.insert(group.hash, active.claims.into_idle());
        }
    }

    /// Records a member that may still process events which it got before the node started.
    pub(super) fn add_absent(&self, group: &GroupId, id: Option<&str>) {
        let mut registry = self.0.lock();
        registry.absent.entry(group.hash).or_default().push(id.map(str::to_owned));
        registry.noticed_by = Instant::now() + Duration::from_secs(limits::IDLE_TIMEOUT);
    }

    /// Records that the member with this ID is back. Returns whether its group was waiting for it.
    pub(super) fn remove_absent(&self, group: &GroupId, id: &str) -> bool {
        let mut registry = self.0.lock();
        let Some(absent) = registry.absent.get_mut(&group.hash) else { return false };
        absent.extract_if(.., |it| it.as_deref() == Some(id)).count() > 0
    }

    /// [GRP-14] Returns the longest time for which a group still waits for absent members.
    pub(super) fn pause(&self, group: &GroupId) -> Option<Duration> {
        let registry = self.0.lock();
        registry.absent.get(&group.hash).filter(|absent| !absent.is_empty())?;
        registry.noticed_by.checked_duration_since(Instant::now())
    }

    /// Returns whether any group still waits for absent members.
    pub(super) fn has_pause(&self) -> bool {
        let registry = self.0.lock();
        Instant::now() < registry.noticed_by && registry.absent.values().any(|it| !it.is_empty())
    }

    /// Calls `access` with a group's claims, which are empty if the node has none.
    pub(super) fn claims<T>(&self, group: &GroupId, access: impl FnOnce(&mut Claims) -> T) -> T {
        let RegistryState { active, idle, .. } = &mut *self.0.lock();
        if let Some(active) = active.get_mut(&group.hash) {
            return access(&mut active.claims);
        }
        let mut claims = idle.remove(&group.hash).map(|(_, claims)| claims).unwrap_or_default();
        let result = access(&mut claims);
        if claims.delivered > 0 {
            idle.insert(group.hash, claims.into_idle());
        }
        result
    }

    pub(super) fn members(&self, group: &GroupId) -> usize {
        self.0.lock().active.get(&group.hash).map_or(0, |active| active.members)
    }

    /// Returns the groups that have members and belong to the same channel as `sibling`.
    pub(super) fn active(&self, sibling: &GroupId) -> Vec<GroupId> {
        self.0.lock().active.range(sibling.channel_hashes()).map(|(_, it)| it.id.clone()).collect()
    }
}

impl Default for Registry {
    fn default() -> Self {
        let idle = Cache::with_weighter(IDLE_WEIGHT, ByLostEvents);
        Self(Arc::new(Mutex::new(RegistryState {
            active: BTreeMap::new(),
            idle,
            budget: Budget::new(),
            absent: BTreeMap::new(),
            noticed_by: Instant::now(),
        })))
    }
}

impl Weighter<Digest, Claims> for ByLostEvents {
    fn weight(&self, _: &Digest, claims: &Claims) -> u64 {
        GROUP_WEIGHT + claims.lost() as u64
    }
}

/// Maximum total number of lost events that idle groups remember. At about 32 bytes each, they take
/// 8 MB.
const IDLE_WEIGHT: u64 = 250_000;
/// The size of an idle group itself, in lost events.
const GROUP_WEIGHT: u64 = 12;
