//! Event channels and their groups: argument parsing and output that several commands share.
//!
//! See `cmtp-spec/spec/29-events.md`.

use anyhow::Context;
use cmtp_client::{Answer, Beginning, Channel, ChannelError, Event, Group, NodeUrl, text};
use cmtp_codec::Fqmn;
use serde_json::Value;

use crate::remote::{Stopped, check_write, parse_target};
use crate::terminal::{self, say};

/// Returns the channel in a URL as a target with `opcode`. The URL may omit the opcode.
pub(crate) fn channel_target(url: &NodeUrl, opcode: &str) -> anyhow::Result<Fqmn> {
    parse_target(url, opcode).with_context(|| format!("invalid channel {:?}", url.path))
}

/// Parses an event number, a time such as `2026-12-24T20:00Z`, or an age such as `2h`.
pub(crate) fn parse_start(typed: &str) -> Result<Beginning, String> {
    if let Ok(number) = typed.parse() {
        return Ok(Beginning::Event(number));
    }
    text::time(typed).map(Beginning::Since).map_err(|error| format!("{error}, or an event number"))
}

/// Prints an event on one line. Returns whether standard output is still open.
pub(crate) fn print_event(event: &Event, json: bool) -> anyhow::Result<bool> {
    let line = match json {
        true => terminal::Json(event.json()).to_string(),
        false => terminal::one_line(&event_text(event.json())),
    };
    terminal::write_on(format!("{line}\n").as_bytes())
}

/// Returns [`event_text`] with control characters escaped.
pub(crate) fn printable_event(event: &Value) -> String {
    terminal::printable(&event_text(event))
}

/// Returns an event's data, or a description of the change that it reports. Nothing is escaped.
pub(crate) fn event_text(event: &Value) -> String {
    let text = |key: &str| event[key].as_str().map(str::to_owned);
    if let Some(changes) = event["changes"].as_array() {
        return changes.iter().map(event_text).collect::<Vec<_>>().join("; ");
    }
    if let Some(changed) = text("changed") {
        return match (event["version"].as_u64(), event["size"].as_u64(), text("owner")) {
            (Some(version), Some(size), _) => {
                format!("{changed} is at version {version}, {size} bytes")
            }
            (Some(version), None, _) => format!("{changed} was removed, version {version}"),
            (None, _, Some(owner)) => match text("target") {
                Some(target) => format!("{changed} stands for {target}, owner {owner}"),
                None => format!("{changed} was released by {owner}"),
            },
            _ => changed,
        };
    }
    let erased = || event["erased"].as_bool().map(|_| "(erased)".to_owned());
    text("data")
        .or_else(|| text("base64").map(|it| format!("base64:{it}")))
        .or_else(erased)
        .unwrap_or_default()
}

/// Returns a handle to the group `name` of the channel `events`.
pub(crate) fn open_group(channel: &Channel, events: &Fqmn, name: &str) -> anyhow::Result<Group> {
    Group::new(channel.clone(), events, name)
        .with_context(|| format!("invalid group name {name:?}"))
}

/// Checks the response to a group's write, and warns of the expired events that it reports.
pub(crate) fn check_group_write(
    group: &Group,
    response: Result<Answer, ChannelError>,
) -> Result<(), Stopped> {
    let body = json_of(&check_write(group.target(), response)?).unwrap_or_default();
    // [GRP-10]
    let [Some(count), Some(first), Some(last)] =
        ["count", "first", "last"].map(|name| body["expired"][name].as_u64())
    else {
        return Ok(());
    };
    let events = match last.saturating_sub(first) {
        0 => format!("event {first}"),
        span if span < count => format!("events {first} to {last}"),
        _ => format!("{count} of the events {first} to {last}"),
    };
    say!("cmtp: {events} expired before the group had finished");
    Ok(())
}

/// Parses the body of a successful response.
pub(crate) fn json_of(response: &Answer) -> Option<Value> {
    serde_json::from_slice(&response.body().filter(|_| response.is_success())?).ok()
}
