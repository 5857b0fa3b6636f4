//! Groups: whoever joins one shares the events of a channel with its other members. `cmtp-spec/spec/29-events.md`, section Groups.

mod members;
mod progress;
mod replay;

use std::collections::btree_map::Entry;
use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use bytes::Bytes;
use cmtp_codec::Fqmn;
use cmtp_spec::{Opcode, Status};
use futures::{StreamExt, stream};
use serde_json::json;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use crate::clock;
use crate::refusal::Refusal;
use crate::services::events::channels::{Channels, Event, FROM};
use crate::services::events::groups::members::{Members, Room};
pub(crate) use crate::services::events::groups::progress::{Change, sequence_of};
use crate::services::events::groups::progress::{Dead, Place};
pub(crate) use crate::services::events::groups::replay::{
    erase, erased, remains, replay, replay_erased, replay_expiry, take_over,
};
use crate::services::events::line;
use crate::services::fields::{VERB, number, text};
use crate::services::iam::standing::Standing;
use crate::services::order::{View, key, unreadable};
use crate::services::service::{Call, Reply};

/// The groups that have members now.
#[derive(Clone, Default)]
pub(crate) struct Groups(Arc<Mutex<HashMap<Place, Weak<Members>>>>);

impl Groups {
    /// Those who are in a group, if there are any.
    fn members(&self, place: &Place) -> Option<Arc<Members>> {
        self.all().get(place).and_then(Weak::upgrade)
    }

    /// The same for who joins them.
    fn joined(&self, place: &Place) -> Arc<Members> {
        let mut groups = self.all();
        if let Some(members) = groups.get(place).and_then(Weak::upgrade) {
            return members;
        }
        groups.retain(|_, members| members.strong_count() > 0);
        let members = Arc::<Members>::default();
        groups.insert(place.clone(), Arc::downgrade(&members));
        members
    }

    fn all(&self) -> MutexGuard<'_, HashMap<Place, Weak<Members>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A member that follows.
struct Member {
    channels: Channels,
    place: Place,
    members: Arc<Members>,
    room: Room,
    changed: watch::Receiver<()>,
    /// When it may look again.
    rested: Instant,
}

impl Drop for Member {
    fn drop(&mut self) {
        // [GRP-3] What it had is free for others.
        self.members.leave(self.room);
        self.channels.changed();
    }
}

impl Channels {
    /// Answers a read that names a group.
    pub(crate) fn group(
        &self,
        call: &Call<'_>,
        name: &str,
        standing: &Standing,
    ) -> Result<Reply, Refusal> {
        let place = Place::new(self.rows(), &key(call.target), name);
        // [GRP-1] Who takes events from others has to be one who may say what became of them.
        let target = format!("{}:{}:{name}", Opcode::EW, place.channel);
        let target = Fqmn::parse_target(&target).map_err(|error| {
            Refusal::new(Status::BAD_REQUEST, format!("{name} is no name of a group: {error}"))
        })?;
        if name.contains(':') || !standing.may(&target) {
            let detail = format!(
                "who is in the group {name} has to be allowed to write {}",
                target.target()
            );
            return Err(Refusal::new(Status::FORBIDDEN, detail));
        }
        match text(call.origin, VERB)? {
            None => self.join(call, place),
            Some("dead") => Ok(self.dead(place, number(call.origin, FROM)?.unwrap_or_default())),
            Some(other) => {
                let detail = format!("a group is read with the verb dead, or none, not {other:?}");
                Err(Refusal::new(Status::BAD_REQUEST, detail))
            }
        }
    }

    fn join(&self, call: &Call<'_>, place: Place) -> Result<Reply, Refusal> {
        let at_once = number(call.origin, AT_ONCE)?.unwrap_or(1);
        let at_once = usize::try_from(at_once).ok().filter(|it| (1..=OUT).contains(it));
        let detail = || format!("at-once is a number from 1 to {OUT}");
        let at_once = at_once.ok_or_else(|| Refusal::new(Status::BAD_REQUEST, detail()))?;
        let members = self.groups().joined(&place);
        let (room, changed) = (members.join(at_once), self.watch());
        let member = Member {
            channels: self.clone(),
            place,
            members,
            room,
            changed,
            rested: Instant::now(),
        };
        Ok(Reply::lines(stream::unfold(member, Member::lines).boxed()))
    }

    /// The groups of a channel, and how far they are.
    pub(crate) fn list_groups(&self, call: &Call<'_>) -> Result<Reply, Refusal> {
        let (channel, index) = (key(call.target), self.rows().index());
        let last = self.last(&View::durable(index), &channel)?;
        let expired = self.expired(&View::durable(index), &channel)?;
        let mut lines = Vec::new();
        for place in Place::all(self.rows(), &channel)? {
            let position = place.position(&View::durable(index), expired)?;
            let waiting = place.waiting(index, COUNTED)?.len() as u64;
            lines.push(json!({
                "group": place.group,
                "left": last.saturating_sub(position) + waiting,
                "out": self.groups().members(&place).map_or(0, |members| members.out()),
                "dead": place.dead(index, 0, COUNTED)?.len(),
            }));
        }
        let body = json!({ "last": last, "groups": lines });
        Ok(Reply::ok("application/json", body.to_string()))
    }

    /// The dead letters of a group, each with the reason.
    fn dead(&self, place: Place, from: u64) -> Reply {
        let letters =
            stream::try_unfold((self.clone(), place, from), |(channels, place, from)| async move {
                let mut lines = Vec::new();
                let page = place.dead(channels.rows().index(), from, PAGE)?;
                let Some(last) = page.last() else { return Ok(None) };
                let next = last.sequence + 1;
                for dead in page {
                    lines.extend(channels.dead_letter(&place.channel, &dead).await?);
                }
                Ok(Some((Bytes::from(lines), (channels, place, next))))
            });
        Reply::lines(letters.boxed())
    }

    async fn dead_letter(&self, channel: &str, dead: &Dead) -> Result<Bytes, Refusal> {
        let Event { mut line, .. } =
            self.read(channel, dead.sequence, (&mut VecDeque::new(), 1)).await?;
        line["tries"] = json!(dead.tries);
        let said = self.journal().read_piece(dead.entry).await.map_err(|it| unreadable(&it))?;
        line["reason"] = json!(progress::reason(&said));
        Ok(line::ended(&line))
    }

    /// Somebody said what became of events, or, without them, that the group goes on elsewhere.
    fn settled(&self, place: &Place, events: Option<&[u64]>) {
        if let Some(members) = self.groups().members(place) {
            members.settle(events);
            self.changed();
        }
    }
}

impl Member {
    /// The next events that nobody else has, once there are some.
    async fn lines(mut self) -> Option<(Result<Bytes, Refusal>, Self)> {
        loop {
            // Each publication wakes all: who looks through much does so less often.
            sleep_until(self.rested).await;
            self.changed.mark_unchanged();
            let begun = Instant::now();
            let taken = self.take().await;
            self.rested = Instant::now() + begun.elapsed() * REST;
            let later = match taken {
                Ok((lines, _)) if !lines.is_empty() => return Some((Ok(lines.into()), self)),
                Ok((_, later)) => later,
                Err(refusal) => return Some((Err(refusal), self)),
            };
            match later {
                None => self.changed.changed().await.ok()?,
                Some(later) => {
                    // News, or the time that was waited for.
                    let _either = tokio::time::timeout(later, self.changed.changed()).await;
                }
            }
        }
    }

    /// As many events as it has room for, as lines; and after which time one comes again that was handed back.
    async fn take(&self) -> Result<(Vec<u8>, Option<Duration>), Refusal> {
        let mut free = self.members.free(self.room);
        if free == 0 {
            return Ok((Vec::new(), None));
        }
        let mut keys = self.members.turn().await;
        let (channel, index) = (&self.place.channel, self.channels.rows().index());
        let last = self.channels.last(&View::durable(index), channel)?;
        let expired = self.channels.expired(&View::durable(index), channel)?;
        let unfinished = self.place.unfinished(index, (expired, last), OUT)?;
        let numbers: HashSet<u64> = unfinished.iter().map(|it| it.sequence).collect();
        keys.retain(|sequence, _| numbers.contains(sequence));
        let (mut lines, mut later, mut busy) = (Vec::new(), None, HashSet::new());
        let mut ahead = VecDeque::new();
        for waiting in unfinished {
            if free == 0 || lines.len() > BYTES {
                break;
            }
            let sequence = waiting.sequence;
            let (key, event) = match keys.entry(sequence) {
                Entry::Occupied(known) => (known.get().clone(), None),
                Entry::Vacant(unknown) => {
                    let event = self.channels.read(channel, sequence, (&mut ahead, free)).await?;
                    (unknown.insert(event.key.clone()).clone(), Some(event))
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
            let Event { mut line, .. } = match event {
                Some(event) => event,
                None => self.channels.read(channel, sequence, (&mut ahead, free)).await?,
            };
            line["tries"] = json!(waiting.tries.saturating_add(1));
            if lost > 0 {
                line["lost"] = json!(lost);
            }
            lines.extend(line::ended(&line));
            free -= 1;
        }
        Ok((lines, later.map(Duration::from_micros)))
    }
}

/// Events of a group that are not finished, of those that were given: at most so many.
pub(crate) const OUT: usize = 1000;
/// Dead letters that are looked up at a time.
const PAGE: usize = 100;
/// Bytes of lines behind which no further event is taken along.
const BYTES: usize = 256 << 10;
/// How much longer than it looked a member waits until it looks again.
const REST: u32 = 4;
/// Rows that are counted at most.
const COUNTED: usize = 100_000;
/// Literal fields of an origin.
pub(crate) const GROUP: &str = "group";
const AT_ONCE: &str = "at-once";
