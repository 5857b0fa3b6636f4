//! The stream of events to one member of a group.

use std::sync::Arc;
use std::time::Duration;

use cmtp_server_core::service::order::View;
use cmtp_server_store::clock::{self, Micros};
use cmtp_server_store::refusal::Refusal;
use cmtp_server_store::share::pool::Account;
use serde_json::json;
use tokio::time::{Instant, sleep_until};

use crate::events::groups::claims::{Claims, Lost, Membership};
use crate::events::groups::progress::{GroupId, UnfinishedEvent};
use crate::events::groups::registry::SharedQueue;
use crate::events::groups::{Groups, ReadAhead, delay};
use crate::events::lines::{Event, SEGMENT};
use crate::events::store::{self, Signal};

/// A member of a group. Dropping it frees its events.
pub(super) struct Member {
    groups: Groups,
    group: GroupId,
    membership: Membership,
    queue: SharedQueue,
    signal: Signal,
    account: Arc<Account>,
    /// Earliest time of the next poll.
    next_poll: Instant,
}

/// The result of one poll of the queue.
struct Polled {
    events: Vec<Event>,
    /// Time until the next poll, even if nothing changes.
    retry_in: Option<Duration>,
}

impl Member {
    pub(super) fn join(
        groups: &Groups,
        group: GroupId,
        concurrency: usize,
        account: &Arc<Account>,
    ) -> Self {
        let (membership, queue) = groups.registry.join(&group, concurrency);
        let (signal, account) = (groups.store.watch(&group.channel), Arc::clone(account));
        let next_poll = Instant::now();
        Self { groups: groups.clone(), group, membership, queue, signal, account, next_poll }
    }

    /// Waits for the next events that no other member holds.
    pub(super) async fn events(mut self) -> Result<Option<(Vec<Event>, Self)>, Refusal> {
        loop {
            // Each publication wakes all members, so a member with expensive polls polls less
            // often.
            if self.next_poll > Instant::now() + MIN_PAUSE {
                sleep_until(self.next_poll).await;
            }
            self.signal.changes.mark_unchanged();
            let started = Instant::now();
            let Polled { events, retry_in } = self.poll().await?;
            if !events.is_empty() {
                return Ok(Some((events, self)));
            }
            self.next_poll = Instant::now() + (started.elapsed() * PAUSE_FACTOR).min(MAX_PAUSE);
            // The signal owns its sender, so this returns only on a change or after the delay.
            let changed = self.signal.changes.changed();
            let _either = tokio::time::timeout(retry_in.unwrap_or(Duration::MAX), changed).await;
        }
    }

    /// Claims as many events as the member may hold. The queue grows only when it has no more to
    /// offer.
    async fn poll(&self) -> Result<Polled, Refusal> {
        let mut queue = self.queue.lock().await;
        let acknowledged = self.claims(|claims| claims.acknowledged(self.membership));
        let free = self.claims(|claims| claims.free(self.membership));
        let free = free.max(acknowledged.is_some().into());
        let pause = self.groups.registry.pause(&self.group);
        let mut polled = Polled { events: Vec::new(), retry_in: pause };
        if free == 0 || pause.is_some() {
            return Ok(polled);
        }
        let (channel, index) = (&self.group.channel, self.groups.store.rows().index());
        let last = self.groups.store.last(&View::durable(index), channel)?;
        let expired = self.groups.store.expired(&View::durable(index), channel)?;
        let gaps = store::gaps(self.groups.store.rows(), channel)?;
        let unfinished = |from: u64, max| {
            let mut events =
                self.group.unfinished(index, from.max(expired + 1)..=last, &gaps, max)?;
            delay::convert(&self.groups.store, &self.group, &mut events).map(|()| events)
        };
        let changes = self.claims(Claims::take_changes);
        queue.update(changes, expired, &|from| Ok(unfinished(from, 1)?.pop()))?;

        let (mut ahead, mut unread) =
            (ReadAhead::new(free.max(READ_AHEAD)), Vec::new().into_iter());
        let (mut offered, mut bytes, mut read, mut blocked_by) = (0, 0, 0, None);
        let now = clock::monotonic();
        while polled.events.len() < free && bytes < SEGMENT {
            // The next event waits until that `ack` is durable, and no later one must overtake it.
            if acknowledged.is_some_and(|it| queue.has_backlog(it)) {
                break;
            }
            if let Some(pending) = queue.next_ready(offered, now) {
                offered = pending.sequence;
                if let Some(lost) = self.claims(|claims| claims.claim(self.membership, offered)) {
                    let event = delivery(self.event(offered, &mut ahead).await?, pending, lost);
                    bytes += event.size();
                    polled.events.push(event);
                }
                continue;
            }
            if read == MAX_READS {
                polled.retry_in = Some(Duration::ZERO);
                break;
            }
            if unread.as_slice().is_empty() {
                // A backlog is read in pages that double in size.
                ahead.count = ahead.count.max(read);
                unread = unfinished(queue.end() + 1, free.max(read))?.into_iter();
            }
            let Some(pending) = unread.next() else { break };
            if !queue.reserve() {
                (polled.retry_in, blocked_by) = (Some(FULL_RETRY), queue.first());
                break;
            }
            // [GRP-9] Events that can't be delivered yet are queued, and the search continues after
            // them.
            let event = self.event(pending.sequence, &mut ahead).await?;
            queue.push(pending, event.key);
            ahead.events.push_front(event);
            read += 1;
        }
        if polled.events.len() == free {
            polled.events.push(Event::pause());
        }
        self.claims(|claims| claims.blocked_by = blocked_by);
        let due_in = queue.next_due().map(|due| Micros(due).since(now));
        polled.retry_in = polled.retry_in.into_iter().chain(due_in).min();
        Ok(polled)
    }

    fn claims<T>(&self, access: impl FnOnce(&mut Claims) -> T) -> T {
        self.groups.registry.claims(&self.group, access)
    }

    async fn event(&self, sequence: u64, ahead: &mut ReadAhead) -> Result<Event, Refusal> {
        let channel = &self.group.channel;
        if let Ok(event) = self.groups.event(channel, sequence, ahead, &self.account).await {
            return Ok(event);
        }
        // The damage may be in a later event.
        self.groups.event(channel, sequence, &mut ReadAhead::new(1), &self.account).await
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.groups.registry.leave(&self.group, self.membership);
        self.groups.store.changed(&self.group.channel);
    }
}

/// Adds the history of its deliveries to an event.
fn delivery(event: Event, pending: UnfinishedEvent, lost: Lost) -> Event {
    let mut more = json!({ "tries": pending.tries.saturating_add(1) });
    if lost.count > 0 {
        more["lost"] = json!(lost.count);
    }
    if lost.is_abandoned {
        more["abandoned"] = json!(true);
    }
    event.with(more)
}

/// Maximum number of events that one poll adds to the queue.
const MAX_READS: usize = 1024;
/// Least number of events in a read. A delivery shares the commit of an `ack` only if its event is in the cache.
const READ_AHEAD: usize = 32;
/// Another group may return its part of the budget, and nothing signals that.
const FULL_RETRY: Duration = Duration::from_secs(1);
/// Pause after a poll that found nothing, as a multiple of the poll's duration.
const PAUSE_FACTOR: u32 = 4;
/// A timer can't wait for less.
const MIN_PAUSE: Duration = Duration::from_millis(1);
/// Upper limit of that pause, because a slow poll may only have been waiting for the journal.
const MAX_PAUSE: Duration = Duration::from_millis(250);
