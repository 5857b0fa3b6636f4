//! Writes to a group: request parsing and the sequencer command.

use cmtp_codec::journal::Record;
use cmtp_server_core::service::fields::{number, text};
use cmtp_server_core::service::order::{Command, Decision, View, successful_write};
use cmtp_server_core::service::{Call, Reply};
use cmtp_server_store::clock::Micros;
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::{Opcode, Status};

use crate::events::groups::effect::{Extent, GroupAction};
use crate::events::groups::progress::GroupId;
use crate::events::groups::{Groups, MAX_IN_FLIGHT};
use crate::events::start_point::StartPoint;
use crate::events::store;

/// A write that reports on events, moves a group or removes it.
pub(in crate::events) struct GroupCommand {
    groups: Groups,
    group: GroupId,
    action: GroupAction,
    /// The highest event that had been delivered to the group when the write arrived.
    delivered: u64,
}

impl GroupCommand {
    /// Parses a write with the field `verb`.
    pub(in crate::events) fn read(
        groups: &Groups,
        call: &Call<'_>,
        verb: &str,
    ) -> Result<Self, Refusal> {
        let group = GroupId::of(groups.store.rows(), call.target).ok_or_else(|| {
            Refusal::bad_request("the group must follow its channel: 0xEW:CHANNEL:GROUP")
        })?;
        let events = || {
            let events = text(call.origin, EVENTS)?.and_then(numbers);
            events.ok_or_else(|| {
                Refusal::bad_request(
                    "expected 1 to 1000 events as numbers and ranges, such as 3,5-9",
                )
            })
        };
        let action = match verb {
            "ack" => GroupAction::Ack(events()?),
            "nack" => GroupAction::Nack(events()?, number(call.origin, DELAY)?.unwrap_or_default()),
            "bury" => GroupAction::Bury(events()?),
            "start" => GroupAction::Start(events()?),
            "seek" => {
                let to =
                    StartPoint::read(call.origin, TO)?.filter(|to| *to != StartPoint::Number(0));
                let to = to.ok_or_else(|| {
                    Refusal::bad_request(
                        "the field to must give the next event's number, or a time",
                    )
                })?;
                let last = groups
                    .store
                    .last(&View::durable(groups.store.rows().index()), &group.channel)?;
                GroupAction::Seek(groups.store.resolve_start(&group.channel, last, to)?)
            }
            "remove" => match groups.registry.members(&group) {
                0 => GroupAction::Remove,
                // [GRP-11] A member would create the group again, and start from the first event.
                members => {
                    let detail = format!("the group has members ({members}); stop them first");
                    return Err(Refusal::new(Status::VERSION_CONFLICT, detail));
                }
            },
            _ => {
                return Err(Refusal::bad_request(
                    "unknown verb for a group; expected ack, nack, bury, start, seek or remove",
                ));
            }
        };
        let delivered = groups.registry.claims(&group, |claims| claims.delivered);
        Ok(Self { groups: groups.clone(), group, action, delivered })
    }
}

impl Command for GroupCommand {
    fn decide(&self, view: &View<'_>, now: u64) -> Result<Decision, Refusal> {
        let last = self.groups.store.last(view, &self.group.channel)?;
        let expired = self.groups.store.expired(view, &self.group.channel)?;
        let gaps = &store::gaps(self.groups.store.rows(), &self.group.channel)?;
        let effect = self.action.effect(
            &self.group,
            view,
            Extent { expired, last, gaps, delivered: self.delivered },
        )?;
        let delay = if let GroupAction::Nack(_, delay) = self.action { delay } else { 0 };
        let rows = self.group.changed(&effect, not_before(now, delay));
        let body = serde_json::to_string(&effect).unwrap_or_default();
        Ok(Decision { reply: Reply::ok("application/json", body), rows })
    }

    fn accepted(&self) {
        if let GroupAction::Ack(events) = &self.action
            && self.groups.registry.claims(&self.group, |claims| claims.acknowledge(events))
        {
            self.groups.store.changed(&self.group.channel);
        }
    }

    fn recorded(&self, _entry: u64) {
        self.groups.registry.claims(&self.group, |claims| match &self.action {
            GroupAction::Ack(events) | GroupAction::Nack(events, _) | GroupAction::Bury(events) => {
                claims.settle(events)
            }
            GroupAction::Start(events) => claims.start(events),
            GroupAction::Seek(_) | GroupAction::Remove => claims.seek(),
        });
        self.groups.store.changed(&self.group.channel);
    }
}

/// Returns the reason given for burying an event.
pub(super) fn reason(piece: &Record) -> Option<String> {
    let (origin, _) = successful_write(piece, Opcode::EW)?;
    text(&origin, REASON).ok().flatten().map(str::to_owned)
}

pub(super) const fn not_before(now: u64, delay: u64) -> u64 {
    now.saturating_add(Micros::from_seconds(delay).0)
}

/// Parses a list such as `3,5-9` into ascending numbers without duplicates.
fn numbers(text: &str) -> Option<Vec<u64>> {
    let mut found = Vec::new();
    for part in text.split(',') {
        let (from, to) = part.split_once('-').unwrap_or((part, part));
        let (from, to) = (from.trim().parse::<u64>().ok()?, to.trim().parse::<u64>().ok()?);
        if from == 0 || from > to || to - from >= (MAX_IN_FLIGHT - found.len()) as u64 {
            return None;
        }
        found.extend(from..=to);
    }
    found.sort_unstable();
    found.dedup();
    Some(found)
}

/// Literal fields of an origin.
const EVENTS: &str = "events";
pub(super) const DELAY: &str = "delay";
const TO: &str = "to";
const REASON: &str = "reason";
