//! `cmtp sub`: events. `cmtp-spec/spec/29-events.md`.

mod worker;

use std::ops::RangeInclusive;

use anyhow::Context;
use clap::Args;
use cmtp_client::{Beginning, Event, Events, NodeUrl};
use cmtp_codec::Fqmn;
use serde_json::Value;

use crate::caller::CallerArgs;
use crate::channels::beginning;
use crate::commands::subscribe::worker::{Work, Worker};
use crate::exit::{Failure, Outcome};
use crate::output::until_closed;
use crate::remote::{Stopped, act, act_until_stopped, target};
use crate::terminal::{self, say};

/// Follow a channel of a node, or the changes of what a node keeps.
///
/// Each event is a line. A pipe or file gets the text unchanged, except that line ends become \n and \r; --json is exact.
/// After a lost connection the command resumes after its last event. It names expired events on standard error, exits 1 if a restore
/// from a backup took its position away, and exits 0 when its output is closed.
///
///   cmtp sub cmtp://127.0.0.1/alarms:kitchen
///   cmtp sub cmtp://127.0.0.1/alarms:kitchen --from 1 --count 10 --json
///   cmtp sub cmtp://127.0.0.1/alarms:kitchen --from 2h
///   cmtp sub cmtp://127.0.0.1/0xS:0x001             what changes below an address of State
///   cmtp sub cmtp://127.0.0.1/0xR:helloworld.mcom   what becomes of a name
///   cmtp sub cmtp://127.0.0.1/orders --group billing --run ./bill.sh
///
/// In a group, each event goes to one member. Without --run it is done once it is printed, so lines that are still in a pipe are
/// lost if the reader crashes. The member then exits 2 at its next event, which stays in the group.
///
/// --run is the safe way: an event is done once the command exits 0. Otherwise it is retried with growing delays, and finally becomes
/// a dead letter (cmtp group dead). Each job has its own process group and can't read from the terminal. The process group is killed
/// if the job fails, or if the member dies or loses its connection or token. On SIGINT, SIGTERM or SIGHUP the member finishes its
/// running jobs and exits; a second signal kills them.
///
/// Exit codes: 0; 1 where the node refuses; 2 for usage; 3 where there is no node; 130 for Ctrl-C.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Sub {
    /// The channel at its node: cmtp://host:port/CHANNEL
    url: NodeUrl,
    /// The number of the first event, or since when: 2h (ago), 2026-12-24T20:00Z; without it those that come from now on.
    #[arg(long, value_name = "NUMBER|TIME", value_parser = beginning)]
    from: Option<Beginning>,
    /// End after so many events.
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) count: Option<u64>,
    /// Print each event as JSON, with number, time and who published it.
    #[arg(long)]
    pub(crate) json: bool,
    /// Share the events with the other members of this group: each goes to one of them, until one is done with it.
    #[arg(long, value_name = "NAME", conflicts_with = "from")]
    group: Option<String>,
    /// How the group's events are worked off.
    #[command(flatten)]
    pub(crate) work: Work,
    #[command(flatten)]
    caller: CallerArgs,
}

impl Sub {
    pub(crate) fn run(self) -> Outcome {
        let target = channel(&self.url, "0xE").map_err(Failure::usage)?;
        if let Some(group) = &self.group {
            return act_until_stopped((&self.caller, &self.url), &target, async |channel, stop| {
                Worker::join(channel, &target, group, &self)?.work(stop).await
            });
        }
        act((&self.caller, &self.url), &target, async |channel| {
            let from = self.from.unwrap_or(Beginning::Now);
            until_closed(self.follow(Events::new(channel.clone(), target.clone(), from))).await
        })
    }

    /// Prints events until enough came. Returns whether standard output is still open.
    async fn follow(&self, mut events: Events) -> Result<bool, Stopped> {
        events.subscribe().await?;
        if let (Some(Beginning::Event(from)), Some(newest)) = (self.from, events.previous())
            && from.saturating_sub(1) > newest
        {
            say!(
                "cmtp: --from {from} is in the future: the newest number is {newest}; events before {from} will be skipped"
            );
        }
        let mut left = self.count;
        while left != Some(0)
            && let Some(event) = events.next().await?
        {
            match event.expired_before().map(RangeInclusive::into_inner) {
                Some((first, last)) if first == last => say!("cmtp: event {first} expired"),
                Some((first, last)) => say!("cmtp: events {first} to {last} expired"),
                None => {}
            }
            if !self.print(&event)? {
                return Ok(false);
            }
            left = left.map(|left| left - 1);
        }
        Ok(true)
    }

    /// Prints an event. Returns whether standard output is still open.
    pub(crate) fn print(&self, event: &Event) -> anyhow::Result<bool> {
        let line = match self.json {
            true => terminal::Json(event.json()).to_string(),
            false => terminal::one_line(&described(event.json())),
        };
        terminal::write_on(format!("{line}\n").as_bytes())
    }
}

/// An event for a person, with control characters escaped.
pub(crate) fn shown(event: &Value) -> String {
    terminal::printable(&described(event))
}

/// What was published, or what changed. The text is not escaped.
pub(crate) fn described(event: &Value) -> String {
    let text = |key: &str| event[key].as_str().map(str::to_owned);
    if let Some(changes) = event["changes"].as_array() {
        return changes.iter().map(described).collect::<Vec<_>>().join("; ");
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

/// The channel that a URL names, with or without the opcode of Events.
pub(crate) fn channel(url: &NodeUrl, opcode: &str) -> anyhow::Result<Fqmn> {
    target(url, opcode).with_context(|| format!("{:?} is no channel", url.path))
}
