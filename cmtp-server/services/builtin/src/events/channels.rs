//! Event channels: `0xEW:CHANNEL` publishes, `0xE:CHANNEL` follows. See
//! `cmtp-spec/spec/29-events.md`.

use std::sync::Arc;

use cmtp_codec::journal::Record;
use cmtp_server_core::service::fields::{GROUP, VERB, check_plain, check_unique, text};
use cmtp_server_core::service::order::{View, key};
use cmtp_server_core::service::plan::{Context, Handling, Plan, PlanRequest, Planner, Reader};
use cmtp_server_core::service::{Call, Reply};
use cmtp_server_store::index::Row;
use cmtp_server_store::journal::Follower;
use cmtp_server_store::refusal::Refusal;
use cmtp_server_store::share::pool::{Account, Portion};
use cmtp_spec::Status;
use futures::stream;
use serde_json::json;

use crate::events::changes::Feeds;
use crate::events::groups::{self, GroupCommand, Groups};
use crate::events::implied::{self, is_feed};
use crate::events::lines::Event;
use crate::events::options;
use crate::events::position::{EventHistory, ResumePosition};
use crate::events::publication::published;
use crate::events::publish::{PUBLISH, Publish, Stages};
use crate::events::start_point::{FROM, StartPoint};
use crate::events::store::{self, EventStore, PAGE, Signal};
use crate::state::Rows;

/// The channel service. Each event gets the next sequence number of its channel.
#[derive(Clone)]
pub struct Channels {
    store: EventStore,
    feeds: Arc<Feeds>,
    groups: Groups,
    stages: Arc<Stages>,
}

/// A follower's position in a channel.
struct ChannelTail {
    store: EventStore,
    channel: String,
    next: u64,
    signal: Signal,
    account: Arc<Account>,
}

impl Channels {
    pub fn new(rows: Rows, journal: Follower) -> Self {
        let feeds = Arc::new(Feeds::new(journal.clone(), rows.clone()));
        let store = EventStore::new(rows, journal);
        Self { groups: Groups::new(store.clone()), store, feeds, stages: Arc::default() }
    }

    /// [GRP-14] Records how the stream that began at entry `begin` ended before this start, if it was a member's.
    pub fn recall_member(&self, begin: u64, is_interrupted: bool) {
        if let Ok(first) = self.store.journal().piece(begin) {
            self.groups.recall_member(&first, is_interrupted);
        }
    }

    /// Returns whether any group is paused.
    pub fn awaits_members(&self) -> bool {
        self.groups.awaits_members()
    }

    fn write(&self, call: &Call<'_>) -> Result<Plan<'_>, Refusal> {
        if call.args().is_some() {
            let detail = "an event is the body of its request; send it with --data";
            return Err(Refusal::bad_request(detail));
        }
        if let Some(verb) = text(call.origin, VERB)?.filter(|verb| *verb != PUBLISH) {
            let command = GroupCommand::read(&self.groups, call, verb)?;
            return Ok(Plan::sequenced(Ok(Box::new(command))));
        }
        let publish = Publish::read(&self.store, &self.stages, call)?;
        let if_late = Some("the node has too many queued writes");
        Ok(Plan::new(publish, Handling { if_late, ..Handling::default() }))
    }

    fn follow(&self, call: &Call<'_>, budget: &Portion<'_>) -> Result<Reply, Refusal> {
        let channel = key(call.target);
        let last = self.store.last(&View::durable(self.store.rows().index()), &channel)?;
        let from = StartPoint::read(call.origin, FROM)?;
        let next = from
            .map_or(Ok(last + 1), |from| self.store.resolve_start(&channel, last, from))?
            .max(1);
        let times = |sequence| self.store.time(&channel, sequence);
        // [EVT-6] Among expired events, a gap's start is no longer known.
        let expired = self.store.expired(&View::durable(self.store.rows().index()), &channel)?;
        let gaps = store::gaps(self.store.rows(), &channel)?.above(expired);
        let history = EventHistory { journal: self.store.journal(), last, gaps, times: &times };
        let start = history.start(call.origin, ResumePosition::read(call.origin)?, next)?;
        let (signal, account) = (self.store.watch(&channel), Arc::clone(budget.account()));
        let tail = ChannelTail { store: self.store.clone(), channel, next, signal, account };
        let lines = self.store.lines().send(stream::try_unfold(tail, ChannelTail::events), budget);
        Ok(start.reply(lines))
    }
}

impl Planner for Channels {
    fn plan(&self, &PlanRequest { call, .. }: &PlanRequest<'_>) -> Result<Plan<'_>, Refusal> {
        let is_for_group =
            || call.origin.fields().any(|it| [GROUP, VERB].contains(&it.name.as_str()));
        // [MSH-14] [EVT-11] Groups and verbs do not take forwarded requests.
        if call.peer().is_some() && is_for_group() {
            let detail = "consumer groups cannot be used through a peer";
            return Err(Refusal::new(Status::NOT_IMPLEMENTED, detail));
        }
        check_unique(call.origin)?;
        check_plain(call)?;
        let mut plan = match call.target.is_write() {
            true => self.write(call).unwrap_or_else(|refusal| Plan::sequenced(Err(refusal))),
            false => Plan::stored(self),
        };
        plan.handling.seals_head = true;
        plan.handling.marks_pauses = true;
        match implied::target(call) {
            Ok(implied) => plan.needs.implied = implied,
            Err(refusal) => plan.work = Err(refusal),
        }
        Ok(plan)
    }
}

impl Reader for Channels {
    async fn read(&self, context: &mut Context<'_, '_>) -> Result<Reply, Refusal> {
        let call = context.call;
        let budget = &*context.budget;
        options::check(call)?;
        if is_feed(call.target) {
            return self.feeds.follow(call, (context.rights)(), budget);
        }
        if let Some(group) = text(call.origin, GROUP)? {
            return self.groups.read(call, group, budget);
        }
        match text(call.origin, VERB)? {
            None => self.follow(call, budget),
            Some("groups") => self.groups.list(call, &(context.rights)()),
            Some(other) => {
                let detail = format!(
                    "unknown verb {other:?} for reading a channel; expected groups or no verb"
                );
                Err(Refusal::bad_request(detail))
            }
        }
    }
}

impl ChannelTail {
    /// [EVT-2] Waits for the next events. The index contains only durable ones.
    async fn events(mut self) -> Result<Option<(Vec<Event>, Self)>, Refusal> {
        loop {
            self.signal.changes.mark_unchanged();
            let mut events =
                self.store.events(&self.channel, self.next, PAGE, &self.account).await?;
            if let Some(first) = events.first()
                && let Some(previous) = self.before_gap(first.sequence)?
            {
                let first = events.remove(0).with(json!({ "previous": previous }));
                events.insert(0, first);
            }
            if let Some(last) = events.last() {
                self.next = last.sequence + 1;
                return Ok(Some((events, self)));
            }
            // The signal owns its sender.
            let _never_closed = self.signal.changes.changed().await;
        }
    }

    /// [EVT-1] Returns the event before `sequence`, if the follower passes a gap on its way there.
    fn before_gap(&self, sequence: u64) -> Result<Option<u64>, Refusal> {
        if sequence == self.next {
            return Ok(None);
        }
        let gaps = store::gaps(self.store.rows(), &self.channel)?;
        let has_gap = gaps.count(self.next..=sequence - 1) < sequence - self.next;
        Ok(has_gap.then(|| gaps.find(sequence - 1).map_or(sequence, |gap| *gap.start()) - 1))
    }
}

/// Returns the index rows of a publication or group write during journal replay.
pub fn replay(state_rows: &Rows, piece: &Record) -> Vec<Row> {
    let event = published(piece).map(|(channel, sequence, _)| store::rows(&channel, sequence));
    event.unwrap_or_else(|| groups::replay(state_rows, piece))
}
