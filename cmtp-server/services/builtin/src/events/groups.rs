//! Consumer groups, whose members share the events of a channel. See `cmtp-spec/spec/29-events.md`,
//! section Groups.

mod backlog;
mod change;
mod claims;
mod delay;
mod effect;
mod expiry;
mod list;
mod member;
mod progress;
mod queue;
mod registry;
mod replay;

use std::collections::VecDeque;
use std::sync::Arc;

use cmtp_codec::journal::{Record, read_links};
use cmtp_server_core::service::fields::{GROUP, VERB, number, text};
use cmtp_server_core::service::order::{View, key, unreadable, written_target};
use cmtp_server_core::service::{Call, Reply, lines_reply};
use cmtp_server_store::refusal::Refusal;
use cmtp_server_store::share::pool::{Account, Portion};
use cmtp_spec::Opcode;
use futures::stream;
use serde_json::json;

pub(crate) use crate::events::groups::backlog::Backlogs;
pub(super) use crate::events::groups::change::GroupCommand;
use crate::events::groups::member::Member;
pub(crate) use crate::events::groups::progress::sequence_of;
use crate::events::groups::progress::{DeadLetter, GroupId};
use crate::events::groups::registry::Registry;
pub use crate::events::groups::replay::erase;
pub use crate::events::groups::replay::migrate_named_rows;
pub use crate::events::groups::replay::replay_erased;
pub use crate::events::groups::replay::replay_expiry;
pub(crate) use crate::events::groups::replay::{erased, erasure_summary, replay};
use crate::events::lines::Event;
use crate::events::start_point::FROM;
use crate::events::store::{EventStore, gaps};

/// The consumer groups of all channels. Clones share the same state.
#[derive(Clone)]
pub(super) struct Groups {
    store: EventStore,
    registry: Registry,
}

impl Groups {
    pub(super) fn new(store: EventStore) -> Self {
        Self { store, registry: Registry::default() }
    }

    /// [GRP-14] Pauses a group if `first` began a member's stream, and a stop of the node interrupted it.
    pub(super) fn recall_member(&self, first: &Record, is_interrupted: bool) -> Option<()> {
        let entry = Some(&first.entry).filter(|entry| entry.opcode == Opcode::E)?;
        let links = read_links(first.hidden.content(&entry.seal)?, 0).ok()?;
        let origin = links.first()?.layer().filter(|it| text(it, VERB) == Ok(None))?;
        let channel = key(&written_target(origin)?);
        let group = GroupId::new(self.store.rows(), &channel, text(origin, GROUP).ok()??);
        let id = text(origin, MEMBER).ok()?;
        if !is_interrupted {
            self.registry.remove_absent(&group, id?);
        } else if self.has_unfinished(&group).unwrap_or(true) {
            self.registry.add_absent(&group, id);
        }
        Some(())
    }

    /// Returns whether any group is paused.
    pub(super) fn awaits_members(&self) -> bool {
        self.registry.has_pause()
    }

    /// Returns whether a group has an event that a member could hold.
    fn has_unfinished(&self, group: &GroupId) -> Result<bool, Refusal> {
        let index = self.store.rows().index();
        let first = self.store.expired(&View::durable(index), &group.channel)? + 1;
        let last = self.store.last(&View::durable(index), &group.channel)?;
        let gaps = gaps(self.store.rows(), &group.channel)?;
        Ok(!group.unfinished(index, first..=last, &gaps, 1)?.is_empty())
    }

    /// Serves a read that names a group.
    pub(super) fn read(
        &self,
        call: &Call<'_>,
        name: &str,
        budget: &Portion<'_>,
    ) -> Result<Reply, Refusal> {
        let group = GroupId::new(self.store.rows(), &key(call.target), name);
        match text(call.origin, VERB)? {
            None => self.join(call, group, budget),
            Some("dead") => Ok(self.dead(group, number(call.origin, FROM)?.unwrap_or(0), budget)),
            Some(other) => {
                let detail =
                    format!("unknown verb {other:?} for reading a group; expected dead or no verb");
                Err(Refusal::bad_request(detail))
            }
        }
    }

    fn join(
        &self,
        call: &Call<'_>,
        group: GroupId,
        budget: &Portion<'_>,
    ) -> Result<Reply, Refusal> {
        let concurrency = number(call.origin, AT_ONCE)?.unwrap_or(1);
        let concurrency =
            usize::try_from(concurrency).ok().filter(|it| (1..=MAX_IN_FLIGHT).contains(it));
        let detail = || format!("at-once must be a number from 1 to {MAX_IN_FLIGHT}");
        let concurrency = concurrency.ok_or_else(|| Refusal::bad_request(detail()))?;
        if text(call.origin, MEMBER)?.is_some_and(|id| self.registry.remove_absent(&group, id)) {
            self.store.changed(&group.channel);
        }
        let member = Member::join(self, group, concurrency, budget.account());
        Ok(lines_reply(self.store.lines().send(stream::try_unfold(member, Member::events), budget)))
    }

    /// Streams the dead letters of a group, each with its reason.
    fn dead(&self, group: GroupId, from: u64, budget: &Portion<'_>) -> Reply {
        let shared = Arc::new((self.clone(), group, Arc::clone(budget.account())));
        let letters = stream::try_unfold(from, move |from| {
            let shared = Arc::clone(&shared);
            async move {
                let (groups, group, account) = &*shared;
                let Some(dead) = group.dead(groups.store.rows().index(), from, 1)?.pop() else {
                    return Ok(None);
                };
                let letter = groups.dead_letter(&group.channel, dead, account).await?;
                Ok(Some((vec![letter], dead.sequence + 1)))
            }
        });
        lines_reply(self.store.lines().send(letters, budget))
    }

    async fn dead_letter(
        &self,
        channel: &str,
        dead: DeadLetter,
        account: &Arc<Account>,
    ) -> Result<Event, Refusal> {
        let event = self.event(channel, dead.sequence, &mut ReadAhead::new(1), account).await?;
        let reason = self.store.journal().decode(dead.entry, Some(account), change::reason).await;
        let reason = reason.map_err(|error| unreadable(&error))?;
        Ok(event.with(json!({ "tries": dead.tries, "reason": reason })))
    }

    /// Returns an event that was already published.
    async fn event(
        &self,
        channel: &str,
        sequence: u64,
        ReadAhead { events, count }: &mut ReadAhead,
        account: &Arc<Account>,
    ) -> Result<Event, Refusal> {
        events.drain(..events.partition_point(|it| it.sequence < sequence));
        if events.front().is_none_or(|it| it.sequence != sequence) {
            *events = self.store.events(channel, sequence, *count, account).await?.into();
        }
        // A missing event had its keys destroyed, and its time is unknown.
        let event = events.pop_front_if(|it| it.sequence == sequence);
        Ok(event.unwrap_or_else(|| Event::erased(sequence, 0)))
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

/// Maximum number of events that the members of a group hold at a time.
const MAX_IN_FLIGHT: usize = 1000;
/// Origin field with the number of events that a member accepts at a time.
const AT_ONCE: &str = "at-once";
/// Origin field with the ID that a member sends each time that it joins.
const MEMBER: &str = "member";
