//! Groups: whoever joins one shares the events of a channel with its other members. `cmtp-spec/spec/29-events.md`, section Groups.

mod change;
mod members;
mod progress;
mod replay;

use std::collections::btree_map::Entry;
use std::collections::{HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use cmtp_codec::Fqmn;
use cmtp_spec::{Opcode, Status};
use futures::stream;
use serde_json::json;
use tokio::time::{Instant, sleep_until};

use crate::clock;
use crate::refusal::Refusal;
use crate::services::events::beginning::FROM;
use crate::services::events::channels::{Channels, Signal};
pub(crate) use crate::services::events::groups::change::Change;
use crate::services::events::groups::members::{Members, Room};
pub(crate) use crate::services::events::groups::progress::sequence_of;
use crate::services::events::groups::progress::{Dead, GroupId};
pub(crate) use crate::services::events::groups::replay::{
    erase, erased, remains, replay, replay_erased, replay_expiry, take_over,
};
use crate::services::events::lines::{Event, SEGMENT};
use crate::services::fields::{AFTER, VERB, number, text};
use crate::services::iam::standing::Standing;
use crate::services::order::{View, key, unreadable};
use crate::services::service::{Call, Reply};
use crate::share::pot::{Account, Portion};
use crate::weak_map::WeakMap;

/// The groups that have members now.
#[derive(Clone, Default)]
pub(crate) struct Groups(Arc<WeakMap<GroupId, Members>>);

/// A member that follows.
struct Member {
    channels: Channels,
    group: GroupId,
    members: Arc<Members>,
    room: Room,
    signal: Signal,
    account: Arc<Account>,
    /// When it may look again.
    rested: Instant,
}

impl Drop for Member {
    fn drop(&mut self) {
        // [GRP-3] What it had is free for others.
        self.members.leave(self.room);
        self.channels.changed(&self.group.channel);
    }
}

impl Channels {
    /// Answers a read that names a group.
    pub(super) fn group(
        &self,
        call: &Call<'_>,
        name: &str,
        room: &Portion<'_>,
    ) -> Result<Reply, Refusal> {
        let group = GroupId::new(self.rows(), &key(call.target), name);
        match text(call.origin, VERB)? {
            None => self.join(call, group, room),
            Some("dead") => Ok(self.dead(group, number(call.origin, FROM)?.unwrap_or(0), room)),
            Some(other) => {
                let detail = format!("a group is read with the verb dead, or none, not {other:?}");
                Err(Refusal::new(Status::BAD_REQUEST, detail))
            }
        }
    }

    fn join(&self, call: &Call<'_>, group: GroupId, room: &Portion<'_>) -> Result<Reply, Refusal> {
        let at_once = number(call.origin, AT_ONCE)?.unwrap_or(1);
        let at_once = usize::try_from(at_once).ok().filter(|it| (1..=OUT).contains(it));
        let detail = || format!("at-once is a number from 1 to {OUT}");
        let at_once = at_once.ok_or_else(|| Refusal::new(Status::BAD_REQUEST, detail()))?;
        let members = self.groups().0.get_or_insert_with(group.clone(), Members::default);
        let member = Member {
            channels: self.clone(),
            room: members.join(at_once),
            members,
            signal: self.watch(&group.channel),
            group,
            account: Arc::clone(room.account()),
            rested: Instant::now(),
        };
        Ok(Reply::lines(self.lines().send(stream::try_unfold(member, Member::events), room)))
    }

    /// [GRP-6] A page of the channel's groups, and their progress.
    pub(super) fn list_groups(
        &self,
        call: &Call<'_>,
        standing: &Standing,
    ) -> Result<Reply, Refusal> {
        let (channel, index) = (key(call.target), self.rows().index());
        let view = View::durable(index);
        let (last, expired) = (self.last(&view, &channel)?, self.expired(&view, &channel)?);
        let groups = GroupId::page(self.rows(), &channel, text(call.origin, AFTER)?, LISTED)?;
        let (mut listed, mut looks, mut next) = (Vec::new(), 0, None);
        for (number, group) in groups.iter().enumerate() {
            let target = Fqmn::parse_target(&format!("{}:{channel}:{}", Opcode::E, group.name));
            if !target.is_ok_and(|target| standing.is_forbidden(&target)) {
                let progress = group.progress(&view, expired)?;
                let counts = match progress.counts {
                    Some(counts) => counts,
                    None => group.count(&view).inspect(|it| looks += it.waiting + it.dead)?,
                };
                let json = json!({
                    "group": group.name,
                    "left": last.saturating_sub(progress.position) + counts.waiting,
                    "out": self.groups().0.get(group).map_or(0, |members| members.out()),
                    "dead": counts.dead,
                });
                listed.push((&group.name, json));
            }
            if number + 1 == LISTED || looks >= LOOKS {
                next = Some(group.cursor());
                break;
            }
        }
        listed.sort_by_key(|(name, _)| *name);
        let listed: Vec<_> = listed.into_iter().map(|(_, json)| json).collect();
        let mut page = json!({ "last": last, "groups": listed });
        if let Some(next) = next {
            page["next"] = json!(next);
        }
        Ok(Reply::ok("application/json", page.to_string()))
    }

    /// The dead letters of a group, each with its reason.
    fn dead(&self, group: GroupId, from: u64, room: &Portion<'_>) -> Reply {
        let shared = Arc::new((self.clone(), group, Arc::clone(room.account())));
        let letters = stream::try_unfold(from, move |from| {
            let shared = Arc::clone(&shared);
            async move {
                let (channels, group, account) = &*shared;
                let Some(dead) = group.dead(channels.rows().index(), from, 1)?.pop() else {
                    return Ok(None);
                };
                let letter = channels.dead_letter(&group.channel, dead, account).await?;
                Ok(Some((vec![letter], dead.sequence + 1)))
            }
        });
        Reply::lines(self.lines().send(letters, room))
    }

    async fn dead_letter(
        &self,
        channel: &str,
        dead: Dead,
        account: &Arc<Account>,
    ) -> Result<Event, Refusal> {
        let event = self.event(channel, dead.sequence, &mut ReadAhead::new(1), account).await?;
        let reason = self.journal().decode(dead.entry, Some(account), change::reason).await;
        let reason = reason.map_err(|error| unreadable(&error))?;
        Ok(event.with(json!({ "tries": dead.tries, "reason": reason })))
    }

    /// The event with a number that was already published.
    async fn event(
        &self,
        channel: &str,
        sequence: u64,
        ReadAhead { events, count }: &mut ReadAhead,
        account: &Arc<Account>,
    ) -> Result<Event, Refusal> {
        events.drain(..events.partition_point(|it| it.sequence < sequence));
        if events.front().is_none_or(|it| it.sequence != sequence) {
            *events = self.events(channel, sequence, *count, account).await?.into();
        }
        // If it is missing, its keys were destroyed and nothing tells when.
        let event = events.pop_front_if(|it| it.sequence == sequence);
        Ok(event.unwrap_or_else(|| Event::erased(sequence, 0)))
    }

    /// Somebody said what became of events, or, without them, that the group goes on elsewhere.
    fn settled(&self, group: &GroupId, events: Option<&[u64]>) {
        if let Some(members) = self.groups().0.get(group) {
            members.settle(events);
            self.changed(&group.channel);
        }
    }
}

/// Events that were read together with an earlier one, `count` at a time.
struct ReadAhead {
    events: VecDeque<Event>,
    count: usize,
}

impl ReadAhead {
    const fn new(count: usize) -> Self {
        Self { events: VecDeque::new(), count }
    }
}

impl Member {
    /// The next events that nobody else has, once there are some.
    async fn events(mut self) -> Result<Option<(Vec<Event>, Self)>, Refusal> {
        loop {
            // Each publication wakes all members: one that looks through much does so less often.
            sleep_until(self.rested).await;
            self.signal.changes.mark_unchanged();
            let begun = Instant::now();
            let (events, later) = self.take().await?;
            self.rested = Instant::now() + (begun.elapsed() * REST).min(REST_MAX);
            if !events.is_empty() {
                return Ok(Some((events, self)));
            }
            // The signal owns its sender, so this ends with news or with the delay.
            let changed = self.signal.changes.changed();
            let _either = tokio::time::timeout(later.unwrap_or(Duration::MAX), changed).await;
        }
    }

    /// As many events as the member has room for, and the time until one that was handed back is due again.
    async fn take(&self) -> Result<(Vec<Event>, Option<Duration>), Refusal> {
        let mut free = self.members.free(self.room);
        if free == 0 {
            return Ok((Vec::new(), None));
        }
        let mut keys = self.members.turn().await;
        let (channel, index) = (&self.group.channel, self.channels.rows().index());
        let last = self.channels.last(&View::durable(index), channel)?;
        let expired = self.channels.expired(&View::durable(index), channel)?;
        let unfinished = self.group.unfinished(index, (expired, last), OUT)?;
        let numbers: HashSet<u64> = unfinished.iter().map(|it| it.sequence).collect();
        keys.retain(|sequence, _| numbers.contains(sequence));
        let (mut events, mut bytes, mut later, mut busy) = (Vec::new(), 0, None, HashSet::new());
        let mut ahead = ReadAhead::new(free);
        for waiting in unfinished {
            if free == 0 || bytes >= SEGMENT {
                break;
            }
            let sequence = waiting.sequence;
            let (key, event) = match keys.entry(sequence) {
                Entry::Occupied(known) => (*known.get(), None),
                Entry::Vacant(unknown) => {
                    let event = self.event(sequence, &mut ahead).await?;
                    (*unknown.insert(event.key), Some(event))
                }
            };
            // [GRP-4] While an event is not finished, no later one with its key is given.
            let is_free = key.is_none_or(|key| busy.insert(key));
            let wait = waiting.not_before.saturating_sub(clock::now());
            if wait > 0 {
                later = Some(later.unwrap_or(wait).min(wait));
                continue;
            }
            let Some(lost) = is_free.then(|| self.members.give(self.room, sequence)).flatten()
            else {
                continue;
            };
            let event = match event {
                Some(event) => event,
                None => self.event(sequence, &mut ahead).await?,
            };
            let mut more = json!({ "tries": waiting.tries.saturating_add(1) });
            if lost > 0 {
                more["lost"] = json!(lost);
            }
            bytes += event.size();
            events.push(event.with(more));
            free -= 1;
        }
        Ok((events, later.map(Duration::from_micros)))
    }

    async fn event(&self, sequence: u64, ahead: &mut ReadAhead) -> Result<Event, Refusal> {
        self.channels.event(&self.group.channel, sequence, ahead, &self.account).await
    }
}

/// Events of a group that are not finished, of those that were given: at most so many.
pub(crate) const OUT: usize = 1000;
/// How much longer than it looked a member waits until it looks again.
const REST: u32 = 4;
/// A look that waited for its turn at the journal did not work all that time.
const REST_MAX: Duration = Duration::from_millis(250);
/// Groups in a page of the list, at most.
const LISTED: usize = 1000;
/// Rows after which a page ends. Only groups whose last write has no counts are counted row by row.
const LOOKS: u64 = 10_000;
/// Literal fields of an origin.
pub(crate) const GROUP: &str = "group";
const AT_ONCE: &str = "at-once";
