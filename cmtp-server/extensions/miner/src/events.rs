//! Readers for the channel of requests and the channel of outcomes.

use std::collections::HashSet;
use std::ops::RangeInclusive;
use std::time::{Duration, SystemTime};

use anyhow::{Context, bail};
use cmtp_client_core::{Beginning, Event, Events, EventsError};
use cmtp_codec::Fqmn;
use serde_json::Value;

use crate::access::{Access, TokenRetry};
use crate::records::Record;
use crate::saved_position::Span;
use crate::source::{BATCH_MAX, Input, Inputs, Plan, QueuePosition};

/// A channel subscription that survives the expiry of its token.
struct Follower<'a> {
    access: &'a Access,
    target: &'a Fqmn,
    next: u64,
    /// The time of the event before `next`, if it was received.
    time: Option<SystemTime>,
    events: Events,
    token_retry: TokenRetry,
}

impl<'a> Follower<'a> {
    fn new(access: &'a Access, target: &'a Fqmn, next: u64, time: Option<SystemTime>) -> Self {
        let events = match time {
            Some(_) => Events::resume(access.channel(), target.clone(), next - 1, time),
            None => Events::new(access.channel(), target.clone(), Beginning::Event(next)),
        };
        Self { access, target, next, time, events, token_retry: TokenRetry::default() }
    }

    /// Waits for the next event.
    async fn next(&mut self) -> anyhow::Result<Event> {
        loop {
            match self.events.next().await {
                Ok(Some(event)) => {
                    (self.next, self.time) = (event.sequence() + 1, event.time());
                    return Ok(event);
                }
                // The node is stopping.
                Ok(None) => tokio::time::sleep(RETRY_DELAY).await,
                Err(EventsError::Refused(ending))
                    if self.token_retry.should_retry(self.access, ending.status()).await => {}
                Err(error @ EventsError::Diverged(_)) => {
                    let target = self.target.target();
                    bail!("{target}: {error}; choose the next event with --from");
                }
                Err(error) => return Err(error).context(self.target.target().to_owned()),
            }
            self.events = Self::new(self.access, self.target, self.next, self.time).events;
        }
    }

    /// Returns the next event as a record. Reports earlier events that have expired.
    async fn next_record(&mut self, inputs: &Inputs) -> anyhow::Result<Record> {
        let event = self.next().await?;
        if let Some((first, last)) = event.expired_before().map(RangeInclusive::into_inner) {
            let gap = format!("events {first} to {last} expired before they were read");
            inputs.send(Ok(Input::Gap(gap))).await.ok();
        }
        let mut record = Record::of_event(at(event.sequence()), &event.data());
        if event.is_erased() {
            record.command = Err("the event was erased".to_owned());
        }
        Ok(record)
    }
}

/// Delivers the events of unfinished spans, and then new events until the miner stops.
pub(super) async fn read(
    target: &Fqmn,
    plan: Plan,
    access: &Access,
    inputs: &Inputs,
) -> anyhow::Result<()> {
    for span in &plan.unfinished {
        let mut records = Vec::new();
        if plan.from.is_some() {
            inputs.send(Ok(Input::Gap(span.abandoned()))).await.ok();
        } else {
            let mut events = Follower::new(access, target, span.from.at, None);
            while events.next < span.to.at {
                let event = events.next_record(inputs).await?;
                records.extend(Some(event).filter(|event| event.position.at < span.to.at));
            }
        }
        inputs.send(Ok(Input::Resumed(records, span.from))).await.ok();
    }
    let (next, time) = match (plan.from, plan.last) {
        (Some(from), _) => (from, None),
        (None, Some(last)) => (last.to.at, last.event_time),
        (None, None) => (1, None),
    };
    if plan.from.is_some() {
        let span = Span { from: at(next), to: at(next), ..Span::default() };
        inputs.send(Ok(Input::Fresh(Vec::new(), Box::new(span)))).await.ok();
    }
    let mut events = Follower::new(access, target, next, time);
    while !inputs.is_closed() {
        let mut records = vec![events.next_record(inputs).await?];
        while records.len() < BATCH_MAX && events.events.is_at_hand() {
            records.push(events.next_record(inputs).await?);
        }
        let (from, to) = (records[0].position, at(events.next));
        let span = Span { from, to, event_time: events.time, ..Span::default() };
        inputs.send(Ok(Input::Fresh(records, Box::new(span)))).await.ok();
    }
    Ok(())
}

const fn at(sequence: u64) -> QueuePosition {
    QueuePosition { file: 0, at: sequence, line: sequence.saturating_sub(1) }
}

/// Returns the message IDs that have an outcome among the events with these numbers.
pub(super) async fn outcomes(
    access: &Access,
    channel: &Fqmn,
    told: RangeInclusive<u64>,
) -> anyhow::Result<HashSet<String>> {
    let mut events = Follower::new(access, channel, *told.start(), None);
    let mut ids = HashSet::new();
    while told.contains(&events.next) {
        let data = events.next().await?.data();
        let outcome: Value = serde_json::from_slice(&data).unwrap_or_default();
        ids.extend(outcome["message_id"].as_str().map(str::to_owned));
    }
    Ok(ids)
}

/// Delay before reopening a stream that has closed.
const RETRY_DELAY: Duration = Duration::from_millis(200);
